//! The prepared statements that find and write the rows of entries.
//!
//! Each column's values travel as one array, so a statement's text is the same for any number of rows.
//! Only a single row has another text, whose plan needs no join and starts much faster.
//! Functions are qualified, since a source's search path may have a user's function that fits better.

use pyql_db_server::connection::Result;
use pyql_db_server::pages::batches;
use pyql_engine::StorageError;
use pyql_types::name::joined;
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, text};

use super::errors::RowFields;
use super::session::Session;
use super::values::{Parameter, receive};
use super::{ownership, stored};

/// A table as the server stores it. Its alias in statements is `t`.
pub(crate) struct ServerTable {
    pub(crate) name: String,
    pub(crate) columns: Vec<ServerColumn>,
    /// Whether a write fails unless the table is still pyql's.
    pub(crate) is_fenced: bool,
}

pub(crate) struct ServerColumn {
    /// The quoted name.
    pub(crate) name: String,
    /// The type in the data cluster.
    pub(crate) ty: Type,
    /// The server's type, if values are converted to it from their text.
    pub(crate) converted: Option<ServerType>,
    pub(crate) is_generated: bool,
}

#[derive(Clone)]
pub(crate) struct ServerType {
    pub(crate) name: String,
    /// The casts that a text needs before the cast to this type, each followed by `::`.
    pub(crate) detour: String,
    /// The operator that compares two values, as SQL writes it.
    pub(crate) equality: String,
}

impl ServerColumn {
    /// The values at a position of some rows, as an array.
    fn list(&self, rows: &[Row], position: usize) -> Parameter {
        if self.converted.is_none() {
            return Parameter::column(rows, position, &self.ty);
        }
        let texts = rows
            .iter()
            .map(|row| vec![stored::printed(&row[position], &self.ty)]);
        Parameter::column(&texts.into_iter().collect::<Vec<_>>(), 0, &Type::Text)
    }

    /// The value from the array with this number.
    fn listed(&self, number: usize) -> String {
        match &self.converted {
            Some(ty) => format!("k.k{number}::{}{}", ty.detour, ty.name),
            None => stored::listed(number, &self.ty),
        }
    }

    fn equals_listed(&self, number: usize) -> String {
        match &self.converted {
            // A domain over an enum has no equality.
            Some(ty) => format!(
                "t.{}::{} {} {}",
                self.name,
                ty.name,
                ty.equality,
                self.listed(number)
            ),
            None => stored::equals_listed(&self.name, number, &self.ty),
        }
    }

    /// Unlike IS NULL, the condition is false for a composite value whose fields are all NULL.
    fn is_null(&self) -> String {
        format!("t.{} IS NOT DISTINCT FROM NULL", self.name)
    }

    fn selected(&self) -> String {
        match self.converted {
            // A cast to text would print some types differently.
            Some(_) => format!(
                "CASE WHEN NOT {} THEN pg_catalog.concat(t.{}) END",
                self.is_null(),
                self.name
            ),
            None => format!("t.{}", self.name),
        }
    }

    fn receive(&self, row: &crate::protocol::Row, position: usize) -> Result<Value> {
        let ty = self.ty.keeping_blanks();
        if self.converted.is_none() {
            return receive(row, position, ty);
        }
        let Some(printed) = row.field::<Option<&str>>(position)? else {
            return Ok(Value::Null);
        };
        text::input(printed, ty, Io::stored()).map_err(|error| {
            StorageError::tampered(format!(
                "column {} does not have the type {ty}: {error}",
                self.name
            ))
        })
    }
}

impl ServerTable {
    /// The query for at most `$1` rows for each list of values at `positions`, with NULL at `nulls`.
    pub(crate) fn search(
        &self,
        positions: &[usize],
        nulls: &[usize],
        lists: &[Row],
        limit: u64,
    ) -> (String, Vec<Parameter>) {
        let mut conditions = self.same(positions);
        conditions.extend(
            nulls
                .iter()
                .map(|position| self.columns[*position].is_null()),
        );
        let select = |beside: &str| {
            format!(
                "SELECT {} FROM ONLY {} AS t{beside} WHERE {} LIMIT $1::int8",
                joined(self.columns.iter().map(ServerColumn::selected)),
                self.name,
                conditions.join(" AND ")
            )
        };
        let keys = self.unnested(positions, 2, lists);
        let sql = match lists {
            _ if positions.is_empty() => select(""),
            [_] => select(&format!(", {keys}")),
            _ => format!(
                "SELECT r.* FROM {keys} CROSS JOIN LATERAL ({}) AS r",
                select("")
            ),
        };
        let mut parameters = vec![Parameter::integer(limit)];
        parameters.extend(self.keys(positions, lists));
        (sql, parameters)
    }

