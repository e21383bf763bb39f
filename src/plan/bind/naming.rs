//! Generates names for objects that the client did not name, by PostgreSQL's
//! rules.

use std::collections::{HashMap, HashSet};

use crate::catalog::change::SchemaChange;
use crate::catalog::schema::{Namespace, PrimaryKey, Schema, Table};
use crate::plan::parse::MAX_IDENTIFIER_BYTES;

/// The names in use during a DDL statement. They are collected once, since a
/// statement may create thousands of objects and must not search the schema for
/// each.
#[derive(Default)]
pub(super) struct Names {
    /// Tables, indexes and sequences share one namespace.
    relations: HashSet<String>,
    constraints: HashSet<String>,
    /// For each name without a number, the last number appended to it. All
    /// numbers before it are in use.
    last_numbers: HashMap<String, usize>,
}

impl Names {
    /// Collects the names in a namespace.
    pub(super) fn of(schema: &Schema, namespace: Namespace) -> Names {
        let mut names = Names::default();
        let relations = schema.relations().filter(|it| *it.namespace == namespace);
        names
            .relations
            .extend(relations.map(|it| it.name.to_owned()));
        let tables = schema
            .tables
            .values()
            .filter(|it| it.namespace == namespace);
        tables.for_each(|it| names.add_table(it));
        names
    }

    /// Adds the name that the client specified for a new relation. Returns
    /// `false` if it is already in use.
    pub(super) fn take_relation(&mut self, name: &str) -> bool {
        self.relations.insert(name.to_owned())
    }

    /// Adds the name of a constraint. Other tables may have a constraint with
    /// the same name.
    pub(super) fn take_constraint(&mut self, name: &str) {
        self.constraints.insert(name.to_owned());
    }

    /// Adds the names that a schema change creates. Returns `false` if the
    /// change may have removed names.
    pub(super) fn follow(&mut self, change: &SchemaChange) -> bool {
        match change {
            SchemaChange::CreateTable(table) => self.add_table(table),
            SchemaChange::CreateSequence(sequence) => {
                self.take_relation(&sequence.name);
            }
            SchemaChange::AddIndex { index, .. } => self.add_index(&index.name, index.constraint),
            SchemaChange::AddPrimaryKey { name, .. } => self.add_index(name, true),
            SchemaChange::AddForeignKey { key, .. } => self.take_constraint(&key.name),
            SchemaChange::AddCheck { check, .. } => self.take_constraint(&check.name),
            SchemaChange::AddColumn { .. }
            | SchemaChange::SetType { .. }
            | SchemaChange::SetDefault { .. }
            | SchemaChange::SetNotNull { .. }
            | SchemaChange::SetIdentity { .. }
            | SchemaChange::Extension { .. }
            | SchemaChange::Arrival { .. }
            | SchemaChange::Comment { .. } => {}
            _ => return false,
        }
        true
    }

    fn add_table(&mut self, table: &Table) {
        self.relations.insert(table.name.clone());
        for index in &table.indexes {
            self.add_index(&index.name, index.constraint);
        }
        if let PrimaryKey::Declared { name, .. } = &table.key {
            self.add_index(name, true);
        }
        let names = table.checks.iter().map(|check| &check.name);
        let names = names.chain(table.foreign_keys.iter().map(|key| &key.name));
        self.constraints.extend(names.cloned());
    }

    fn add_index(&mut self, name: &str, constraint: bool) {
        self.relations.insert(name.to_owned());
        if constraint {
            self.constraints.insert(name.to_owned());
        }
    }

    /// Returns `first_second_label`, with a number appended if a relation
    /// already has this name.
    pub(super) fn new_relation(&mut self, first: &str, second: &str, label: &str) -> String {
        let taken = &mut self.relations;
        numbered((first, second, label), taken, &mut self.last_numbers)
    }

    /// Like `new_relation`, but for the names of constraints.
    pub(super) fn new_constraint(&mut self, first: &str, second: &str, label: &str) -> String {
        let taken = &mut self.constraints;
        numbered((first, second, label), taken, &mut self.last_numbers)
    }
}

/// Finds the first unused name and adds it. Relations and constraints can share
/// `last_numbers`, since their labels differ.
fn numbered(
    (first, second, label): (&str, &str, &str),
    used_names: &mut HashSet<String>,
    last_numbers: &mut HashMap<String, usize>,
) -> String {
    let mut name = object_name(first, second, label);
    let last = last_numbers.entry(name.clone()).or_default();
    while *last > 0 || used_names.contains(&name) {
        *last += 1;
        name = object_name(first, second, &format!("{label}{last}"));
        if !used_names.contains(&name) {
            break;
        }
    }
    used_names.insert(name.clone());
    name
}

/// Joins the parts with underscores. If the name is too long, the longer of the
/// first two parts is truncated.
fn object_name(first: &str, second: &str, label: &str) -> String {
    let overhead = label.len() + 1 + usize::from(!second.is_empty());
    let available = MAX_IDENTIFIER_BYTES.saturating_sub(overhead);
    let (mut first_length, mut second_length) = (first.len(), second.len());
    while first_length + second_length > available {
        if first_length > second_length {
            first_length -= 1;
        } else {
            second_length -= 1;
        }
    }
    let first = clip(first, first_length);
    if second.is_empty() {
        return format!("{first}_{label}");
    }
    format!("{first}_{}_{label}", clip(second, second_length))
}

fn clip(text: &str, mut length: usize) -> &str {
    while !text.is_char_boundary(length) {
        length -= 1;
    }
    &text[..length]
}

/// Joins column names for the name of an index or foreign key.
pub(super) fn joined<'n>(names: impl Iterator<Item = &'n str>) -> String {
    let mut joined = String::new();
    for name in names {
        if !joined.is_empty() {
            joined.push('_');
        }
        joined.push_str(name);
        if joined.len() >= MAX_IDENTIFIER_BYTES {
            break;
        }
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_names_are_the_first_free_ones() {
        let mut names = Names::default();
        for taken in ["t_a_check", "t_a_check2"] {
            names.constraints.insert(taken.to_owned());
        }
        let mut next = |first| names.new_constraint(first, "a", "check");
        assert_eq!(next("t"), "t_a_check1");
        assert_eq!(next("t"), "t_a_check3");
        assert_eq!(next("u"), "u_a_check");
        assert_eq!(next("u"), "u_a_check1");
        assert_eq!(next("t"), "t_a_check4");
        assert_eq!(names.new_relation("t", "a", "key"), "t_a_key");
    }

    #[test]
    fn long_names_are_cut_evenly() {
        assert_eq!(object_name("t", "a", "key"), "t_a_key");
        assert_eq!(object_name("t", "", "pkey"), "t_pkey");
        let long = "x".repeat(63);
        let name = object_name(&long, &long, "fkey");
        assert_eq!(name.len(), 63);
        assert!(name.ends_with("_fkey"));
        assert_eq!(object_name(&long, "b", "seq").len(), 63);
    }
}
