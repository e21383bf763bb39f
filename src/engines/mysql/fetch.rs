//! Finds rows by their values, and reads tables in the order of their keys.
//!
//! A condition for the server may select too many rows, but never too few. The rows that it
//! returns are compared again here.

use std::collections::HashMap;

use pyql_db_server::connection::Result;
use pyql_db_server::pages::Pages;
use pyql_types::encode::encode_key;
use pyql_types::fetch::{Among, Comparison, Condition, NthValue};
use pyql_types::name::{joined, quote};
use pyql_types::value::estimated_bytes;
use pyql_types::{Row, Value, ordered};

use super::column_types::{self, Literal};
use super::layout::{Layout, PREFIX_CHARACTERS};
use super::rows::hash;
use super::session::{Record, Session};

/// The number of lists of values in one statement. MariaDB makes a table of 1,000 or more.
pub(super) const VALUES_MAX: usize = 512;

/// The size in bytes above which values are left out of conditions.
const VALUE_BYTES_MAX: usize = 4096;

/// The condition for all rows.
pub(super) const ALL: &str = "true";

/// A search for the rows that have one of some lists of values in the columns at `positions`, and
/// NULL in those at `nulls`.
pub(super) struct Matching<'a> {
    layout: &'a Layout,
    positions: &'a [usize],
    nulls: &'a [usize],
    /// The lists by their encoding, each with the number of rows that it still needs.
    open: HashMap<Vec<u8>, (&'a Row, u64)>,
}

impl<'a> Matching<'a> {
    /// The number of rows from which the result of a search is read in pages.
    const ROWS_MAX: usize = 4 * VALUES_MAX;

    /// Creates a search. `limit` is the number of rows that are needed for each list.
    pub(super) fn new(
        layout: &'a Layout,
        (positions, nulls): (&'a [usize], &'a [usize]),
        values: &'a [Row],
        limit: u64,
    ) -> Matching<'a> {
        let open = values
            .iter()
            .map(|value| (encode_key(value), (value, limit)))
            .collect();
        Matching {
            layout,
            positions,
            nulls,
            open,
        }
    }

    /// The query whose result [`Matching::finish`] takes.
    pub(super) fn query(&self) -> String {
        format!(
            "{} WHERE {} LIMIT {}",
            self.layout.select(),
            self.condition(),
            Self::ROWS_MAX
        )
    }

    /// Returns the rows, after more queries if the first one had too many.
    pub(super) async fn finish(
        mut self,
        session: &mut Session,
        first: &[Record],
    ) -> Result<Vec<Row>> {
        if first.len() < Self::ROWS_MAX {
            return Ok(self.keep(self.layout.read(first)?));
        }
        let mut found = Vec::new();
        let mut pages = Pages::after(None);
        while !self.open.is_empty()
            && let Some(rows) = self
                .layout
                .next_page(session, &self.condition(), &mut pages)
                .await?
        {
            found.extend(self.keep(rows));
        }
        Ok(found)
    }

    /// Leaves out the rows that do not match or are not needed.
    fn keep(&mut self, mut rows: Vec<Row>) -> Vec<Row> {
        rows.retain(|row| {
            let values: Row = self
                .positions
                .iter()
                .map(|position| row[*position].clone())
                .collect();
            let has_nulls = self.nulls.iter().all(|position| row[*position].is_null());
            let list = self
                .open
                .get_mut(&encode_key(&values))
                .filter(|(_, needed)| has_nulls && *needed > 0);
            list.map(|(_, needed)| *needed -= 1).is_some()
        });
        self.open.retain(|_, (_, needed)| *needed > 0);
        rows
    }

    fn condition(&self) -> String {
        let lists: Vec<&Row> = self.open.values().map(|(values, _)| *values).collect();
        let nulls = self
            .nulls
            .iter()
            .flat_map(|position| &self.layout.columns[*position]);
        nulls.fold(self.layout.one_of(self.positions, &lists), |all, column| {
            format!("{all} AND {} IS NULL", column.indexed())
        })
    }
}

impl Layout {
    /// A condition for the rows that have one of these lists of values.
    fn one_of(&self, positions: &[usize], lists: &[&Row]) -> String {
        if positions == self.key && lists.iter().flat_map(|list| list.iter()).all(is_short) {
            return any(
                &self.primary_key(),
                lists.iter().map(|list| self.key_literals(list)).collect(),
            );
        }
        let usable = positions.iter().enumerate().filter_map(|(at, position)| {
            let stored = self.columns[*position].as_ref()?;
            let ty = &self.table.columns[*position].ty;
            let is_comparable =
                stored.native.keeps_equality(ty) && lists.iter().all(|list| is_short(&list[at]));
            (stored.is_hashed || is_comparable).then_some((at, stored, ty))
        });
        let usable: Vec<_> = usable.collect();
        let lists = lists.iter().map(|list| {
            let literals = usable.iter().map(|(at, stored, ty)| {
                if stored.is_hashed {
                    hash(&list[*at])
                } else {
                    stored.native.nearest(&list[*at], ty).0
                }
            });
            literals.collect()
        });
        let columns: Vec<String> = usable
            .iter()
            .map(|(_, stored, _)| stored.indexed())
            .collect();
        any(&columns, lists.collect())
    }

    /// The statement that deletes the rows with these keys.
    pub(super) fn delete(&self, keys: &[Row]) -> String {
        let keys = keys.iter().map(|key| self.key_literals(key)).collect();
        format!(
            "DELETE FROM {} WHERE {}",
            quote(&self.name),
            any(&self.primary_key(), keys)
        )
    }

