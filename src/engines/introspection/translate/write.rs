//! Translates the INSERT, UPDATE and DELETE of a trigger.

use pyql_expression::function::string::quote_literal;
use pyql_types::name::{joined, quote};
use sqlparser::ast::{
    Assignment, AssignmentTarget, Delete, Expr, FromTable, Insert, OnConflict, OnConflictAction,
    OnInsert, SetExpr, TableFactor, TableObject, Update, UpdateTableFromKind,
};

use super::compare::name_of;
use super::scope::{Field, Relation, Scope, last_name, missing_column};
use super::term::{Kind, Term};
use super::{Translated, differs, refuse_clauses};

fn is_default(expr: &Expr) -> bool {
    matches!(name_of(expr), [identifier] if identifier.quote_style.is_none() && identifier.value.eq_ignore_ascii_case("default"))
}

fn assigned_name(assignment: &Assignment) -> Translated<String> {
    match &assignment.target {
        AssignmentTarget::ColumnName(name) => Ok(last_name(name)),
        AssignmentTarget::Tuple(_) => differs("an assignment to several columns"),
    }
}

/// Refuses the clauses without a translation. `skips` is set for a plain ON CONFLICT DO NOTHING.
fn refuse_insert_clauses(insert: &Insert, skips: bool) -> Translated<()> {
    refuse_clauses(&[
        (insert.or.is_some(), "INSERT OR"),
        (insert.ignore, "INSERT IGNORE"),
        (
            insert.on.is_some() && !skips,
            "INSERT with ON CONFLICT or ON DUPLICATE KEY",
        ),
        (insert.partitioned.is_some(), "PARTITION"),
    ])
}

