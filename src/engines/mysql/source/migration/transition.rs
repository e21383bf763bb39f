//! Finds the clauses of ALTER TABLE that lead from one definition to another. A migration and its undo
//! are such transitions, in opposite directions.

use std::collections::BTreeMap;

use pyql_types::name::{joined, quote};

use super::definition::{
    Definition, Part, PartKind, Reference, Renames, is_garbled, names, renamed,
};
use crate::names::folded;

/// The clause that makes the server copy all rows into a new table.
pub(super) const COPY: &str = "ALGORITHM = COPY";

/// Two definitions of one table, which keeps its name in between.
#[derive(Clone, Copy)]
pub(super) struct Transition<'a> {
    pub(super) from: &'a Definition,
    pub(super) to: &'a Definition,
}

impl Transition<'_> {
    /// One statement, which the server makes atomically. `None` without clauses.
    pub(super) fn statement(self, clauses: Vec<String>) -> Option<String> {
        let name = quote(&self.from.name);
        (!clauses.is_empty()).then(|| format!("ALTER TABLE {name} {}", joined(clauses)))
    }

    /// The clauses for all but the foreign keys.
    pub(super) fn clauses(self, is_mariadb: bool) -> Vec<String> {
        [self.column_clauses(), self.part_clauses(is_mariadb, false)].concat()
    }

    /// Like [`Transition::clauses`], and also gives the indexes and checks their order. The server appends
    /// a new part to those of its kind, so the parts that follow it are created again.
    pub(super) fn ordering_clauses(self, is_mariadb: bool) -> Vec<String> {
        let is_exact = !self.to.parts.iter().any(|part| is_garbled(&part.body));
        [
            self.column_clauses(),
            self.part_clauses(is_mariadb, is_exact),
        ]
        .concat()
    }

    /// The parts that the table does not have yet, in any order.
    pub(super) fn added_parts(self, is_mariadb: bool) -> Vec<Part> {
        let pairs = self.to.parts.iter().zip(self.origins(is_mariadb, false));
        pairs
            .filter(|(_, origin)| origin.is_none())
            .map(|(part, _)| part.clone())
            .collect()
    }

    /// The new names of the columns that get one. That of a dropped column is empty.
    pub(super) fn renames(self) -> Renames {
        let renames = self.from.fields.iter().filter_map(|old| {
            let new = self.to.in_slot(old.slot).map_or("", |new| &new.name);
            (new != old.name).then(|| (folded(&old.name), new.to_owned()))
        });
        renames.collect()
    }

    /// Whether a column is renamed to a name that another column has had.
    pub(super) fn passes_name_on(self) -> bool {
        let is_taken = |name: &String| self.from.field(name).is_some();
        let mut renames = self.renames().into_iter();
        renames.any(|(old, new)| old != folded(&new) && is_taken(&new))
    }

    fn column_clauses(self) -> Vec<String> {
        let fields = self.from.fields.iter();
        let dropped = fields.filter(|old| self.to.in_slot(old.slot).is_none());
        let mut clauses: Vec<_> = dropped
            .map(|old| format!("DROP COLUMN {}", quote(&old.name)))
            .collect();
        let renames = self.renames();
        let is_affected = |sql: &String| {
            names(sql)
                .iter()
                .any(|own| renames.contains_key(&folded(own)))
        };
        let mut place = "FIRST".to_owned();
        for new in &self.to.fields {
            match self.from.in_slot(new.slot) {
                None => clauses.push(format!("ADD COLUMN {new} {place}")),
                Some(old)
                    if old.attributes != new.attributes
                        || old.attributes.values().any(is_affected) =>
                {
                    clauses.push(format!("CHANGE {} {new}", quote(&old.name)));
                }
                Some(old) if old.name != new.name => {
                    clauses.push(format!(
                        "RENAME COLUMN {} TO {}",
                        quote(&old.name),
                        quote(&new.name)
                    ));
                }
                Some(_) => {}
            }
            place = format!("AFTER {}", quote(&new.name));
        }
        clauses
    }

    /// For each new part, the position of the old part that stays as it.
    fn origins(self, is_mariadb: bool, keeps_order: bool) -> Vec<Option<usize>> {
        let renames = self.renames();
        let is_same = |old: &Part, new: &Part| {
            // MySQL does not follow a renamed column in an expression.
            old.kind == new.kind
                && renamed(&old.body, &renames) == new.body
                && (is_mariadb || !old.has_expression() || old.body == new.body)
        };
        let is_free =
            |name: &str, table: &Definition| table.parts.iter().all(|own| own.name != name);
        let may_become = |old: &Part, new: &Part| {
            old.name == new.name
                || old.kind != PartKind::Check
                    && is_free(&old.name, self.to)
                    && is_free(&new.name, self.from)
        };

        let mut origins = Vec::new();
        let mut left: BTreeMap<usize, &Part> = self.from.parts.iter().enumerate().collect();
        let mut next: BTreeMap<&PartKind, usize> = BTreeMap::new();
        for new in &self.to.parts {
            let start = next.entry(&new.kind).or_default();
            let found = left
                .range(*start..)
                .find(|(_, old)| may_become(old, new) && is_same(old, new));
            let found = found.map(|(at, _)| *at);
            left.retain(|at, _| Some(*at) != found);
            // MySQL sorts its checks by name.
            if keeps_order && (is_mariadb || new.kind != PartKind::Check) {
                *start = found.unwrap_or(usize::MAX);
            }
            origins.push(found);
        }
        origins
    }

    fn part_clauses(self, is_mariadb: bool, keeps_order: bool) -> Vec<String> {
        let mut clauses = Vec::new();
        let mut dropped: BTreeMap<usize, &Part> = self.from.parts.iter().enumerate().collect();
        let mut added = Vec::new();
        for (new, origin) in self
            .to
            .parts
            .iter()
            .zip(self.origins(is_mariadb, keeps_order))
        {
            match origin.and_then(|at| dropped.remove(&at)) {
                Some(old) if old.name == new.name => {}
                Some(old) => clauses.push(format!(
                    "RENAME INDEX {} TO {}",
                    quote(&old.name),
                    quote(&new.name)
                )),
                None => {
                    clauses.push(format!("ADD {new}"));
                    added.push(&new.kind);
                }
            }
        }

        // In place, MySQL 8.4 damages a table whose rows move from one unique key to another, and it
        // builds only one full-text index.
        let moves_rows = self
            .to
            .parts
            .iter()
            .all(|part| part.kind != PartKind::Primary)
            && added.contains(&&PartKind::Unique)
            && dropped.values().any(|part| part.kind <= PartKind::Unique);
        added.retain(|kind| matches!(kind, PartKind::Special(_)));
        let specials = self
            .to
            .parts
            .iter()
            .filter(|part| matches!(part.kind, PartKind::Special(_)));
        if moves_rows
            || added.len()
                + specials
                    .filter(|part| !self.keeps(&names(&part.body)))
                    .count()
                > 1
        {
            clauses.push(COPY.to_owned());
        }
        let drops = dropped.into_values().map(|old| match old.kind {
            PartKind::Primary => "DROP PRIMARY KEY".to_owned(),
            PartKind::Check if is_mariadb => format!("DROP CONSTRAINT {}", quote(&old.name)),
            PartKind::Check => format!("DROP CHECK {}", quote(&old.name)),
            _ => format!("DROP INDEX {}", quote(&old.name)),
        });
        drops.chain(clauses).collect()
    }

    /// Whether these columns keep their names and types.
    fn keeps(self, columns: &[String]) -> bool {
        columns
            .iter()
            .all(|name| match (self.from.field(name), self.to.field(name)) {
                (Some(old), Some(new)) => old.slot == new.slot && old.has_type_of(new),
                (old, new) => old == new,
            })
    }
}

