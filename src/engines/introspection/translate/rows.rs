//! A translated query, as other parts of a statement use it.

use pyql_types::name::joined;

use super::Translated;
use super::parse::Dialect;
use super::scope::{Field, Output, Relation, free_name};
use super::term::{Kind, Rule, Term, listed};

/// A query of PostgreSQL with its result columns.
pub(super) struct Rows {
    pub(super) sql: String,
    pub(super) outputs: Vec<Output>,
}

impl Rows {
    /// The result columns as [`Rows::selected`] names them. There must be `count` of them.
    pub(super) fn columns(&self, count: usize) -> Translated<Vec<Term>> {
        if self.outputs.len() != count {
            return Err(format!(
                "a query has {} columns instead of {count}",
                self.outputs.len()
            ));
        }
        Ok((0..count).map(|position| self.column(position)).collect())
    }

    pub(super) fn column(&self, position: usize) -> Term {
        match &self.outputs[position].term {
            term if term.constant.is_some() || term.kind == Kind::Null => term.clone(),
            term => term.renamed(format!("q.c{position}")),
        }
    }

    /// A query that computes values from the [columns](Rows::columns) of this query.
    pub(super) fn selected(&self, list: &str) -> String {
        let names = joined((0..self.outputs.len()).map(|position| format!("c{position}")));
        format!("SELECT {list} FROM ({}) AS q ({names})", self.sql)
    }

    /// The query with a conversion of each of its [columns](Rows::columns).
    pub(super) fn converted(&self, columns: &[Term]) -> String {
        if columns
            .iter()
            .enumerate()
            .all(|(position, column)| column.sql == self.column(position).sql)
        {
            return self.sql.clone();
        }
        self.selected(&listed(columns))
    }

    /// Describes the rows as a table whose columns have these names, or else their own. Also returns
    /// the list of the names in the translation.
    pub(super) fn relation(&self, names: &[String], dialect: Dialect) -> (Relation, String) {
        let mut fields = Vec::new();
        let mut taken = Vec::<String>::new();
        for (position, output) in self.outputs.iter().enumerate() {
            let name = names.get(position).unwrap_or(&output.name);
            let wanted = if name.is_empty() {
                format!("c{position}")
            } else {
                name.clone()
            };
            let sql = free_name(&wanted, |candidate| {
                taken.iter().any(|known| known == candidate)
            });
            fields.push(output.field(name, sql.clone(), dialect));
            taken.push(sql);
        }
        (
            Relation {
                fields,
                ..Relation::default()
            },
            joined(taken),
        )
    }
}

impl Output {
    /// The column of a view or subquery that has this result.
    pub(super) fn field(&self, name: &str, sql: String, dialect: Dialect) -> Field {
        let mut term = self.term.renamed(sql);
        // In SQLite every column has a collation.
        if dialect == Dialect::Sqlite && term.letters.rule == Rule::Unset {
            term.letters.rule = Rule::Exact;
        }
        Field::new(name, Ok(term))
    }
}
