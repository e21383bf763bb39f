//! The variables of a script, and the names by which its statements know them.

use crate::error::{Error, Result, SqlState};
use crate::plan::script::{Named, no_field, not_assigned};
use crate::types::{Type, Value};

/// A value with its type.
pub(super) type Typed = (Value, Type);

/// The variables of the blocks and loops around a statement, the innermost last. The first is FOUND.
pub(super) struct Variables(pub(super) Vec<Variable>);

pub(super) struct Variable {
    pub(super) name: String,
    /// That of its block or loop.
    pub(super) label: Option<String>,
    pub(super) ty: Type,
    pub(super) value: Value,
    /// Whether it takes the type of each row that is assigned.
    pub(super) is_record: bool,
    pub(super) is_constant: bool,
    pub(super) not_null: bool,
    /// Its domain or composite type, whose constraints its values must satisfy.
    pub(super) constrained: Option<Type>,
}

impl Variable {
    pub(super) fn new(name: &str, ty: Type, value: Value) -> Variable {
        Variable {
            name: name.to_owned(),
            label: None,
            ty,
            value,
            is_record: false,
            is_constant: false,
            not_null: false,
            constrained: None,
        }
    }

    pub(super) fn under(self, label: Option<&str>) -> Variable {
        Variable {
            label: label.map(str::to_owned),
            ..self
        }
    }
}

impl Variables {
    pub(super) fn new() -> Variables {
        Variables(vec![Variable::new("found", Type::Bool, Value::Bool(false))])
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn add(&mut self, variable: Variable) {
        self.0.push(variable);
    }

    /// Ends all but the first ones.
    pub(super) fn keep(&mut self, count: usize) {
        self.0.truncate(count);
    }

    pub(super) fn set_found(&mut self, found: bool) {
        self.0[0].value = Value::Bool(found);
    }

    /// All names that a statement can use, and their values. Each field has a name of its own.
    pub(super) fn visible(&self) -> (Vec<Named>, Vec<Value>) {
        let (mut names, mut values) = (Vec::<Named>::new(), Vec::new());
        for variable in self.0.iter().rev() {
            let labelled = variable
                .label
                .clone()
                .map(|it| vec![it, variable.name.clone()]);
            for path in labelled.into_iter().chain([vec![variable.name.clone()]]) {
                if names.iter().any(|it| it.path == path) {
                    continue;
                }
                for (at, (field, ty)) in fields(&variable.ty).iter().enumerate() {
                    let path = path.iter().chain([field]).cloned().collect();
                    names.push(Named {
                        path,
                        ty: ty.clone(),
                    });
                    values.push(field_at(&variable.value, at));
                }
                names.push(Named {
                    path,
                    ty: variable.ty.clone(),
                });
                values.push(variable.value.clone());
            }
        }
        (names, values)
    }

    /// Returns the place of the variable that a target names, and that of its field if it names one.
    pub(super) fn find(&self, target: &[String]) -> Result<(usize, Option<usize>)> {
        let found = self
            .0
            .iter()
            .enumerate()
            .rev()
            .find_map(|(at, it)| match target {
                [name, rest @ ..] if *name == it.name && (rest.is_empty() || it.ty.is_record()) => {
                    Some((at, it, rest))
                }
                [label, name, rest @ ..]
                    if it.label.as_ref() == Some(label) && *name == it.name =>
                {
                    Some((at, it, rest))
                }
                _ => None,
            });
        let unknown = || {
            Error::new(
                SqlState::SYNTAX_ERROR,
                format!("\"{}\" is not a known variable", target.join(".")),
            )
        };
        let (at, variable, rest) = found.ok_or_else(unknown)?;
        match rest {
            _ if variable.is_constant => {
                let message = format!("variable \"{}\" is declared CONSTANT", variable.name);
                Err(Error::new(SqlState::ERROR_IN_ASSIGNMENT, message))
            }
            [] => Ok((at, None)),
            [_] if variable.ty == Type::Record => Err(not_assigned(&variable.name)),
            [field] => match fields(&variable.ty).iter().position(|it| it.0 == *field) {
                None => Err(no_field(&variable.name, field)),
                place => Ok((at, place)),
            },
            _ => Err(Error::unsupported("an assignment to a field of a field")),
        }
    }

    pub(super) fn get(&self, (at, field): (usize, Option<usize>)) -> Typed {
        let Variable { ty, value, .. } = &self.0[at];
        match field {
            None => (value.clone(), ty.clone()),
            Some(field) => (field_at(value, field), fields(ty)[field].1.clone()),
        }
    }
}

pub(super) fn fields(ty: &Type) -> &[(String, Type)] {
    ty.fields().map_or(&[], |it| it)
}

pub(super) fn field_at(row: &Value, at: usize) -> Value {
    match row {
        Value::Record(values) => values.get(at).cloned().unwrap_or(Value::Null),
        _ => Value::Null,
    }
}
