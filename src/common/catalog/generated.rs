//! The reserved names of the objects that an import adds, so that a data cluster accepts and
//! stores the same values as its source.
//!
//! The objects are created by ordinary SQL and survive a dump, so their names are their only mark.

use pyql_types::Type;
use pyql_types::id::TableId;
use pyql_types::name::quote;

use crate::routine::Routine;
use crate::schema::{Column, Index, Schema, Table};

/// The beginning of the name of a check that limits a number.
pub const RANGE_LIMIT: &str = "pyql_range_";

/// The beginning of the name of a check that limits a double to the digits that its source prints.
/// Imports by 0.5.0 have a [`RANGE_LIMIT`] instead, and have read such doubles with all their bits.
pub const SCALE_LIMIT: &str = "pyql_scale_";

/// The beginning of the name of a check that limits a length.
pub const LENGTH_LIMIT: &str = "pyql_length_";

/// The beginning of the name of a check that lists the values of a column.
pub const VALUES_LIMIT: &str = "pyql_values_";

/// The beginning of the name of a check that limits the characters of a text.
pub const TEXT_LIMIT: &str = "pyql_text_";

/// The beginning of the name of an index that compares values as a unique key of the source does.
pub const UNIQUE_LIMIT: &str = "pyql_unique_";

/// The name of the trigger that makes the assignments which the source makes by itself.
pub const ASSIGNING_TRIGGER: &str = "pyql_assign";

/// Whether an import has added the check, index or trigger with this name.
pub fn is_generated(name: &str) -> bool {
    let limits = [
        RANGE_LIMIT,
        SCALE_LIMIT,
        LENGTH_LIMIT,
        VALUES_LIMIT,
        TEXT_LIMIT,
        UNIQUE_LIMIT,
    ];
    name == ASSIGNING_TRIGGER || limits.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether an import has added an index only to enforce the collation of the primary key.
pub fn repeats_primary_key(index: &Index, table: &Table) -> bool {
    let key = table.primary_key();
    is_generated(&index.name) && key.is_some() && index.plain_columns() == key
}

/// Whether ALTER COLUMN … TYPE frees a column from the limits of its type in the source. Some types
/// stand for several there, as `smallint` does for MySQL's `tinyint`, so that naming them again widens.
pub fn lifts_limits(old: &Type, new: &Type) -> bool {
    old != new || new.is_integer() || new.is_citext() || matches!(new, Type::Text | Type::Bytea)
}

/// Whether a column has MySQL's type `json` in its source.
pub fn is_mysql_json(table: &Table, column: &Column) -> bool {
    column.ty == Type::Jsonb
        && table.checks.iter().any(|check| {
            check.name.starts_with(VALUES_LIMIT) && check.expression.uses_column(column.id)
        })
}

/// The function of a table's [`ASSIGNING_TRIGGER`].
pub fn assigning_routine(schema: &Schema, table: TableId) -> Option<&Routine> {
    let mut triggers = schema.triggers.get(&table)?.iter();
    let trigger = triggers.find(|trigger| trigger.name == ASSIGNING_TRIGGER)?;
    Some(schema.routines.get(&trigger.routine)?)
}

/// What a source assigns to a column by itself.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Assignment {
    /// MySQL's ON UPDATE CURRENT_TIMESTAMP, in whole seconds.
    UpdateSecond,
    /// The same with fractions of a second.
    UpdateTime,
    /// SQLite stores 1.50 as 1.5.
    TrimScale,
}

impl Assignment {
    /// Finds the assignment to a column in the result of [`assigning_body`].
    pub fn find(body: &str, column: &str) -> Option<Assignment> {
        [Self::UpdateSecond, Self::UpdateTime, Self::TrimScale]
            .into_iter()
            .find(|own| body.contains(&own.statement(column)))
    }

    /// The assignment that remains when the column gets a type.
    pub fn for_type(self, ty: &Type) -> Option<Assignment> {
        match (self, ty) {
            (Self::TrimScale, _) => (*ty == Type::NUMERIC).then_some(self),
            (_, Type::Timestamp(Some(0)) | Type::Timestamptz(Some(0))) => Some(Self::UpdateSecond),
            (_, Type::Timestamp(_) | Type::Timestamptz(_)) => Some(Self::UpdateTime),
            _ => None,
        }
    }

    fn statement(self, column: &str) -> String {
        let name = quote(column);
        let time = match self {
            Self::TrimScale => return format!("NEW.{name} := trim_scale(NEW.{name}); "),
            Self::UpdateSecond => "date_trunc('second', statement_timestamp())",
            Self::UpdateTime => "statement_timestamp()",
        };
        format!("IF NEW.{name} IS NOT DISTINCT FROM OLD.{name} THEN NEW.{name} := {time}; END IF; ")
    }
}

/// The PL/pgSQL statements of an [`ASSIGNING_TRIGGER`]. They name as few columns as possible, since they
/// must outlast the migrations of a released PostgreSQL mirror. `generated` has the names of the
/// generated columns, whose new values a trigger cannot see.
pub fn assigning_body(assignments: &[(&str, Assignment)], generated: &[&str]) -> String {
    let mut body = String::new();
    let mut on_update = String::new();
    for (name, assignment) in assignments {
        match assignment {
            Assignment::TrimScale => body += &assignment.statement(name),
            _ => on_update += &assignment.statement(name),
        }
    }
    if !on_update.is_empty() {
        let literals = generated.iter().map(|name| name.replace('\'', "''"));
        let without: String = literals.map(|name| format!(" - '{name}'")).collect();
        let [new, old] = ["NEW", "OLD"].map(|side| match generated {
            [] => format!("{side}::text"),
            _ => format!("(to_jsonb({side}){without})::text"),
        });
        body += &format!("IF TG_OP = 'UPDATE' AND {new} <> {old} THEN {on_update}END IF; ");
    }
    body + "RETURN NEW;"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_names_with_the_prefix_belong_to_the_user() {
        assert!(is_generated("pyql_range_price") && is_generated("pyql_assign"));
        assert!(!is_generated("pyql_orders_price_check"));
    }
}
