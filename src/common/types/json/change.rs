//! Modification of jsonb values: `||`, `-`, `#-`, jsonb_set, jsonb_insert,
//! strip_nulls, pretty.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::check_allocation;

use super::{Json, key_order, quote};

/// The indentation of each level in `jsonb_pretty`.
const INDENTATION: usize = 4;

/// The maximum length to which an assignment fills an array with nulls.
const FILLED_MAX: usize = 1 << 24;

/// What to do at the end of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// `jsonb_set`: replace, and add what is missing if `create`.
    Set {
        /// Whether a missing last key or element is added.
        create: bool,
    },
    /// `jsonb_insert`: add a new key, or before or after an element.
    Insert {
        /// Whether the value goes after the array element instead of before it.
        after: bool,
    },
}

impl Json {
    /// `||`: merges two objects; joins all other values as arrays.
    pub fn concat(self, other: Json) -> Result<Json> {
        match (self, other) {
            (Json::Object(mut a), Json::Object(b)) => {
                a.extend(b);
                Json::object(a)
            }
            (a, b) => {
                let list = |json| match json {
                    Json::Array(values) => values,
                    other => vec![other],
                };
                let mut values = list(a);
                values.extend(list(b));
                Ok(Json::Array(values))
            }
        }
    }

    /// `- 'key'`: removes the key of an object, or the strings equal to it from
    /// an array.
    pub fn without_key(self, key: &str) -> Result<Json> {
        match self {
            Json::Object(mut pairs) => {
                pairs.retain(|(name, _)| name != key);
                Ok(Json::Object(pairs))
            }
            Json::Array(mut values) => {
                values.retain(|value| !matches!(value, Json::String(text) if text == key));
                Ok(Json::Array(values))
            }
            _ => Err(invalid("cannot delete from scalar")),
        }
    }

    /// `- 1`: removes an element of an array.
    pub fn without_element(self, index: i64) -> Result<Json> {
        match self {
            Json::Array(mut values) => {
                if let Some(at) = element_position(index, values.len()) {
                    values.remove(at);
                }
                Ok(Json::Array(values))
            }
            Json::Object(_) => Err(invalid("cannot delete from object using integer index")),
            _ => Err(invalid("cannot delete from scalar")),
        }
    }

    /// `#-`: removes the value at a path.
    pub fn without_path(mut self, path: &[&str]) -> Result<Json> {
        if !self.is_container() {
            return Err(invalid("cannot delete path in scalar"));
        }
        if self.is_empty() {
            return Ok(self);
        }
        if let Some((last, steps)) = path.split_last() {
            let mut target = Some(&mut self);
            for (depth, step) in steps.iter().enumerate() {
                target = match target {
                    Some(json) => json.step(step, depth)?,
                    None => None,
                };
            }
            match target {
                Some(Json::Object(pairs)) => pairs.retain(|(name, _)| name != last),
                Some(Json::Array(values)) => {
                    if let Some(at) = element_position(index(last, path.len())?, values.len()) {
                        values.remove(at);
                    }
                }
                _ => {}
            }
        }
        Ok(self)
    }

    /// Whether it is an array or object without elements. PostgreSQL does not
    /// look at the path then.
    fn is_empty(&self) -> bool {
        match self {
            Json::Array(values) => values.is_empty(),
            Json::Object(pairs) => pairs.is_empty(),
            _ => false,
        }
    }

    /// `jsonb_set` and `jsonb_insert`.
    pub fn with_path(mut self, path: &[&str], value: Json, how: Placement) -> Result<Json> {
        if !self.is_container() {
            return Err(invalid("cannot set path in scalar"));
        }
        if self.is_empty() && how == (Placement::Set { create: false }) {
            return Ok(self);
        }
        let Some((last, steps)) = path.split_last() else {
            return Ok(self);
        };
        let mut target = Some(&mut self);
        for (depth, step) in steps.iter().enumerate() {
            target = match target {
                Some(json) => json.step(step, depth)?,
                None => None,
            };
        }
        match target {
            Some(Json::Object(pairs)) => put_pair(pairs, last, value, how)?,
            Some(Json::Array(values)) => put_element(values, index(last, path.len())?, value, how),
            _ => {}
        }
        Ok(self)
    }

    /// Assigns to subscripts. Missing objects and arrays are created, and gaps get nulls.
    pub fn assign(&mut self, path: &[String], value: Json) -> Result<()> {
        let mut target = self;
        let mut is_new = false;
        for (step, position) in path.iter().zip(1..) {
            if is_new {
                *target = match index(step, position) {
                    Ok(_) => Json::Array(Vec::new()),
                    Err(_) => Json::Object(Vec::new()),
                };
            }
            (target, is_new) = match target {
                Json::Object(pairs) => {
                    match pairs.binary_search_by(|(key, _)| key_order(key, step)) {
                        Ok(at) => (&mut pairs[at].1, false),
                        Err(at) => {
                            pairs.insert(at, (step.clone(), Json::Null));
                            (&mut pairs[at].1, true)
                        }
                    }
                }
                Json::Array(values) => {
                    let at = index(step, position)?;
                    filled_element(values, if is_new { at.max(0) } else { at }, position)?
                }
                _ => {
                    return Err(invalid("cannot replace existing key").detail(
                        "The path assumes key is a composite object, but it is a scalar value.",
                    ));
                }
            };
        }
        *target = value;
        Ok(())
    }

