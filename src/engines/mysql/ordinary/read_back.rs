//! Compares a new table with the server's catalog. Depending on its version and its settings, the server
//! can accept a definition and create something else.

use std::collections::BTreeMap;

use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_types::id::TableId;

use super::Ordinary;
use crate::column_types::Literal;
use crate::session::Session;

/// A kind of constraint.
#[derive(Clone, Copy)]
pub(crate) enum Constraint {
    Primary,
    Unique,
    Foreign,
    Check,
}

/// The constraints that the server has accepted for each table, as its catalog calls their kinds.
#[derive(Default)]
pub(crate) struct Accepted(BTreeMap<TableId, Vec<&'static str>>);

impl Accepted {
    pub(crate) fn add(&mut self, table: &Ordinary, constraint: Option<Constraint>) {
        let kind = constraint.map(|constraint| match constraint {
            Constraint::Primary => "PRIMARY KEY",
            Constraint::Unique => "UNIQUE",
            Constraint::Foreign => "FOREIGN KEY",
            Constraint::Check => "CHECK",
        });
        self.0.entry(table.table.id).or_default().extend(kind);
    }
}

/// Fails unless the table `name` has the columns of `table`, and the constraints that were accepted.
pub(crate) async fn check(
    session: &mut Session,
    table: &Ordinary,
    name: &str,
    accepted: &Accepted,
) -> Result<()> {
    let is_own = format!(
        "table_schema = database() AND table_name = {}",
        Literal::text(name)
    );
    let columns = format!(
        "SELECT column_name, is_nullable = 'NO' FROM information_schema.columns \
         WHERE {is_own} AND lower(extra) NOT LIKE '%on update%'"
    );
    let mut found = Vec::new();
    for row in session.fetch(&columns).await? {
        found.push(column(&row.string(0), row.text(1) == Some("1")));
    }
    let constraints =
        format!("SELECT constraint_type FROM information_schema.table_constraints WHERE {is_own}");
    for row in session.fetch(&constraints).await? {
        found.push(constraint(&row.string(0)));
    }

    let fields = table.fields.iter();
    let kinds = accepted.0.get(&table.table.id).into_iter().flatten();
    let expected = fields
        .map(|field| column(&field.name, field.column.not_null))
        .chain(kinds.map(|kind| constraint(kind)));
    match first_missing(expected, found) {
        Some(part) => Err(StorageError::failed(format!(
            "the server has accepted {}, but has not created it like that",
            table.describe(&part)
        ))),
        None => Ok(()),
    }
}

fn column(name: &str, not_null: bool) -> String {
    let nulls = if not_null { "NOT NULL" } else { "NULL" };
    format!("column {name} {nulls}")
}

fn constraint(kind: &str) -> String {
    format!("a {kind} constraint")
}

/// The server may add parts, such as an invisible key. Each part that was found stands for one that
/// was expected.
fn first_missing(
    mut expected: impl Iterator<Item = String>,
    mut found: Vec<String>,
) -> Option<String> {
    expected.find(|part| {
        let at = found.iter().position(|own| own == part);
        at.map(|at| found.swap_remove(at)).is_none()
    })
}

#[test]
fn changed_column_and_lost_constraint_are_noticed() {
    let found = [column("a", false), constraint("CHECK"), column("b", true)];
    let missing = |expected: &[String]| first_missing(expected.iter().cloned(), found.to_vec());
    assert_eq!(missing(&[column("a", false), constraint("CHECK")]), None);
    assert_eq!(missing(&[column("a", true)]), Some(column("a", true)));
    let two = [constraint("CHECK"), constraint("CHECK")];
    assert_eq!(missing(&two), Some(constraint("CHECK")));
}
