//! The SQL of stored definitions, such as defaults, checks and the queries of views.
//!
//! It is canonical PostgreSQL text in which ids stand for the objects and columns of users, so a
//! rename changes no definition. `pyql_expression::stored` converts it from and to text with names.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use pyql_macros::Msgpack;
use pyql_types::id::{ColumnId, ObjectId, TEMPORARY_IDS};
use serde::{Deserialize, Serialize};

/// The number of bytes that a reference counts in [`StoredSql::size`].
const REFERENCE_BYTES: usize = 16;

/// The text around the sequence in the default of a serial column.
const NEXT_VALUE: [&str; 2] = ["nextval('", "'::regclass)"];

/// An expression or a query that refers to objects by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
#[serde(transparent)]
pub struct StoredSql(Arc<SqlBody>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct SqlBody {
    fragments: Vec<Fragment>,
    range_table: Vec<RangeEntry>,
    /// See [`StoredSql::marked`]. It changes no meaning here, so comparisons ignore it.
    #[serde(rename = "semantics")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mark: Option<Mark>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Mark {
    #[serde(rename = "V0_5")]
    CurrentRules,
}

impl PartialEq for SqlBody {
    fn eq(&self, other: &SqlBody) -> bool {
        self.fragments == other.fragments && self.range_table == other.range_table
    }
}

impl Eq for SqlBody {}

impl Hash for SqlBody {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fragments.hash(state);
        self.range_table.hash(state);
    }
}

/// A part of a [`StoredSql`]. Each `usize` is a position in its range table.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub enum Fragment {
    /// SQL that names nothing that a user has defined.
    Text(String),
    /// The name of a column of the table to which an expression belongs.
    Column(ColumnId),
    /// The name of a type. For the oid of an array type, the name of its element type.
    Type(u32),
    /// A string literal of the type with this oid, which changes with the type's values.
    Literal(u32, String),
    /// The name in a call of a routine.
    Routine(ObjectId),
    /// The oid of an object, within a constant of a type such as `regclass`, or as the name of a
    /// collation, an operator or a cast.
    Oid(ObjectRef),
    /// The name of a relation in FROM whose alias lists the names of its columns.
    Relation(u32),
    /// The name and alias of any other relation in FROM.
    Range(usize),
    /// The name that qualifies the columns of a relation in FROM.
    RangeAlias(usize),
    /// The name of a column of a relation in FROM.
    RangeColumn(usize, ColumnId),
    /// The `AS` clause that keeps the output name of a column in a select list, if the column now
    /// has another name.
    Label(usize, ColumnId, String),
}

/// An item of FROM in a stored query, other than a join.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
pub struct RangeEntry {
    /// The oid of the relation, if the item is a [`Fragment::Range`].
    pub relation: Option<u32>,
    /// The name that qualified its columns when the query was stored.
    pub alias: String,
    /// Whether the alias is explicit in the query, rather than the relation's own name.
    pub is_aliased: bool,
    /// The names that the query uses without a qualifier, as in USING. A rename must not change
    /// which columns have them.
    pub unqualified: Vec<String>,
    /// The columns that the unqualified names referred to when the query was stored.
    pub pinned: Vec<(ColumnId, String)>,
}

/// An object on which a stored definition depends.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Msgpack,
)]
pub enum ObjectRef {
    /// A table, view, index or sequence, by oid.
    Relation(u32),
    /// A user-defined type, by oid.
    Type(u32),
    /// A user-defined function, procedure or aggregate.
    Routine(ObjectId),
    /// A schema of SQL, by oid.
    Namespace(u32),
    /// One of the [named objects](super::named).
    #[serde(rename = "Collation")]
    Named(ObjectId),
}

impl StoredSql {
    /// Joins adjacent texts, so that equal SQL has equal fragments.
    pub fn new(parts: impl IntoIterator<Item = Fragment>, range_table: Vec<RangeEntry>) -> Self {
        let mut fragments = Vec::new();
        for part in parts {
            match (fragments.last_mut(), part) {
                (_, Fragment::Text(text)) if text.is_empty() => {}
                (Some(Fragment::Text(last)), Fragment::Text(text)) => last.push_str(&text),
                (_, part) => fragments.push(part),
            }
        }
        StoredSql(Arc::new(SqlBody {
            fragments,
            range_table,
            mark: None,
        }))
    }

