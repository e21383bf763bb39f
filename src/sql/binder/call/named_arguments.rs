//! Named arguments, as in `make_interval(days => 3)`.
//!
//! Not handled: functions that are not listed here.

use pyql_base::error::{Result, SqlState};
use pyql_parser::syntax::{Call, Expr, Location, Node};

use crate::Binder;

/// The names of the parameters of each function, as a default is written after `=`. Only those
/// defaults are needed that a later argument can follow. A name with `json_` also stands for that
/// with `jsonb_`.
const PARAMETERS: &[(&str, &str)] = &[
    (
        "make_interval",
        "years=0 months=0 weeks=0 days=0 hours=0 mins=0 secs",
    ),
    ("make_date", "year month day"),
    ("make_time", "hour min sec"),
    ("make_timestamp", "year month mday hour min sec"),
    ("make_timestamptz", "year month mday hour min sec timezone"),
    ("json_array_element", "from_json element_index"),
    ("json_array_elements", "from_json"),
    ("json_each", "from_json"),
    ("json_object_field", "from_json field_name"),
    ("jsonb_set", "jsonb_in path replacement create_if_missing"),
    (
        "jsonb_set_lax",
        "jsonb_in path replacement create_if_missing=true null_value_treatment",
    ),
    ("jsonb_insert", "jsonb_in path replacement insert_after"),
    ("jsonb_path_exists", PATH),
    ("jsonb_path_match", PATH),
    ("jsonb_path_query", PATH),
    ("jsonb_path_query_array", PATH),
    ("jsonb_path_query_first", PATH),
    ("parse_ident", "str strict"),
];

const PATH: &str = "target path vars={} silent";

/// The name and the default of each parameter. Functions with `_tz` or `_text` have those of the
/// function without it.
fn parameters_of(function: &str) -> Option<Vec<(&'static str, Option<&'static str>)>> {
    let plain = function.trim_end_matches("_tz").trim_end_matches("_text");
    let of_json = plain.replacen("jsonb_", "json_", 1);
    let (_, listed) = PARAMETERS
        .iter()
        .find(|entry| entry.0 == plain || entry.0 == of_json)?;
    let parameter = |declaration: &'static str| {
        declaration
            .split_once('=')
            .map_or((declaration, None), |(name, value)| (name, Some(value)))
    };
    Some(listed.split(' ').map(parameter).collect())
}

impl Binder<'_> {
    /// Returns the call with all arguments in the order of the parameters.
    pub(crate) fn in_order(&self, name: &str, call: &Call, location: Location) -> Result<Call> {
        let Some(parameters) = parameters_of(name) else {
            return self.unsupported("naming an argument of this function", location);
        };
        let missing_function = || {
            let message = format!("function {name} with these arguments does not exist");
            self.error(SqlState::UNDEFINED_FUNCTION, location, message)
                .missing(name)
        };
        let first = call.arguments.len() - call.names.len();
        let mut given: Vec<Option<Expr>> = vec![None; parameters.len()];
        for (at, argument) in call.arguments.iter().enumerate() {
            let at = match at.checked_sub(first) {
                None => at,
                Some(named) => {
                    let wanted = &call.names[named].text;
                    let found = parameters.iter().position(|known| known.0 == wanted);
                    found.ok_or_else(missing_function)?
                }
            };
            match given.get_mut(at) {
                Some(free @ None) => *free = Some(argument.clone()),
                Some(Some(_)) => {
                    let message =
                        format!("argument name \"{}\" used more than once", parameters[at].0);
                    return Err(self.error(SqlState::SYNTAX_ERROR, location, message));
                }
                None => return Err(missing_function()),
            }
        }
        let last = given
            .iter()
            .rposition(Option::is_some)
            .map_or(0, |last| last + 1);
        let mut arguments = Vec::with_capacity(last);
        for (argument, (_, default)) in given.into_iter().zip(parameters).take(last) {
            arguments.push(match (argument, default) {
                (Some(argument), _) => argument,
                (None, Some(value)) => Expr {
                    location,
                    node: Node::String(value.to_owned()),
                },
                (None, None) => return Err(missing_function()),
            });
        }
        Ok(Call {
            arguments,
            names: Vec::new(),
            ..call.clone()
        })
    }
}