/// The statements that drop foreign keys before tables are altered, and those that add keys afterwards.
/// The server refuses most changes of a column while it has a foreign key.
pub(super) fn reference_statements(all: &[Transition<'_>]) -> [Vec<String>; 2] {
    let mut drops = Vec::new();
    let mut additions = Vec::new();
    for table in all {
        let changes = |key: &&Reference| {
            let mut parents = all.iter().filter(|own| key.parent == [&*own.from.name]);
            !(table.from.references.contains(key)
                && table.to.references.contains(key)
                && table.keeps(&key.columns)
                && parents.all(|parent| parent.keeps(&key.parent_columns)))
        };
        let dropped = table.from.references.iter().filter(changes);
        let dropped = dropped.map(|key| format!("DROP FOREIGN KEY {}", quote(&key.name)));
        drops.extend(table.statement(dropped.collect()));
        let added = table.to.references.iter().filter(changes);
        additions.extend(table.statement(added.map(|key| format!("ADD {key}")).collect()));
    }
    [drops, additions]
}

/// Renames tables atomically, also if they exchange their names. `aside` begins an unused name.
pub(super) fn renaming(pairs: &[[&str; 2]], aside: &str) -> Option<String> {
    let moved = pairs.iter().filter(|[old, new]| old != new).enumerate();
    let (away, back): (Vec<_>, Vec<_>) = moved
        .map(|(number, [old, new])| {
            let aside = format!("{aside}{number}");
            (
                format!("{} TO {aside}", quote(old)),
                format!("{aside} TO {}", quote(new)),
            )
        })
        .unzip();
    // Without this setting, MariaDB may leave the foreign keys of other tables behind.
    (!away.is_empty()).then(|| {
        let list = joined([away, back].concat());
        format!("SET foreign_key_checks = 1; RENAME TABLE {list}; SET foreign_key_checks = 0")
    })
}