    /// Wraps text as it is. Names in it are looked up each time that it is bound.
    pub fn verbatim(text: impl Into<String>) -> StoredSql {
        StoredSql::new([Fragment::Text(text.into())], Vec::new())
    }

    /// The default of a serial column.
    pub fn next_value(sequence: ObjectId) -> StoredSql {
        let [before, after] = NEXT_VALUE.map(|text| Fragment::Text(text.to_owned()));
        let oid = Fragment::Oid(ObjectRef::Relation(sequence.0));
        StoredSql::new([before, oid, after], Vec::new())
    }

    /// The sequence, if the expression is [its next value](StoredSql::next_value).
    pub fn serial_sequence(&self) -> Option<ObjectId> {
        match self.fragments() {
            [
                Fragment::Text(before),
                Fragment::Oid(ObjectRef::Relation(oid)),
                Fragment::Text(after),
            ] if [before.as_str(), after.as_str()] == NEXT_VALUE => Some(ObjectId(*oid)),
            _ => None,
        }
    }

    /// Marks a new expression over a table as having the meaning that this version gives it.
    ///
    /// A stored expression without the mark is refused if the rules before 0.5.0 gave it another
    /// meaning. Version 0.5.0 has set the mark only in that case, so most of its expressions lack it.
    pub fn marked(mut self) -> StoredSql {
        Arc::make_mut(&mut self.0).mark = Some(Mark::CurrentRules);
        self
    }

    /// Whether the SQL is [marked](StoredSql::marked).
    pub fn is_marked(&self) -> bool {
        self.0.mark.is_some()
    }

    /// Keeps the [mark](StoredSql::marked) of the SQL from which this SQL was derived.
    pub(crate) fn with_mark_of(self, original: &StoredSql) -> StoredSql {
        if original.is_marked() {
            self.marked()
        } else {
            self
        }
    }

    /// The pieces of text and the references to objects, in order.
    pub fn fragments(&self) -> &[Fragment] {
        &self.0.fragments
    }

    /// The items of all FROM clauses. An expression has none.
    pub fn range_table(&self) -> &[RangeEntry] {
        &self.0.range_table
    }

    /// The approximate length of the text in bytes.
    pub fn size(&self) -> usize {
        let size = |fragment: &Fragment| match fragment {
            Fragment::Text(text) | Fragment::Literal(_, text) => text.len(),
            _ => REFERENCE_BYTES,
        };
        self.fragments().iter().map(size).sum()
    }

    /// The objects that the SQL names, other than the relations in FROM.
    pub fn dependencies(&self) -> impl Iterator<Item = ObjectRef> {
        let fragments = self.fragments().iter();
        fragments.filter_map(|fragment| match *fragment {
            Fragment::Type(oid) => Some(ObjectRef::Type(oid)),
            Fragment::Routine(id) => Some(ObjectRef::Routine(id)),
            Fragment::Oid(object) => Some(object),
            _ => None,
        })
    }

    /// Whether the SQL refers to the object.
    pub fn depends_on(&self, object: ObjectRef) -> bool {
        self.dependencies().any(|other| other == object)
    }

    /// The objects that the SQL names by constants such as `'t'::regclass`.
    pub fn constants(&self) -> impl Iterator<Item = ObjectRef> {
        let fragments = self.fragments().iter();
        fragments.filter_map(|fragment| match *fragment {
            Fragment::Oid(object) => Some(object),
            _ => None,
        })
    }

    /// The routines that the SQL calls.
    pub fn calls(&self) -> impl Iterator<Item = ObjectId> {
        let fragments = self.fragments().iter();
        fragments.filter_map(|fragment| match *fragment {
            Fragment::Routine(id) => Some(id),
            _ => None,
        })
    }

    /// Whether the SQL calls a user-defined routine.
    pub fn has_calls(&self) -> bool {
        self.calls().next().is_some()
    }

    /// Whether an expression is `column IS NOT NULL`.
    pub(crate) fn is_null_test(&self) -> bool {
        let mut words = String::new();
        for fragment in self.fragments() {
            match fragment {
                Fragment::Text(text) => {
                    words.extend(text.chars().filter(|character| !"( )".contains(*character)))
                }
                Fragment::Column(_) => words.push('?'),
                _ => return false,
            }
        }
        words.eq_ignore_ascii_case("?isnotnull")
    }