    /// Turns a [search](Self::search) into a statement that fails unless it returns exactly these rows.
    pub(crate) fn asserting(
        &self,
        (search, mut parameters): (String, Vec<Parameter>),
        rows: &[Row],
    ) -> (String, Vec<Parameter>) {
        if rows.is_empty() {
            return (assertion(&format!("NOT EXISTS ({search})")), parameters);
        }

        // Rows are compared as texts, since some types have no equality, and 1.0 is not 1.00.
        let order = if rows.len() > 1 { " ORDER BY 1" } else { "" };
        let texts = |fields: &str, from: &str| {
            format!("ARRAY(SELECT ROW({fields})::text COLLATE \"C\" FROM {from}{order})")
        };
        let all: Vec<usize> = (0..self.columns.len()).collect();
        let fields = self.columns.iter().zip(1..);
        let expected = texts(
            &joined(fields.map(|(column, number)| column.listed(number))),
            &self.unnested(&all, parameters.len() + 1, rows),
        );
        let found = texts("f.*", &format!("({search}) AS f"));
        parameters.extend(self.values(&all, rows));
        (assertion(&format!("{found} = {expected}")), parameters)
    }

    /// Decodes the result of [`ServerTable::search`].
    pub(crate) fn receive(&self, rows: &[crate::protocol::Row]) -> Result<Vec<Row>> {
        let decoded = |row: &crate::protocol::Row| -> Result<Row> {
            let columns = self.columns.iter().enumerate();
            columns
                .map(|(position, column)| column.receive(row, position))
                .collect()
        };
        rows.iter().map(decoded).collect()
    }

    /// Queues the insertion of rows. This and the next methods return the number of statements.
    pub(crate) fn insert(&self, session: &mut Session, rows: &[Row]) -> usize {
        queue(session, rows, |rows| {
            let name = &self.name;
            let set: Vec<_> = (0..self.columns.len())
                .filter(|position| !self.columns[*position].is_generated)
                .collect();
            let filter = format!(" WHERE {}", self.proof());
            if set.is_empty() {
                let sql = format!(
                    "INSERT INTO {name} SELECT FROM pg_catalog.generate_series(1, $1::int8){filter}"
                );
                return (sql, vec![Parameter::integer(rows.len() as u64)]);
            }
            let sql = format!(
                "INSERT INTO {name} ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {}{filter}",
                joined(
                    set.iter()
                        .map(|position| self.columns[*position].name.clone())
                ),
                joined(
                    set.iter()
                        .zip(1..)
                        .map(|(position, number)| self.columns[*position].listed(number))
                ),
                self.unnested(&set, 1, rows)
            );
            (sql, self.values(&set, rows))
        })
    }

    /// Queues an update of the columns at `set`, in the rows that have the same values at `key`.
    pub(crate) fn update(
        &self,
        session: &mut Session,
        key: &[usize],
        set: &[usize],
        rows: &[Row],
    ) -> usize {
        queue(session, rows, |rows| {
            let assignments = set.iter().zip(key.len() + 1..).map(|(position, number)| {
                let column = &self.columns[*position];
                format!("{} = {}", column.name, column.listed(number))
            });
            let sent = [key, set].concat();
            let sql = format!(
                "UPDATE ONLY {} AS t SET {} FROM {}{}",
                self.name,
                joined(assignments),
                self.unnested(&sent, 1, rows),
                self.joined_by(key, rows)
            );
            (sql, self.values(&sent, rows))
        })
    }

