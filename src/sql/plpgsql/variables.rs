//! The variables of a script, and the names by which its statements know them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Collation;
use pyql_parser::script::{
    BoundCursor, Conflict, TRANSITION, VariablePath, VisibleVariable, no_field, not_assigned,
};
use pyql_plan::Plan;
use pyql_types::{Type, Value};

/// A value with its type.
pub(super) type Typed = (Value, Type);

/// The variables of the blocks and loops around a statement, the innermost last. The first is
/// FOUND.
pub(super) struct Variables {
    all: Vec<Variable>,
    conflict: Conflict,
    /// The names that statements can use, and their slots. `None` after a change of these.
    visible: Option<Names>,
}

type Names = (Arc<[VisibleVariable]>, Arc<[VariableSlot]>);

/// The maximum number of variables, and of their names, that are remembered for later calls.
const KNOWN_VARIABLES_MAX: usize = 32;
const KNOWN_NAMES_MAX: usize = 256;

/// The names that earlier calls of a routine have derived from their variables, by the number of
/// variables. A row trigger would otherwise list all fields of NEW and OLD for each row.
#[derive(Default)]
pub(super) struct KnownNames(Mutex<HashMap<usize, (Vec<Variable>, Names)>>);

/// The slot of a variable, and that of one of its fields.
pub(super) type VariableSlot = (usize, Option<usize>);

#[derive(Clone)]
pub(super) struct Variable {
    pub(super) name: String,
    /// The label of the variable's block or loop.
    pub(super) label: Option<String>,
    pub(super) ty: Type,
    pub(super) value: Value,
    pub(super) collation: Collation,
    /// The fields of a record that have another collation than the default, by name.
    pub(super) field_collations: Vec<(String, Collation)>,
    /// The memory of an assigned value. That of an argument counts for the caller.
    pub(super) bytes: usize,
    /// Whether the variable takes the type of each row that is assigned.
    pub(super) is_record: bool,
    pub(super) is_constant: bool,
    pub(super) not_null: bool,
    /// The variable's domain or composite type, whose constraints its values must satisfy.
    pub(super) constrained: Option<Type>,
    /// The slot of the variable for which it is only another name.
    pub(super) alias_of: Option<usize>,
    pub(super) cursor: Option<Arc<BoundCursor>>,
}

impl Variable {
    pub(super) fn new(name: &str, ty: Type, value: Value) -> Variable {
        Variable {
            name: name.to_owned(),
            label: None,
            ty,
            value,
            collation: Collation::Default,
            field_collations: Vec::new(),
            bytes: 0,
            is_record: false,
            is_constant: false,
            not_null: false,
            constrained: None,
            alias_of: None,
            cursor: None,
        }
    }

    pub(super) fn alias(name: &str, slot: usize) -> Variable {
        Variable {
            alias_of: Some(slot),
            ..Variable::new(name, Type::Unknown, Value::Null)
        }
    }

    fn has_names_of(&self, other: &Variable) -> bool {
        (&self.name, &self.label, self.alias_of, &self.ty)
            == (&other.name, &other.label, other.alias_of, &other.ty)
            && self.collation == other.collation
            && self.field_collations == other.field_collations
    }

    fn collation_of(&self, field: &str) -> Collation {
        let found = self.field_collations.iter().find(|entry| entry.0 == field);
        found.map(|pair| pair.1).unwrap_or_default()
    }

    pub(super) fn under(self, label: Option<&str>) -> Variable {
        Variable {
            label: label.map(str::to_owned),
            ..self
        }
    }
}