    /// Whether an expression names a column of its table.
    pub fn uses_column(&self, column: ColumnId) -> bool {
        self.fragments().contains(&Fragment::Column(column))
    }

    /// Returns the SQL with each fragment changed by `edit`.
    pub fn try_edit<E>(&self, edit: impl FnMut(&mut Fragment) -> Result<(), E>) -> Result<Self, E> {
        let mut body = SqlBody::clone(&self.0);
        body.fragments.iter_mut().try_for_each(edit)?;
        Ok(StoredSql(Arc::new(body)))
    }

    /// Returns an expression for another table, in which its columns have other ids.
    pub(crate) fn with_columns(&self, new_id: impl Fn(ColumnId) -> ColumnId) -> StoredSql {
        let fragments = self.fragments().iter().map(|fragment| match fragment {
            Fragment::Column(id) => Fragment::Column(new_id(*id)),
            other => other.clone(),
        });
        StoredSql::new(fragments, self.range_table().to_vec()).with_mark_of(self)
    }

    /// Returns the SQL for a schema in which relations and their row types have other oids.
    pub fn with_relations(&self, new_oid: impl Fn(u32) -> u32) -> StoredSql {
        let mut body = SqlBody::clone(&self.0);
        let named = body
            .fragments
            .iter_mut()
            .filter_map(|fragment| match fragment {
                Fragment::Relation(oid)
                | Fragment::Oid(ObjectRef::Relation(oid) | ObjectRef::Type(oid)) => Some(oid),
                _ => None,
            });
        let entries = body.range_table.iter_mut();
        for oid in named.chain(entries.flat_map(|entry| &mut entry.relation)) {
            *oid = new_oid(*oid);
        }
        StoredSql(Arc::new(body))
    }
}

impl ObjectRef {
    /// The oid of the object, whatever its kind.
    pub fn oid(self) -> u32 {
        match self {
            ObjectRef::Relation(oid)
            | ObjectRef::Type(oid)
            | ObjectRef::Routine(ObjectId(oid))
            | ObjectRef::Named(ObjectId(oid))
            | ObjectRef::Namespace(oid) => oid,
        }
    }

    /// Whether the id is in the range of a session's temporary objects.
    pub fn is_temporary(self) -> bool {
        TEMPORARY_IDS.contains(&self.oid())
    }
}

#[cfg(test)]
mod tests {
    use pyql_base::msgpack;

    use super::*;

    fn read_back(written: &impl Serialize) -> StoredSql {
        msgpack::decode(&msgpack::encode(written).unwrap()).unwrap()
    }

    #[test]
    fn ids_are_decoded() {
        let entry = RangeEntry {
            relation: Some(16384),
            pinned: vec![(ColumnId(1), "a".to_owned())],
            ..RangeEntry::default()
        };
        let fragments = [
            Fragment::Label(0, ColumnId(1), "b".to_owned()),
            Fragment::Oid(ObjectRef::Routine(ObjectId(16385))),
        ];
        let sql = StoredSql::new(fragments, vec![entry]);
        assert_eq!(read_back(&sql), sql);
    }

    #[test]
    fn mark_is_encoded_as_in_version_0_5() {
        #[derive(Serialize)]
        enum Semantics {
            V0_5,
        }
        #[derive(Serialize)]
        struct Body {
            fragments: Vec<Fragment>,
            range_table: Vec<RangeEntry>,
            #[serde(skip_serializing_if = "Option::is_none")]
            semantics: Option<Semantics>,
        }
        let plain = StoredSql::verbatim("a > 0");
        for (sql, semantics) in [
            (plain.clone(), None),
            (plain.clone().marked(), Some(Semantics::V0_5)),
        ] {
            let body = Body {
                fragments: sql.fragments().to_vec(),
                range_table: Vec::new(),
                semantics,
            };
            assert_eq!(
                msgpack::encode(&sql).unwrap(),
                msgpack::encode(&body).unwrap()
            );
            assert_eq!(read_back(&body).is_marked(), sql.is_marked());
            assert_eq!(sql, plain);
        }
    }
}
