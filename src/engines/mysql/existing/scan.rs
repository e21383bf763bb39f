//! Queries the server for rows that determine a column's type or cannot be imported.

use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_db_server::connection::Result;
use pyql_introspection::Refusal;
use pyql_types::name::joined;

use super::listed::{ColumnFindings, Findings, ListedColumn, ListedTable};
use super::printed::labels;
use super::types::{is_wide_type, wide_condition};
use crate::column_types::Literal;
use crate::names::backquoted;
use crate::session::Session;

/// A condition for rows that cannot be imported, and the refusal to report if one matches.
struct Flaw {
    condition: String,
    refusal: Refusal,
}

impl Flaw {
    fn new(condition: String, object: String, reason: &str, advice: String) -> Flaw {
        Flaw {
            condition,
            refusal: Refusal {
                object,
                reason: reason.to_owned(),
                advice,
            },
        }
    }

    fn found_in(mut self, rows: u64) -> Option<Refusal> {
        self.refusal.reason += &format!(" ({rows} {})", if rows == 1 { "row" } else { "rows" });
        (rows > 0).then_some(self.refusal)
    }
}

/// Counts the rows that meet each condition, in one pass.
async fn count(session: &mut Session, from: &str, conditions: Vec<String>) -> Result<Vec<u64>> {
    if conditions.is_empty() {
        return Ok(Vec::new());
    }
    let counts = joined(
        conditions
            .iter()
            .map(|condition| format!("count(if({condition}, 1, NULL))")),
    );
    let rows = session
        .fetch(&format!("SELECT {counts} FROM {from}"))
        .await?;
    rows.iter()
        .flat_map(|row| (0..conditions.len()).map(|position| row.parsed(position)))
        .collect()
}

/// Scans the values of each column, except of those that the data cluster has already.
pub(super) async fn values(
    session: &mut Session,
    table: &ListedTable,
    known: Option<&Arc<Table>>,
    findings: &mut Findings,
) -> Result<()> {
    let mut asked = Vec::new();
    let mut conditions = Vec::new();
    for field in &table.fields {
        let column = known
            .and_then(|table| table.column_named(&field.name))
            .map(|(_, column)| column);
        let own = [
            wide_condition(field),
            field.is_date().then(|| {
                format!(
                    "({}) IS NOT TRUE AND {} IS NOT NULL",
                    is_valid(field),
                    backquoted(&field.name)
                )
            }),
            flaw(table, field).map(|flaw| flaw.condition),
        ];
        let own = if column.is_none() {
            own
        } else {
            Default::default()
        };
        asked.push((field, column, own.each_ref().map(Option::is_some)));
        conditions.extend(own.into_iter().flatten());
    }
    let mut counts = count(session, &backquoted(&table.name), conditions)
        .await?
        .into_iter();
    for (field, known, asked) in asked {
        let [wide, zero, flawed] =
            asked.map(|is_asked| is_asked.then(|| counts.next()).flatten().unwrap_or(0));
        findings
            .refusals
            .extend(flaw(table, field).and_then(|flaw| flaw.found_in(flawed)));
        let finding = ColumnFindings {
            is_wide: wide > 0 || known.is_some_and(|column| is_wide_type(field, &column.ty)),
            has_zero_date: zero > 0
                || field.is_date()
                    && !field.is_nullable
                    && known.is_some_and(|column| !column.not_null),
            default: default(session, table, field).await?,
        };
        findings
            .columns
            .insert((table.name.clone(), field.name.clone()), finding);
    }
    Ok(())
}

/// Asks for a default. Without a row, the server may answer NULL.
async fn default(
    session: &mut Session,
    table: &ListedTable,
    field: &ListedColumn,
) -> Result<Option<Vec<u8>>> {
    if !field.has_doubtful_default() {
        return Ok(None);
    }
    let column = backquoted(&field.name);
    let table = backquoted(&table.name);
    let mut rows = session
        .fetch(&format!("SELECT DEFAULT({column}) FROM {table} LIMIT 1"))
        .await?;
    if rows.is_empty() {
        rows = session
            .fetch(&format!(
                "SELECT DEFAULT(t.{column}) FROM (SELECT 1) AS one LEFT JOIN {table} AS t ON false"
            ))
            .await?;
    }
    Ok(rows
        .first()
        .and_then(|row| row.bytes(0))
        .map(<[u8]>::to_vec))
}

/// The condition that a date is in the calendar.
fn is_valid(field: &ListedColumn) -> String {
    let text = format!("CAST({} AS CHAR)", backquoted(&field.name));
    format!(
        "left({text}, 4) > '0000' AND substr({text}, 9, 2) BETWEEN 1 AND day(last_day(concat(left({text}, 8), '01')))"
    )
}

/// The values of a column that a data cluster cannot have.
fn flaw(table: &ListedTable, field: &ListedColumn) -> Option<Flaw> {
    let name = backquoted(&field.name);
    let object = table.object("column", &field.name);
    if field.is_date() && table.is_in_primary_key(field) {
        let condition = format!(
            "CAST({name} AS CHAR) NOT LIKE '0000-00-00%' AND ({}) IS NOT TRUE",
            is_valid(field)
        );
        return Some(Flaw::new(
            condition,
            object,
            "its key has dates that are not in the calendar",
            "Correct them.".to_owned(),
        ));
    }
    let chosen = match field.base.as_str() {
        "enum" => "elt",
        "set" => "make_set",
        _ => return None,
    };
    // The catalog does not show characters of four bytes.
    let labels = joined(
        labels(&field.declared)
            .iter()
            .map(|label| Literal::Bytes(label.as_bytes().into()).to_string()),
    );
    Some(Flaw::new(
        format!(
            "{name} + 0 > 0 AND NOT (CAST(CONVERT({name} USING utf8mb4) AS BINARY) <=> {chosen}({name} + 0, {labels}))"
        ),
        object,
        "it has values that are not among the labels that the server shows",
        table.altering(
            "Correct them, or make it a text.",
            &field.modified(&format!("VARCHAR({})", field.size)),
        ),
    ))
}