    /// Queues an update that sets a column to itself, in the rows that have the same values at `key`.
    pub(crate) fn touch(
        &self,
        session: &mut Session,
        key: &[usize],
        position: usize,
        rows: &[Row],
    ) -> usize {
        let column = &self.columns[position].name;
        queue(session, rows, |rows| {
            let sql = format!(
                "UPDATE ONLY {} AS t SET {column} = t.{column} FROM {}{}",
                self.name,
                self.unnested(key, 1, rows),
                self.joined_by(key, rows)
            );
            (sql, self.values(key, rows))
        })
    }

    /// Queues the deletion of the rows that have one of these lists of values at `key`.
    pub(crate) fn delete(&self, session: &mut Session, key: &[usize], lists: &[Row]) -> usize {
        queue(session, lists, |lists| {
            let using = self.unnested(key, 1, lists);
            let filter = self.joined_by(key, lists);
            let sql = format!("DELETE FROM ONLY {} AS t USING {using}{filter}", self.name);
            (sql, self.keys(key, lists))
        })
    }

    /// The relation `k` with the values for these columns, from the parameter `first` on.
    fn unnested(&self, positions: &[usize], first: usize, rows: &[Row]) -> String {
        let lists = positions.iter().zip(first..).map(|(position, number)| {
            let column = &self.columns[*position];
            match column.converted {
                Some(_) => format!("${number}::text[]"),
                None => format!("${number}::{}", stored::array_type(&column.ty)),
            }
        });
        let names = (1..=positions.len()).map(|number| format!("k{number}"));
        if rows.len() == 1 {
            let values = joined(lists.map(|list| format!("({list})[1]")));
            return format!("(SELECT {values}) AS k ({})", joined(names));
        }
        let calls = joined(lists.map(|list| format!("pg_catalog.unnest({list})")));
        format!("ROWS FROM ({calls}) AS k ({})", joined(names))
    }

    /// The conditions that these columns equal the first columns of `k`.
    fn same(&self, positions: &[usize]) -> Vec<String> {
        let numbered = positions.iter().zip(1..);
        numbered
            .map(|(position, number)| self.columns[*position].equals_listed(number))
            .collect()
    }

    /// What follows `k` to join it with `t` by a key. For a plain join, the statistics of a table
    /// that was small would leave a plan that reads all rows.
    fn joined_by(&self, key: &[usize], rows: &[Row]) -> String {
        let same = self.same(key).join(" AND ");
        let proof = self.proof();
        if rows.len() == 1 {
            return format!(" WHERE {same} AND {proof}");
        }
        format!(
            ", LATERAL (SELECT t.tableoid, t.ctid FROM ONLY {} AS t WHERE {same} OFFSET 0) AS f (part, address) \
             WHERE t.ctid = f.address AND t.tableoid = f.part AND {proof}",
            self.name
        )
    }

    /// The condition that each write has.
    fn proof(&self) -> String {
        if self.is_fenced {
            ownership::proving(&self.name)
        } else {
            "true".to_owned()
        }
    }

    /// The parameters for some columns of whole rows.
    fn values(&self, positions: &[usize], rows: &[Row]) -> Vec<Parameter> {
        positions
            .iter()
            .map(|position| self.columns[*position].list(rows, *position))
            .collect()
    }

    /// The parameters for lists that have only these columns.
    fn keys(&self, positions: &[usize], lists: &[Row]) -> Vec<Parameter> {
        let numbered = positions.iter().enumerate();
        numbered
            .map(|(number, position)| self.columns[*position].list(lists, number))
            .collect()
    }
}

/// A query that fails unless a condition is true. SQL cannot raise an error, but a cast can, and its
/// message explains itself in the server's log.
pub(crate) fn assertion(condition: &str) -> String {
    format!(
        "SELECT (CASE WHEN {condition} THEN '0' \
         ELSE 'pyql has expected other rows, and repeats this transaction' END)::int8"
    )
}

/// Queues a statement for each batch of rows, and returns their number.
fn queue(
    session: &mut Session,
    rows: &[Row],
    statement: impl Fn(&[Row]) -> (String, Vec<Parameter>),
) -> usize {
    let parts = batches(rows);
    for rows in &parts {
        let (sql, parameters) = statement(rows);
        session.queue(&sql, parameters);
    }
    parts.len()
}
