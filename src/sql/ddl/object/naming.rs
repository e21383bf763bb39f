//! Generates names for objects that the client did not name, by PostgreSQL's
//! rules.

use std::collections::{HashMap, HashSet};

use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Namespace, Schema};

/// The names that a DDL statement has assigned in one namespace. The schema may not have them yet.
#[derive(Default)]
pub(crate) struct AssignedNames {
    /// The names of tables, indexes and sequences, which must all differ.
    relations: HashSet<String>,
    constraints: HashSet<String>,
    /// For each name without a number, the last number appended to it. All
    /// numbers before it are in use.
    last_numbers: HashMap<String, usize>,
}

/// The names in use during a DDL statement.
pub(crate) struct NamesInUse<'a> {
    pub(crate) schema: &'a Schema,
    pub(crate) namespace: Namespace,
    pub(crate) assigned: &'a mut AssignedNames,
}

impl AssignedNames {
    /// Forgets the names if a schema change may have removed some.
    pub(crate) fn follow(&mut self, change: &SchemaChange) {
        match change {
            SchemaChange::CreateTable(_)
            | SchemaChange::CreateSequence(_)
            | SchemaChange::AddIndex { .. }
            | SchemaChange::AddPrimaryKey { .. }
            | SchemaChange::AddForeignKey { .. }
            | SchemaChange::AddCheck { .. }
            | SchemaChange::AddColumn { .. }
            | SchemaChange::SetType { .. }
            | SchemaChange::SetDefault { .. }
            | SchemaChange::SetNotNull { .. }
            | SchemaChange::SetIdentity { .. }
            | SchemaChange::Extension { .. }
            | SchemaChange::Source(_)
            | SchemaChange::Comment { .. } => {}
            _ => *self = AssignedNames::default(),
        }
    }
}

impl NamesInUse<'_> {
    /// Adds the name that the client specified for a new relation. Returns
    /// `false` if it is already in use.
    pub(crate) fn take_relation(&mut self, name: &str) -> bool {
        self.schema.relation_named(self.namespace, name).is_none()
            && self.assigned.relations.insert(name.to_owned())
    }

    /// Adds the name of a constraint. Other tables may have a constraint with
    /// the same name. Returns `false` if one has.
    pub(crate) fn take_constraint(&mut self, name: &str) -> bool {
        self.assigned.constraints.insert(name.to_owned())
            && !self.schema.has_constraint_named(self.namespace, name)
    }

    /// Returns `first_second_label`, with a number appended if a relation
    /// already has this name.
    pub(crate) fn new_relation(&mut self, first: &str, second: &str, label: &str) -> String {
        self.numbered((first, second, label), NamesInUse::take_relation)
    }

    /// Like `new_relation`, for the index of a constraint, whose name no other constraint may have.
    pub(crate) fn new_key(&mut self, first: &str, second: &str, label: &str) -> String {
        self.numbered((first, second, label), |names, name| {
            !names.schema.has_constraint_named(names.namespace, name) && names.take_relation(name)
        })
    }

    /// Like `new_relation`, but for the names of constraints.
    pub(crate) fn new_constraint(&mut self, first: &str, second: &str, label: &str) -> String {
        self.numbered((first, second, label), NamesInUse::take_constraint)
    }

    /// Takes the first unused name. Relations and constraints can share
    /// `last_numbers`, since their labels differ.
    fn numbered(
        &mut self,
        (first, second, label): (&str, &str, &str),
        take: fn(&mut Self, &str) -> bool,
    ) -> String {
        let plain = object_name(first, second, label);
        let mut last = self.assigned.last_numbers.get(&plain).copied().unwrap_or(0);
        if last == 0 && take(self, &plain) {
            return plain;
        }
        loop {
            last += 1;
            let name = object_name(first, second, &format!("{label}{last}"));
            if take(self, &name) {
                self.assigned.last_numbers.insert(plain, last);
                return name;
            }
        }
    }
}

/// Joins the parts with underscores. If the name is too long, the longer of the
/// first two parts is truncated.
fn object_name(first: &str, second: &str, label: &str) -> String {
    let overhead = label.len() + 1 + usize::from(!second.is_empty());
    let available = MAX_IDENTIFIER_BYTES.saturating_sub(overhead);
    let mut first_length = first.len();
    let mut second_length = second.len();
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
pub(crate) fn joined<'n>(names: impl Iterator<Item = &'n str>) -> String {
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
        let mut names = NamesInUse {
            schema: &Schema::empty(),
            namespace: Namespace::Public,
            assigned: &mut AssignedNames::default(),
        };
        for taken in ["t_a_check", "t_a_check2"] {
            names.take_constraint(taken);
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