    /// Removes the keys whose value is null, at every level.
    pub fn strip_nulls(self) -> Json {
        match self {
            Json::Object(pairs) => Json::Object(
                pairs
                    .into_iter()
                    .filter(|(_, value)| *value != Json::Null)
                    .map(|(key, value)| (key, value.strip_nulls()))
                    .collect(),
            ),
            Json::Array(values) => Json::Array(values.into_iter().map(Json::strip_nulls).collect()),
            other => other,
        }
    }

    /// `jsonb_pretty`. The indentation can make the text far larger than the value.
    pub fn pretty(&self) -> Result<String> {
        let mut out = String::new();
        self.write_pretty(0, &mut out)?;
        Ok(out)
    }

    fn write_pretty(&self, level: usize, out: &mut String) -> Result<()> {
        let line = |level: usize, out: &mut String| {
            out.push('\n');
            out.extend(std::iter::repeat_n(' ', level * INDENTATION));
            check_allocation(level * INDENTATION)
        };
        match self {
            Json::Array(values) => {
                out.push('[');
                for (i, value) in values.iter().enumerate() {
                    if i > 0 {
                        out.push(',');
                    }
                    line(level + 1, out)?;
                    value.write_pretty(level + 1, out)?;
                }
                line(level, out)?;
                out.push(']');
            }
            Json::Object(pairs) => {
                out.push('{');
                for (i, (key, value)) in pairs.iter().enumerate() {
                    if i > 0 {
                        out.push(',');
                    }
                    line(level + 1, out)?;
                    quote(key, out);
                    out.push_str(": ");
                    value.write_pretty(level + 1, out)?;
                }
                line(level, out)?;
                out.push('}');
            }
            scalar => scalar.write(out),
        }
        Ok(())
    }

    /// Follows one step of a path. `depth` counts the steps from 0.
    fn step(&mut self, step: &str, depth: usize) -> Result<Option<&mut Json>> {
        Ok(match self {
            Json::Object(pairs) => pairs
                .iter_mut()
                .find(|(key, _)| key == step)
                .map(|(_, value)| value),
            Json::Array(values) => {
                let at = element_position(index(step, depth + 1)?, values.len());
                at.and_then(|at| values.get_mut(at))
            }
            _ => None,
        })
    }
}

fn put_pair(pairs: &mut Vec<(String, Json)>, key: &str, value: Json, how: Placement) -> Result<()> {
    match (pairs.binary_search_by(|(k, _)| key_order(k, key)), how) {
        (Ok(at), Placement::Set { .. }) => pairs[at].1 = value,
        (Err(at), Placement::Set { create: true } | Placement::Insert { .. }) => {
            pairs.insert(at, (key.to_owned(), value));
        }
        (Err(_), Placement::Set { create: false }) => {}
        (Ok(_), Placement::Insert { .. }) => {
            return Err(invalid("cannot replace existing key")
                .hint("Try using the function jsonb_set to replace key value."));
        }
    }
    Ok(())
}

fn put_element(values: &mut Vec<Json>, index: i64, value: Json, how: Placement) {
    match (element_position(index, values.len()), how) {
        (Some(at), Placement::Set { .. }) => values[at] = value,
        (Some(at), Placement::Insert { after }) => values.insert(at + usize::from(after), value),
        (None, Placement::Set { create: false }) => {}
        (None, _) if index < 0 => values.insert(0, value),
        (None, _) => values.push(value),
    }
}

/// Returns an element, and whether the array had to grow for it.
fn filled_element(
    values: &mut Vec<Json>,
    index: i64,
    position: usize,
) -> Result<(&mut Json, bool)> {
    if let Some(at) = element_position(index, values.len()) {
        return Ok((&mut values[at], false));
    }
    let Some(at) = usize::try_from(index).ok().filter(|at| *at < FILLED_MAX) else {
        return Err(invalid(&format!(
            "path element at position {position} is out of range: {index}"
        )));
    };
    check_allocation(at * size_of::<Json>())?;
    values.resize(at + 1, Json::Null);
    Ok((&mut values[at], true))
}

/// The position that an index refers to; negative indexes count from the end.
fn element_position(index: i64, length: usize) -> Option<usize> {
    let at = if index < 0 {
        index + length as i64
    } else {
        index
    };
    usize::try_from(at).ok().filter(|at| *at < length)
}

/// Reads a path element as an array index; `position` counts from 1.
fn index(step: &str, position: usize) -> Result<i64> {
    step.trim().parse::<i32>().map(i64::from).map_err(|_| {
        Error::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("path element at position {position} is not an integer: \"{step}\""),
        )
    })
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
