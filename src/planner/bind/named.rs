//! Named arguments, as in `make_interval(days => 3)`.
//!
//! Not handled: functions that are not listed here.

use pyql_base::error::{Result, SqlState};
use pyql_parser::syntax::{Call, Expr, Location, Node};

use super::Binder;

/// For each function, the names of its parameters and the default of missing
/// arguments.
const PARAMETERS: &[(&str, &[&str], Option<&str>)] = &[
    (
        "make_interval",
        &["years", "months", "weeks", "days", "hours", "mins", "secs"],
        Some("0"),
    ),
    ("make_date", &["year", "month", "day"], None),
    ("make_time", &["hour", "min", "sec"], None),
    (
        "make_timestamp",
        &["year", "month", "mday", "hour", "min", "sec"],
        None,
    ),
    (
        "make_timestamptz",
        &["year", "month", "mday", "hour", "min", "sec", "timezone"],
        None,
    ),
    (
        "jsonb_set",
        &["jsonb_in", "path", "replacement", "create_if_missing"],
        None,
    ),
    (
        "jsonb_set_lax",
        &[
            "jsonb_in",
            "path",
            "replacement",
            "create_if_missing",
            "null_value_treatment",
        ],
        None,
    ),
    (
        "jsonb_insert",
        &["jsonb_in", "path", "replacement", "insert_after"],
        None,
    ),
    ("jsonb_path_exists", PATH, None),
    ("jsonb_path_match", PATH, None),
    ("jsonb_path_query", PATH, None),
    ("jsonb_path_query_array", PATH, None),
    ("jsonb_path_query_first", PATH, None),
    ("parse_ident", &["str", "strict"], None),
];

const PATH: &[&str] = &["target", "path", "vars", "silent"];

impl Binder<'_> {
    /// Returns the call with all arguments in the order of the parameters.
    pub(super) fn in_order(&self, name: &str, call: &Call, location: Location) -> Result<Call> {
        let listed = name.strip_suffix("_tz").unwrap_or(name);
        let Some((_, parameters, missing)) = PARAMETERS.iter().find(|known| known.0 == listed)
        else {
            return self.unsupported("naming an argument of this function", location);
        };
        let missing_function = || {
            let message = format!("function {name} with these arguments does not exist");
            self.error(SqlState::UNDEFINED_FUNCTION, location, message)
        };
        let first = call.arguments.len() - call.names.len();
        let mut given: Vec<Option<Expr>> = vec![None; parameters.len()];
        for (at, argument) in call.arguments.iter().enumerate() {
            let at = match at.checked_sub(first) {
                None => at,
                Some(named) => {
                    let wanted = &call.names[named].text;
                    let found = parameters.iter().position(|known| known == wanted);
                    found.ok_or_else(missing_function)?
                }
            };
            match given.get_mut(at) {
                Some(free @ None) => *free = Some(argument.clone()),
                Some(Some(_)) => {
                    let message =
                        format!("argument name \"{}\" used more than once", parameters[at]);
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
        for argument in given.into_iter().take(last) {
            arguments.push(match (argument, missing) {
                (Some(argument), _) => argument,
                (None, Some(value)) => Expr {
                    location,
                    node: Node::Integer((*value).to_owned()),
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
