//! Converts the [`StoredSql`] of definitions to text with the current names of objects, and
//! [back](resolve).
//!
//! The text means the same in every session, and is what the binder and the printers parse. It
//! has numbers in constants such as `'16384'::regclass`, and calls routines by their ids.

pub mod resolve;

use std::borrow::Cow;
use std::fmt::Write;

use pyql_base::error::Result;
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_catalog::routine::{self, Routine};
use pyql_catalog::schema::{Column, Namespace, Schema, Sequence, Table};
use pyql_catalog::stored_sql::{Fragment, ObjectRef, RangeEntry, StoredSql};
use pyql_parser::parse::{self, literal};
use pyql_parser::syntax::{FromItem, Query, QueryBody};
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::packed::Kind;

use crate::deparse::identifier;

/// The name printed for a dropped object. Users cannot create it, so binding it fails.
const DROPPED: &str = "_pyql_dropped";

/// Returns the text of an expression over the columns of `table`, or of a query.
pub fn text(sql: &StoredSql, table: Option<&Table>, schema: &Schema) -> String {
    let ranges = named_ranges(sql.range_table(), schema);
    let column_of = |at: usize, id| ranges.get(at).map_or(DROPPED.into(), |to| to.column(id));
    let mut out = String::with_capacity(sql.size());
    for fragment in sql.fragments() {
        match fragment {
            Fragment::Text(text) => out.push_str(text),
            Fragment::Column(id) => {
                let column = table.and_then(|table| table.column(*id));
                out.push_str(&identifier(column.map_or(DROPPED, |column| &column.name)));
            }
            Fragment::Type(oid) => out.push_str(&match schema.type_with(*oid) {
                Some(Type::Array(element)) => element.to_string(),
                Some(ty) => ty.to_string(),
                None => DROPPED.to_owned(),
            }),
            Fragment::Literal(_, value) => out.push_str(&literal(value)),
            Fragment::Routine(id) => out.push_str(&routine::stored_name(*id)),
            Fragment::Oid(object) => out.push_str(&object.oid().to_string()),
            Fragment::Relation(oid) => push_path(&mut out, path_of(*oid, schema)),
            Fragment::Range(at) => ranges.get(*at).into_iter().for_each(|to| to.push(&mut out)),
            Fragment::RangeAlias(at) => {
                out.push_str(&identifier(ranges.get(*at).map_or(DROPPED, |to| &to.alias)));
            }
            Fragment::RangeColumn(at, id) => out.push_str(&identifier(&column_of(*at, *id))),
            Fragment::Label(at, id, label) => {
                if column_of(*at, *id) != label.as_str() {
                    let _ = write!(out, " AS {}", identifier(label));
                }
            }
        }
    }
    out
}

/// Returns the body of a routine as the text that runs.
pub fn body<'a>(routine: &'a Routine, schema: &Schema) -> Cow<'a, str> {
    if routine.sql_body.is_none() {
        return routine.body.as_str().into();
    }
    let statements = routine.statements().iter();
    (statements.map(|statement| text(&statement.sql, None, schema) + ";")).collect()
}

/// How the oids in a constant of this type refer to objects, if it is `regclass`, an array of it
/// or the like.
pub fn object_kind(ty: &Type) -> Option<fn(u32) -> ObjectRef> {
    match ty.element() {
        Type::Regclass => Some(ObjectRef::Relation),
        Type::Regtype => Some(ObjectRef::Type),
        Type::Regnamespace => Some(ObjectRef::Namespace),
        Type::Regproc | Type::Regprocedure => Some(|oid| ObjectRef::Routine(ObjectId(oid))),
        Type::Regdictionary | Type::Packed(Kind::Regconfig, _) => {
            Some(|oid| ObjectRef::Named(ObjectId(oid)))
        }
        _ => None,
    }
}

/// Returns `wanted`, with a number at its end if it is taken.
pub fn unused_name(wanted: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut chosen = wanted.to_owned();
    let mut number = 0;
    while is_taken(&chosen) {
        number += 1;
        let suffix = format!("_{number}");
        let kept = wanted.floor_char_boundary(MAX_IDENTIFIER_BYTES - suffix.len());
        chosen = format!("{}{suffix}", &wanted[..kept]);
    }
    chosen
}

/// Puts a SELECT around VALUES that gives names to the columns.
pub fn name_values(values: &mut Query, names: &[String]) -> Result<()> {
    const ALIAS: &str = "\"*VALUES*\"";
    let list = names
        .iter()
        .zip(1..)
        .map(|(name, at)| format!("{ALIAS}.column{at} AS {}", identifier(name)));
    let list = list.collect::<Vec<_>>().join(", ");
    let mut outer = parse::parse_query(&format!("SELECT {list} FROM (SELECT 1) {ALIAS}"))?;
    if let QueryBody::Select(select) = &mut outer.body
        && let [FromItem::Subquery { query, .. }] = select.from.as_mut_slice()
    {
        std::mem::swap(&mut **query, values);
    }
    *values = outer;
    Ok(())
}

type RelationPath<'a> = (&'a Namespace, &'a str);

/// An item of FROM with its current names.
struct NamedRange<'a> {
    entry: &'a RangeEntry,
    path: Option<RelationPath<'a>>,
    heading: Option<&'a Table>,
    alias: Cow<'a, str>,
}