    /// A condition for the rows that satisfy all of these.
    pub(super) fn all_of(&self, conditions: &[Condition]) -> String {
        let terms = conditions.iter().filter_map(|condition| {
            let stored = self.columns[condition.position].as_ref()?;
            let ty = &self.table.columns[condition.position].ty;
            let operator = match condition.comparison {
                _ if condition.value.is_null() => {
                    return Some(format!("{} IS NULL", stored.indexed()));
                }
                Comparison::Equal => {
                    return Some(
                        self.one_of(&[condition.position], &[&vec![condition.value.clone()]]),
                    );
                }
                // Different values may have the same nearest one.
                Comparison::Less | Comparison::LessOrEqual => "<=",
                Comparison::Greater | Comparison::GreaterOrEqual => ">=",
            };
            let (nearest, _) = stored.native.nearest(&condition.value, ty);
            (stored.native.keeps_order(ty) && is_short(&condition.value))
                .then(|| format!("{} {operator} {nearest}", quote(&stored.name)))
        });
        terms.fold(ALL.to_owned(), |all, term| format!("{all} AND {term}"))
    }

    /// Returns about the value that a search asks for: conditions may select too many rows, and
    /// the column has nearest values. `None` if there are too few rows, or if the server cannot
    /// sort by the column.
    pub(super) async fn nth_value(
        &self,
        session: &mut Session,
        search: &NthValue,
    ) -> Result<Option<Value>> {
        let ty = &self.table.columns[search.position].ty;
        let stored = self.columns[search.position].as_ref();
        let Some(stored) = stored.filter(|column| column.native.keeps_order(ty)) else {
            return Ok(None);
        };
        let mut column = quote(&stored.name);
        if stored.native.bytes().is_none() && search.among != Among::Nulls {
            // Long values may not fit into the server's sort buffer.
            column = format!("LEFT({column}, {PREFIX_CHARACTERS})");
        }
        let sql = format!(
            "SELECT {column} FROM {} WHERE {} AND {} LIMIT 1 OFFSET {}",
            quote(&self.name),
            self.all_of(&search.conditions),
            search.among.clauses(&column),
            search.offset
        );
        let found = session.fetch(&sql).await?;
        Ok(found.first().and_then(|record| match record.bytes(0) {
            Some(bytes) => column_types::read(bytes, ty),
            None => Some(Value::Null),
        }))
    }

    /// Reads the next rows that satisfy a condition. `None` at the end.
    pub(super) async fn next_page(
        &self,
        session: &mut Session,
        condition: &str,
        pages: &mut Pages,
    ) -> Result<Option<Vec<Row>>> {
        let Some((after, limit)) = pages.wanted() else {
            return Ok(None);
        };
        let rows = self.page(session, condition, after, limit).await?;
        pages.advance(&self.table, &rows);
        Ok(Some(rows))
    }

    /// Reads at most `limit` rows that satisfy a condition, after the row with a key.
    pub(super) async fn page(
        &self,
        session: &mut Session,
        condition: &str,
        after: Option<&Row>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        let key = self.primary_key();
        let after = after.map(|key| self.key_literals(key)).unwrap_or_default();
        // For `(a, b) > (1, 2)`, MariaDB would read the table from its beginning.
        let later = key
            .iter()
            .zip(after)
            .rev()
            .fold(None, |rest, (name, value)| {
                Some(match rest {
                    None => format!("{name} > {value}"),
                    Some(rest) => format!("({name} > {value} OR {name} = {value} AND {rest})"),
                })
            });
        let index = if condition == ALL {
            "FORCE INDEX (PRIMARY)"
        } else {
            ""
        };
        let select = self.select();
        let later = later.as_deref().unwrap_or(ALL);
        let order = joined(key);
        let sql = format!(
            "{select} {index} WHERE {condition} AND {later} ORDER BY {order} LIMIT {limit}"
        );
        self.read(&session.fetch(&sql).await?)
    }

    pub(super) async fn count(&self, session: &mut Session) -> Result<u64> {
        let sql = format!("SELECT count(*) FROM {}", quote(&self.name));
        Ok(session.value(&sql).await?.unwrap_or(0))
    }

    /// The values of the server's primary key for a key of the table.
    fn key_literals<'a>(&self, key: &'a [Value]) -> Vec<Literal<'a>> {
        if self.is_ordered {
            return vec![Literal::Bytes(ordered::encode(key).into())];
        }
        let literals = self.key.iter().zip(key).filter_map(|(position, value)| {
            Some(
                self.columns[*position]
                    .as_ref()?
                    .native
                    .nearest(value, &self.table.columns[*position].ty)
                    .0,
            )
        });
        literals.collect()
    }
}

/// Whether a statement can have [`VALUES_MAX`] such values. All that fit into an index can.
fn is_short(value: &Value) -> bool {
    estimated_bytes(std::slice::from_ref(value)) <= VALUE_BYTES_MAX
}

/// The condition that columns have one of these lists of values.
fn any(columns: &[String], lists: Vec<Vec<Literal<'_>>>) -> String {
    match columns {
        _ if lists.is_empty() => "false".to_owned(),
        [] => ALL.to_owned(),
        [column] => format!(
            "{column} IN ({})",
            joined(lists.iter().flatten().map(Literal::to_string))
        ),
        _ => {
            let lists = lists.iter().map(|list| {
                let terms = columns
                    .iter()
                    .zip(list)
                    .map(|(name, value)| format!("{name} = {value}"));
                terms.collect::<Vec<_>>().join(" AND ")
            });
            format!("({})", lists.collect::<Vec<_>>().join(" OR "))
        }
    }
}