impl Scope<'_> {
    pub(super) fn insert(self, insert: &Insert) -> Translated<String> {
        let skips = matches!(
            insert.on,
            Some(OnInsert::OnConflict(OnConflict {
                conflict_target: None,
                action: OnConflictAction::DoNothing
            }))
        );
        refuse_insert_clauses(insert, skips)?;
        let TableObject::TableName(name) = &insert.table else {
            return differs("this kind of table");
        };
        let table = self.relation(name)?;
        self.job.written.borrow_mut().insert(table.name.clone());
        let fields = self.inserted_fields(insert, table)?;
        let row = |values: Vec<&Expr>| -> Translated<String> {
            refuse_clauses(&[(
                values.len() != fields.len(),
                "INSERT without a value for each column",
            )])?;
            let mut parts = Vec::new();
            for (value, field) in values.into_iter().zip(&fields) {
                parts.push(if is_default(value) {
                    "DEFAULT".to_owned()
                } else {
                    self.inserted(&self.term(value)?, field, table)?.sql
                });
            }
            Ok(format!("({})", joined(parts)))
        };
        let rows = match insert.source.as_deref().map(|query| (query, &*query.body)) {
            None => format!(
                "VALUES {}",
                row(insert
                    .assignments
                    .iter()
                    .map(|assignment| &assignment.value)
                    .collect())?
            ),
            Some((query, SetExpr::Values(values)))
                if query.with.is_none() && query.limit_clause.is_none() =>
            {
                let rows = values
                    .rows
                    .iter()
                    .map(|listed| row(listed.content.iter().collect()));
                format!("VALUES {}", joined(rows.collect::<Translated<Vec<_>>>()?))
            }
            Some((query, _)) => {
                let rows = self.query(query)?;
                let columns = rows.columns(fields.len())?;
                let values = columns
                    .iter()
                    .zip(&fields)
                    .map(|(value, field)| self.inserted(value, field, table));
                rows.converted(&values.collect::<Translated<Vec<_>>>()?)
            }
        };
        let names = joined(fields.iter().map(|field| quote(&field.name)));
        let ending = if skips { " ON CONFLICT DO NOTHING" } else { "" };
        Ok(format!(
            "INSERT INTO {} ({names}) {rows}{ending}",
            table.sql
        ))
    }

    /// The columns for which an INSERT has values.
    fn inserted_fields<'t>(
        self,
        insert: &Insert,
        table: &'t Relation,
    ) -> Translated<Vec<&'t Field>> {
        let mut fields: Vec<&Field> = Vec::new();
        let names = insert.columns.iter().map(|column| Ok(last_name(column)));
        for name in names.chain(insert.assignments.iter().map(assigned_name)) {
            let name = name?;
            fields.push(table.field(&name).ok_or_else(|| missing_column(&name))?);
        }
        if fields.is_empty() {
            fields.extend(
                table
                    .fields
                    .iter()
                    .filter(|field| self.is_mysql() || !field.is_generated),
            );
        }
        Ok(fields)
    }

    /// Converts the value for a new row. NULL, and 0 in MySQL, ask for the next number.
    fn inserted(self, value: &Term, field: &Field, table: &Relation) -> Translated<Term> {
        let value = self.assigned(value, &field.term.clone()?)?;
        if !field.is_identity {
            return Ok(value);
        }
        let mut given = value.cast(Kind::Integer).sql;
        if self.is_mysql() && !self.job.language.has_mode("NO_AUTO_VALUE_ON_ZERO") {
            given = format!("nullif({given}, 0)");
        }
        let table = quote_literal(&table.sql);
        let column = quote_literal(&field.name);
        let sql = format!("coalesce({given}, nextval(pg_get_serial_sequence({table}, {column})))");
        Ok(Term::simple(sql, Kind::Integer))
    }

    /// Translates the table of an UPDATE or a DELETE, and adds it to `sources`.
    fn target(self, table: &TableFactor, sources: &mut Vec<Relation>) -> Translated<String> {
        if let TableFactor::Table { name, .. } = table {
            self.job
                .written
                .borrow_mut()
                .insert(self.relation(name)?.name.clone());
        }
        self.named_table(table, sources)
    }

    pub(super) fn update(self, update: &Update) -> Translated<String> {
        refuse_clauses(&[
            (update.or.is_some(), "UPDATE OR"),
            (!update.table.joins.is_empty(), "UPDATE with JOIN"),
            (
                !update.order_by.is_empty() || update.limit.is_some(),
                "UPDATE with ORDER BY or LIMIT",
            ),
        ])?;
        let mut sources = Vec::new();
        let table = self.target(&update.table.relation, &mut sources)?;
        let from = match &update.from {
            Some(UpdateTableFromKind::AfterSet(items) | UpdateTableFromKind::BeforeSet(items)) => {
                self.tables(items, &mut sources)?
            }
            None => String::new(),
        };
        let filter = self
            .inner(&sources)
            .clause("WHERE", update.selection.as_ref())?;
        let target = sources[0].clone();
        let mut values: Vec<(String, String)> = Vec::new();
        for assignment in &update.assignments {
            let name = assigned_name(assignment)?;
            let field = target.field(&name).ok_or_else(|| missing_column(&name))?;
            let column = field.term.clone()?;
            let (sql, stored) = if is_default(&assignment.value) {
                (
                    "DEFAULT".to_owned(),
                    differs("reading a column that was set to DEFAULT"),
                )
            } else {
                let value =
                    self.assigned(&self.inner(&sources).term(&assignment.value)?, &column)?;
                let ty = column.column_type.as_deref().unwrap_or(column.type_name());
                // The unused branch gives the value the column's collation.
                let stored = if column.letters.is_collated {
                    format!("(CASE WHEN false THEN {column} ELSE {value}::{ty} END)")
                } else {
                    format!("{value}::{ty}")
                };
                (value.sql, Ok(column.renamed(stored)))
            };
            values.retain(|assignment| assignment.0 != field.name);
            values.push((field.name.clone(), sql));
            // In MySQL each assignment sees the results of those before it.
            if self.is_mysql() && !self.job.language.has_mode("SIMULTANEOUS_ASSIGNMENT") {
                for other in &mut sources[0].fields {
                    if other.name == field.name {
                        other.term = stored.clone();
                    } else if other.is_generated {
                        other.term = differs("reading a generated column after an assignment");
                    }
                }
            }
        }
        let values = joined(
            values
                .iter()
                .map(|(name, sql)| format!("{} = {sql}", quote(name))),
        );
        Ok(format!("UPDATE {table} SET {values}{from}{filter}"))
    }

    pub(super) fn delete(self, delete: &Delete) -> Translated<String> {
        let (FromTable::WithFromKeyword(items) | FromTable::WithoutKeyword(items)) = &delete.from;
        let is_plain = delete.tables.is_empty()
            && delete.using.is_none()
            && matches!(&items[..], [table] if table.joins.is_empty());
        refuse_clauses(&[
            (!is_plain, "DELETE with several tables"),
            (
                !delete.order_by.is_empty() || delete.limit.is_some(),
                "DELETE with ORDER BY or LIMIT",
            ),
        ])?;
        let mut sources = Vec::new();
        let table = self.target(&items[0].relation, &mut sources)?;
        let filter = self
            .inner(&sources)
            .clause("WHERE", delete.selection.as_ref())?;
        Ok(format!("DELETE FROM {table}{filter}"))
    }
}
