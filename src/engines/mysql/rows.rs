//! Converts rows to and from the columns of their [`Layout`], and inserts them.

use std::fmt::Write;

use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_types::encode::{decode_row, encode_key, encode_row};
use pyql_types::id::ColumnId;
use pyql_types::name::{joined, quote};
use pyql_types::{Row, Value, ordered};
use sha2::{Digest, Sha256};

use super::column_types::{self, Literal};
use super::layout::{EXACT, HASH_BYTES, Layout, ORDER};
use super::names::backquoted;
use super::session::{QUEUE_BYTES, Record, Session};

/// Statements that insert rows into one table, each of limited size.
pub(super) struct Inserts {
    /// The text up to VALUES. Its names are in backticks: in double quotes, the driver takes a
    /// backslash for an escape when it looks for parameters.
    head: String,
    statements: Vec<String>,
    /// The parameters of rows that are too large for literals.
    large: Vec<Vec<Option<Vec<u8>>>>,
}

impl Inserts {
    pub(super) fn new(head: impl Into<String>) -> Inserts {
        Inserts {
            head: head.into(),
            statements: Vec::new(),
            large: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, row: &[Literal<'_>]) {
        if row.iter().map(Literal::size).sum::<usize>() > QUEUE_BYTES {
            return self
                .large
                .push(row.iter().map(Literal::parameter).collect());
        }
        let open = self.statements.pop_if(|sql| sql.len() < QUEUE_BYTES);
        let mut sql = open.map_or_else(|| format!("{} VALUES ", self.head), |sql| sql + ",");
        for (position, value) in row.iter().enumerate() {
            sql.push(if position == 0 { '(' } else { ',' });
            let _ = write!(sql, "{value}");
        }
        self.statements.push(sql + ")");
    }

    pub(super) async fn queue(self, session: &mut Session) -> Result<()> {
        for sql in &self.statements {
            session.queue(sql).await?;
        }
        for row in self.large {
            let sql = format!("{} VALUES ({})", self.head, vec!["?"; row.len()].join(","));
            session.execute(&sql, row).await?;
        }
        Ok(())
    }
}

impl Layout {
    pub(super) fn inserts(&self, rows: &[Row]) -> Inserts {
        let names = self.stored().flat_map(|column| {
            [
                Some(backquoted(&column.name)),
                column.is_hashed.then(|| column.indexed()),
            ]
        });
        let names = names.chain([
            Some(EXACT.to_owned()),
            self.is_ordered.then(|| ORDER.to_owned()),
        ]);
        let mut inserts = Inserts::new(format!(
            "INSERT INTO {} ({})",
            backquoted(&self.name),
            joined(names.flatten())
        ));
        let mut literals = Vec::new();
        for row in rows {
            literals.clear();
            self.add_literals(row, &mut literals);
            inserts.add(&literals);
        }
        inserts
    }

    fn add_literals<'a>(&self, row: &'a Row, out: &mut Vec<Literal<'a>>) {
        // Pairs of a column's id and its value.
        let mut exact = Vec::new();
        for ((value, stored), column) in row.iter().zip(&self.columns).zip(&self.table.columns) {
            let is_kept = stored.as_ref().map_or(value.is_null(), |stored| {
                let (nearest, is_exact) = stored.native.nearest(value, &column.ty);
                out.push(nearest);
                out.extend(stored.is_hashed.then(|| hash(value)));
                is_exact
            });
            if !is_kept {
                exact.extend([Value::Int(column.id.0.into()), value.clone()]);
            }
        }
        if exact.is_empty() {
            out.push(Literal::Null);
        } else {
            let mut encoded = Vec::new();
            encode_row(&exact, &mut encoded);
            out.push(Literal::Bytes(encoded.into()));
        }
        if self.is_ordered {
            out.push(Literal::Bytes(
                ordered::encode(self.key.iter().map(|position| &row[*position])).into(),
            ));
        }
    }

    /// The beginning of a query whose result [`Layout::read`] reads.
    pub(super) fn select(&self) -> String {
        let columns = self.stored().map(|column| quote(&column.name));
        format!(
            "SELECT {EXACT}, {} FROM {}",
            joined(columns),
            quote(&self.name)
        )
    }

    pub(super) fn read(&self, records: &[Record]) -> Result<Vec<Row>> {
        let invalid = || {
            StorageError::tampered(format!(
                "table {} has a value that is not of its type",
                quote(&self.name)
            ))
        };
        records
            .iter()
            .map(|record| self.read_row(record).ok_or_else(invalid))
            .collect()
    }

    fn read_row(&self, record: &Record) -> Option<Row> {
        let mut row = vec![Value::Null; self.columns.len()];
        if let Some(exact) = record.bytes(0) {
            for pair in decode_row(exact).ok()?.chunks(2) {
                let [Value::Int(id), value] = pair else {
                    return None;
                };
                // The column may have been dropped.
                if let Some(position) = self.table.position(ColumnId(u16::try_from(*id).ok()?)) {
                    row[position] = value.clone();
                }
            }
        }
        let positions = (0..row.len()).filter(|position| self.columns[*position].is_some());
        for (position, selected) in positions.zip(1..) {
            if let (Value::Null, Some(bytes)) = (&row[position], record.bytes(selected)) {
                row[position] = column_types::read(bytes, &self.table.columns[position].ty)?;
            }
        }
        Some(row)
    }
}

/// The content of a column of hashes. It is the same for equal values.
pub(super) fn hash(value: &Value) -> Literal<'static> {
    if value.is_null() {
        return Literal::Null;
    }
    let hash = Sha256::digest(encode_key(std::slice::from_ref(value)));
    Literal::Bytes(hash[..HASH_BYTES].to_vec().into())
}