impl Variables {
    pub(super) fn new(conflict: Conflict) -> Variables {
        Variables {
            all: vec![Variable::new("found", Type::Bool, Value::Bool(false))],
            conflict,
            visible: None,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn at(&self, slot: usize) -> &Variable {
        &self.all[slot]
    }

    pub(super) fn add(&mut self, variable: Variable) {
        self.all.push(variable);
        self.visible = None;
    }

    /// Drops all variables after the given number.
    pub(super) fn keep(&mut self, count: usize) {
        if count < self.all.len() {
            self.visible = None;
        }
        self.all.truncate(count);
    }

    /// Removes and returns the variables after the given number, to hide them for a time.
    pub(super) fn split_off(&mut self, count: usize) -> Vec<Variable> {
        self.visible = None;
        self.all.split_off(count)
    }

    pub(super) fn put(&mut self, slot: usize, (value, ty): Typed) {
        let variable = &mut self.all[slot];
        if variable.ty != ty {
            self.visible = None;
        }
        variable.bytes = value.heap_bytes();
        (variable.value, variable.ty) = (value, ty);
    }

    /// Gives a record variable the collations of the query whose rows it is about to get.
    pub(super) fn take_collations(&mut self, targets: &[VariablePath], plan: Option<&Plan>) {
        if let ([target], Some(plan)) = (targets, plan)
            && let Ok((slot, None)) = self.find(target)
            && self.all[slot].is_record
        {
            let columns = plan.columns.iter();
            let collations: Vec<_> = columns
                .filter_map(|column| Some((column.name.clone(), column.collation.of_column()?)))
                .collect();
            if self.all[slot].field_collations != collations {
                self.visible = None;
            }
            self.all[slot].field_collations = collations;
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.all.iter().map(|variable| variable.bytes).sum()
    }

    pub(super) fn transition_tables(&self) -> Vec<&Variable> {
        self.all
            .iter()
            .filter(|variable| variable.name.starts_with(TRANSITION))
            .collect()
    }

    pub(super) fn set_found(&mut self, found: bool) {
        self.all[0].value = Value::Bool(found);
    }

    /// All names that a statement can use, and their values. Each field has a name of its own.
    pub(super) fn visible(&mut self, known: &KnownNames) -> (Arc<[VisibleVariable]>, Vec<Value>) {
        let (names, slots) = self
            .visible
            .take()
            .unwrap_or_else(|| self.recall_names(known));
        let value = |(at, field): &VariableSlot| match field {
            None => self.all[*at].value.clone(),
            Some(field) => field_at(&self.all[*at].value, *field),
        };
        let values = slots.iter().map(value).collect();
        self.visible = Some((names.clone(), slots));
        (names, values)
    }

    fn recall_names(&self, known: &KnownNames) -> Names {
        let mut known = known.0.lock();
        if let Some((earlier, names)) = known.get(&self.all.len())
            && earlier
                .iter()
                .zip(&self.all)
                .all(|(a, b)| a.has_names_of(b))
        {
            return names.clone();
        }
        let names = self.names();
        if self.all.len() <= KNOWN_VARIABLES_MAX && names.0.len() <= KNOWN_NAMES_MAX {
            let variables = self.all.iter().map(|variable| Variable {
                value: Value::Null,
                ..variable.clone()
            });
            known.insert(self.all.len(), (variables.collect(), names.clone()));
        }
        names
    }

    fn names(&self) -> Names {
        let mut names = Vec::<VisibleVariable>::new();
        let mut slots = Vec::new();
        let conflict = self.conflict;
        let mut seen = HashSet::new();
        for (at, variable) in self.all.iter().enumerate().rev() {
            let at = variable.alias_of.unwrap_or(at);
            let labelled = variable
                .label
                .clone()
                .map(|label| vec![label, variable.name.clone()]);
            for path in labelled.into_iter().chain([vec![variable.name.clone()]]) {
                if !seen.insert(path.clone()) {
                    continue;
                }
                for (field, (name, ty)) in fields(&self.all[at].ty).iter().enumerate() {
                    let path: Vec<_> = path.iter().chain([name]).cloned().collect();
                    seen.insert(path.clone());
                    names.push(VisibleVariable {
                        path,
                        ty: ty.clone(),
                        collation: self.all[at].collation_of(name),
                        conflict,
                    });
                    slots.push((at, Some(field)));
                }
                names.push(VisibleVariable {
                    path,
                    ty: self.all[at].ty.clone(),
                    collation: self.all[at].collation,
                    conflict,
                });
                slots.push((at, None));
            }
        }
        (names.into(), slots.into())
    }

    /// Finds the variable that a path begins with. Also returns the rest of the path.
    pub(super) fn named<'p>(&self, path: &'p [String]) -> Result<(usize, &'p [String])> {
        let found = self
            .all
            .iter()
            .enumerate()
            .rev()
            .find_map(|(at, variable)| {
                let at = variable.alias_of.unwrap_or(at);
                match path {
                    [name, rest @ ..]
                        if *name == variable.name
                            && (rest.is_empty() || self.all[at].ty.is_record()) =>
                    {
                        Some((at, rest))
                    }
                    [label, name, rest @ ..]
                        if variable.label.as_ref() == Some(label) && *name == variable.name =>
                    {
                        Some((at, rest))
                    }
                    _ => None,
                }
            });
        found.ok_or_else(|| {
            Error::new(
                SqlState::SYNTAX_ERROR,
                format!("\"{}\" is not a known variable", path.join(".")),
            )
        })
    }

    /// Finds what an assignment changes.
    pub(super) fn find(&self, target: &[String]) -> Result<VariableSlot> {
        let (at, rest) = self.named(target)?;
        let variable = &self.all[at];
        match rest {
            _ if variable.is_constant => {
                let message = format!("variable \"{}\" is declared CONSTANT", variable.name);
                Err(Error::new(SqlState::ERROR_IN_ASSIGNMENT, message))
            }
            [] => Ok((at, None)),
            [_] if variable.ty == Type::Record => Err(not_assigned(&variable.name)),
            [field] => match fields(&variable.ty)
                .iter()
                .position(|candidate| candidate.0 == *field)
            {
                None => Err(no_field(&variable.name, field)),
                slot => Ok((at, slot)),
            },
            _ => Err(Error::unsupported("an assignment to a field of a field")),
        }
    }

    pub(super) fn get(&self, (at, field): VariableSlot) -> Typed {
        let Variable { ty, value, .. } = &self.all[at];
        match field {
            None => (value.clone(), ty.clone()),
            Some(field) => (field_at(value, field), fields(ty)[field].1.clone()),
        }
    }
}

pub(super) fn fields(ty: &Type) -> &[(String, Type)] {
    ty.fields().map_or(&[], |fields| fields)
}

pub(super) fn field_at(row: &Value, at: usize) -> Value {
    match row {
        Value::Record(values) => values.get(at).cloned().unwrap_or(Value::Null),
        _ => Value::Null,
    }
}