fn named_ranges<'a>(entries: &'a [RangeEntry], schema: &'a Schema) -> Vec<NamedRange<'a>> {
    let named = entries.iter().map(|entry| NamedRange {
        entry,
        path: entry.relation.and_then(|oid| path_of(oid, schema)),
        heading: (entry.relation).and_then(|oid| Some(&**schema.heading(TableId(oid))?)),
        alias: entry.alias.as_str().into(),
    });
    let mut ranges: Vec<_> = named.collect();
    for at in 0..ranges.len() {
        let NamedRange { entry, path, .. } = ranges[at];
        let Some((_, name)) = path.filter(|(_, name)| !entry.is_aliased && *name != entry.alias)
        else {
            continue;
        };
        // A renamed relation keeps its old name as an alias if that stands for its whole row, or if
        // the new one could hide an item that cannot give way.
        let clashes = |other: &NamedRange<'_>| {
            let is_same = other.entry.relation == entry.relation && !other.entry.is_aliased;
            other.entry.alias == name || other.alias == name && !is_same
        };
        let clashing: Vec<_> = (0..ranges.len())
            .filter(|other| clashes(&ranges[*other]))
            .collect();
        let gives_way = |other: &usize| *other > at && ranges[*other].can_change_alias();
        if !ranges[at].can_change_alias() || !clashing.iter().all(gives_way) {
            continue;
        }
        ranges[at].alias = name.into();
        // As in PostgreSQL, the later of two items gets a number.
        for other in clashing {
            let is_taken = |alias: &str| {
                let mut all = ranges.iter();
                all.any(|range| range.alias == alias || range.entry.alias == alias)
            };
            ranges[other].alias = unused_name(name, is_taken).into();
        }
    }
    ranges
}

impl<'a> NamedRange<'a> {
    /// Whether the alias was not chosen by the user, and all references to it are fragments.
    fn can_change_alias(&self) -> bool {
        let entry = self.entry;
        entry.relation.is_some() && !entry.is_aliased && !entry.unqualified.contains(&entry.alias)
    }

    /// The name that a column has in the query.
    fn column(&self, id: ColumnId) -> Cow<'a, str> {
        let entry = self.entry;
        if let Some((_, name)) = entry.pinned.iter().find(|(pinned, _)| *pinned == id) {
            return name.into();
        }
        let Some((table, column)) = self.heading.and_then(|to| Some((to, to.column(id)?))) else {
            return DROPPED.into();
        };
        let is_reserved = |name: &str| entry.unqualified.iter().any(|other| other == name);
        if !is_reserved(&column.name) {
            return column.name.as_str().into();
        }
        let is_taken = |name: &str| is_reserved(name) || table.column_named(name).is_some();
        unused_name(&column.name, is_taken).into()
    }

    /// Writes the item. Like PostgreSQL, it lists the columns if some do not have their own names.
    fn push(&self, out: &mut String) {
        push_path(out, self.path);
        let table = if self.entry.unqualified.is_empty() {
            None
        } else {
            self.heading
        };
        let columns = || table.into_iter().flat_map(Table::visible);
        let is_listed = columns().any(|(_, own)| self.column(own.id) != own.name.as_str());
        let has_own_name = self.path.is_some_and(|(_, name)| name == self.alias);
        if is_listed || self.entry.is_aliased || !has_own_name {
            let _ = write!(out, " {}", identifier(&self.alias));
        }
        if is_listed {
            let names = columns().map(|(_, own)| identifier(&self.column(own.id)));
            let _ = write!(out, "({})", names.collect::<Vec<_>>().join(", "));
        }
    }
}

fn path_of(oid: u32, schema: &Schema) -> Option<RelationPath<'_>> {
    match schema.heading(TableId(oid)) {
        Some(heading) => Some((&heading.namespace, heading.name.as_str())),
        None => (schema.relation_with(oid)).map(|relation| (relation.namespace, relation.name)),
    }
}

fn push_path(out: &mut String, path: Option<RelationPath<'_>>) {
    let (namespace, name) = path.unwrap_or((&Namespace::PgCatalog, DROPPED));
    let _ = write!(out, "{}.{}", identifier(namespace.name()), identifier(name));
}

/// Whether a default is a literal, possibly with a cast.
pub fn is_literal(default: &StoredSql, schema: &Schema) -> bool {
    is_literal_text(&text(default, None, schema))
}

fn is_literal_text(default: &str) -> bool {
    let literal = default.rfind("'::").map_or(default, |end| &default[..=end]);
    let quoted = literal
        .strip_prefix('\'')
        .and_then(|rest| rest.strip_suffix('\''));
    match quoted {
        Some(text) => !text.replace("''", "").contains('\''),
        None => matches!(default, "true" | "false") || default.parse::<f64>().is_ok(),
    }
}

/// The sequence whose next value is the default of a column. Old schemas name it by a text.
pub fn numbering_sequence<'a>(column: &Column, schema: &'a Schema) -> Option<&'a Sequence> {
    let id = column.identity.as_ref().map(|identity| identity.sequence);
    if let Some(id) = id.or_else(|| column.default.as_ref()?.serial_sequence()) {
        return schema.sequences.get(&id).map(|sequence| &**sequence);
    }
    let default = text(column.default.as_ref()?, None, schema).replace(['(', ')'], "");
    let name = default.strip_prefix("nextval'")?.split_once('\'');
    let (name, _) = name.filter(|(_, casts)| matches!(*casts, "::text" | "::text::regclass"))?;
    schema
        .sequence_named(Namespace::Public, name)
        .map(|sequence| &**sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constant_defaults() {
        for default in ["'a''b'::text", "5", "-1.5", "true", "'2020-02-29'::date"] {
            assert!(is_literal_text(default), "{default}");
        }
        for default in [
            "now()",
            "nextval('s'::regclass)",
            "'a'::text || 'b'::text",
            "inf(",
        ] {
            assert!(!is_literal_text(default), "{default}");
        }
    }
}
