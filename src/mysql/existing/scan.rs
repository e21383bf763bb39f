//! Queries the server for rows that determine a column's type or cannot be imported.

use pyql_db_server::connection::Result;
use pyql_existing::{Refusal, advice_with_statement};
use pyql_planner::constraints::entry_size::{ENTRY_BYTES_MAX, HEADER_BYTES, WORD};
use pyql_types::name::joined;

use super::keys::obstacle;
use super::listed::{
    ColumnFindings, Findings, ListedColumn, ListedForeignKey, ListedKey, ListedTable, PRIMARY,
};
use super::printed::labels;
use super::types::wide_condition;
use crate::names::{OWN, backquoted};
use crate::native::Literal;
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
            .map(|it| format!("count(if({it}, 1, NULL))")),
    );
    let rows = session
        .fetch(&format!("SELECT {counts} FROM {from}"))
        .await?;
    rows.iter()
        .flat_map(|row| (0..conditions.len()).map(|position| row.parsed(position)))
        .collect()
}

/// Scans the values of each column.
pub(super) async fn values(
    session: &mut Session,
    table: &ListedTable,
    findings: &mut Findings,
) -> Result<()> {
    let mut asked = Vec::new();
    let mut conditions = Vec::new();
    for field in &table.fields {
        let wide = wide_condition(field);
        let zero = field.is_date().then(|| is_zero(field));
        let flaw = flaw(table, field);
        let own = [wide, zero, flaw.as_ref().map(|it| it.condition.clone())];
        asked.push((field, own.each_ref().map(Option::is_some), flaw));
        conditions.extend(own.into_iter().flatten());
    }
    let mut counts = count(session, &backquoted(&table.name), conditions)
        .await?
        .into_iter();
    for (field, asked, flaw) in asked {
        let [wide, zero, flawed] =
            asked.map(|is_asked| is_asked.then(|| counts.next()).flatten().unwrap_or(0));
        findings
            .refusals
            .extend(flaw.and_then(|it| it.found_in(flawed)));
        let finding = ColumnFindings {
            is_wide: wide > 0,
            has_zero_date: zero > 0,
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

fn is_zero(field: &ListedColumn) -> String {
    format!(
        "CAST({} AS CHAR) LIKE '0000-00-00%'",
        backquoted(&field.name)
    )
}

/// The bytes of a text in UTF-8.
fn utf8(column: &str) -> String {
    format!("CAST(CONVERT({column} USING utf8mb4) AS BINARY)")
}

/// The values of a column that a data cluster cannot have.
fn flaw(table: &ListedTable, field: &ListedColumn) -> Option<Flaw> {
    let name = backquoted(&field.name);
    let object = table.object("column", &field.name);
    let update = |value: &str, condition: &str| {
        format!(
            "UPDATE {} SET {name} = {value}{} WHERE {condition}",
            backquoted(&table.name),
            unchanged_times(table, "", std::slice::from_ref(&field.name))
        )
    };
    let (condition, reason, advice);
    if field.is_date() {
        let text = format!("CAST({name} AS CHAR)");
        let is_valid = format!(
            "left({text}, 4) > '0000' AND substr({text}, 9, 2) BETWEEN 1 AND day(last_day(concat(left({text}, 8), '01')))"
        );
        condition = if table.is_in_primary_key(field) {
            format!("({is_valid}) IS NOT TRUE")
        } else {
            format!("NOT ({}) AND ({is_valid}) IS NOT TRUE", is_zero(field))
        };
        let value = if field.is_nullable {
            "NULL"
        } else {
            "'1970-01-02'"
        };
        reason = "it has dates that are not in the calendar";
        advice = advice_with_statement(
            "Correct or replace them.",
            &format!("SET sql_mode = ''; {}", update(value, &condition)),
        );
    } else if field.base == "enum" || field.base == "set" {
        // The catalog does not show characters of four bytes.
        let labels = joined(
            labels(&field.declared)
                .iter()
                .map(|it| Literal::Bytes(it.as_bytes().into()).to_string()),
        );
        let chosen = if field.base == "set" {
            "make_set"
        } else {
            "elt"
        };
        condition = format!("NOT ({} <=> {chosen}({name} + 0, {labels}))", utf8(&name));
        reason = "it has values that are not among the labels that the server shows";
        advice = table.altering(
            "Correct them, or make it a text.",
            &field.modified(&format!("VARCHAR({})", field.size)),
        );
    } else if !field.collation.is_empty() && field.generated.is_none() {
        condition = format!("instr({}, x'00') > 0", utf8(&name));
        let value = format!("replace(CONVERT({name} USING utf8mb4), char(0 USING utf8mb4), '')");
        reason = "it has the character NUL, which no text in PostgreSQL can have";
        advice = advice_with_statement(
            "Make it a BLOB, or remove the character.",
            &update(&value, &condition),
        );
    } else {
        return None;
    }
    Some(Flaw::new(condition, object, reason, advice))
}

/// Further assignments for an UPDATE of the `assigned` columns, which keep ON UPDATE from
/// overwriting the others. `alias` is empty or ends with a dot.
fn unchanged_times(table: &ListedTable, alias: &str, assigned: &[String]) -> String {
    let mut sql = String::new();
    for field in &table.fields {
        if field.has_on_update() && !assigned.contains(&field.name) {
            sql += &format!(", {alias}{0} = {alias}{0}", backquoted(&field.name));
        }
    }
    sql
}

/// Looks for rows that violate a constraint, or will once texts are compared by code points.
/// What is `refused` already is left out.
pub(super) async fn rules(
    session: &mut Session,
    table: &ListedTable,
    refused: &[Refusal],
) -> Result<Vec<Refusal>> {
    let (from, mut flaws) = expressions(table, session.collation());
    let carried = table
        .keys
        .iter()
        .filter(|(_, key)| obstacle(table, key).is_none());
    flaws.extend(carried.filter_map(|(name, key)| large_entries(table, name, key)));
    let mut passes = vec![(from, flaws)];
    for (name, reference) in &table.references {
        passes.extend(parents(table, name, reference));
    }
    let mut refusals = Vec::new();
    for (from, mut flaws) in passes {
        flaws.retain(|flaw| refused.iter().all(|it| it.object != flaw.refusal.object));
        let conditions = flaws.iter().map(|it| it.condition.clone()).collect();
        let counts = count(session, &from, conditions).await?;
        refusals.extend(
            flaws
                .into_iter()
                .zip(counts)
                .filter_map(|(flaw, rows)| flaw.found_in(rows)),
        );
    }
    Ok(refusals)
}

/// The entries of an index that are too large for a data cluster, if its columns allow any.
fn large_entries(table: &ListedTable, name: &str, key: &ListedKey) -> Option<Flaw> {
    let mut sum = HEADER_BYTES.to_string();
    let mut bytes_max = HEADER_BYTES as u64;
    for part in &key.parts {
        let field = table.field(&part.column)?;
        let column = backquoted(&part.column);
        // Other indexes will cover the whole column.
        let (value, length) = match part.prefix.filter(|_| key.is_unique && name != PRIMARY) {
            Some(length) => (format!("left({column}, {length})"), u64::from(length)),
            None => (column.clone(), field.size),
        };
        let bytes = if field.is_bytes() || !field.collation.is_empty() {
            format!("octet_length({value})")
        } else if field.base == "decimal" {
            format!("length({value}) DIV 2")
        } else {
            WORD.to_string()
        };
        sum += &format!(" + if({column} IS NULL, 0, {bytes} + {WORD})");
        bytes_max += 4 * length + 2 * WORD as u64;
    }
    let change = format!("DROP INDEX {}", backquoted(name));
    (bytes_max > ENTRY_BYTES_MAX as u64).then(|| {
        Flaw::new(
            format!("{sum} > {ENTRY_BYTES_MAX}"),
            table.object("index", name),
            &format!("it has entries of more than {ENTRY_BYTES_MAX} bytes"),
            table.altering("Shorten the values, or drop it.", &change),
        )
    })
}

/// The table with exact texts, and the flaws of its checks and generated columns.
fn expressions(table: &ListedTable, collation: &str) -> (String, Vec<Flaw>) {
    let mut flaws = Vec::new();
    for check in table.checks.iter().filter(|it| it.is_enforced) {
        let advice = table.altering("Correct the rows, or drop it.", &table.without_check(check));
        let reason = "it is violated when texts are compared by code points";
        flaws.push(Flaw::new(
            format!("NOT ({})", check.condition),
            table.object("constraint", &check.name),
            reason,
            advice,
        ));
    }
    let mut columns = Vec::new();
    for field in &table.fields {
        let name = backquoted(&field.name);
        columns.push(if field.collation.is_empty() {
            name.clone()
        } else {
            format!("CONVERT({name} USING utf8mb4) COLLATE {collation} AS {name}")
        });
        let Some(sql) = &field.generated else {
            continue;
        };
        let (advice, change) = field.without_generation();
        let condition = match field.base.as_str() {
            _ if !field.collation.is_empty() => format!("NOT ({} <=> {})", utf8(&name), utf8(sql)),
            base if base == "decimal" || base.ends_with("int") => {
                format!("NOT ({name} <=> round({sql}, {}))", field.scale)
            }
            _ => continue,
        };
        let reason = "a data cluster would compute other values";
        flaws.push(Flaw::new(
            condition,
            table.object("column", &field.name),
            reason,
            table.altering(advice, &change),
        ));
    }
    (
        format!(
            "(SELECT {} FROM {}) AS exact",
            joined(columns),
            backquoted(&table.name)
        ),
        flaws,
    )
}

/// The table joined with the parent of a foreign key, and the flaws of that key.
fn parents(
    table: &ListedTable,
    name: &str,
    reference: &ListedForeignKey,
) -> Option<(String, Vec<Flaw>)> {
    // The data cluster has the current rows of a table that was imported earlier.
    let parent = reference
        .parent
        .as_ref()
        .filter(|it| !it.starts_with(OWN))?;
    let each = |separator: &str, part: &dyn Fn(String, String) -> String| {
        let pairs = reference.columns.iter().zip(&reference.parent_columns);
        let parts = pairs.map(|(own, other)| {
            part(
                format!("c.{}", backquoted(own)),
                format!("p.{}", backquoted(other)),
            )
        });
        parts.collect::<Vec<_>>().join(separator)
    };
    let equal = |own, other| format!("{own} = {other}");
    let from = format!(
        "{} AS c LEFT JOIN {} AS p ON {}",
        backquoted(&table.name),
        backquoted(parent),
        each(" AND ", &equal)
    );
    let object = table.object("constraint", name);
    let mut flaws = vec![Flaw::new(
        each(" AND ", &|own, other| {
            format!("{own} IS NOT NULL AND {other} IS NULL")
        }),
        object.clone(),
        "rows have no parent",
        table.altering(
            "Add the parents, delete the rows, or drop it.",
            &format!("DROP FOREIGN KEY {}", backquoted(name)),
        ),
    )];
    let pairs = reference.columns.iter().zip(&reference.parent_columns);
    let loose =
        pairs.filter(|(own, _)| table.field(own).is_some_and(ListedColumn::compares_loosely));
    let differences: Vec<String> = loose
        .map(|(own, other)| format!("hex(c.{}) <> hex(p.{})", backquoted(own), backquoted(other)))
        .collect();
    if !differences.is_empty() {
        let condition = differences.join(" OR ");
        let assignments = each(", ", &equal) + &unchanged_times(table, "c.", &reference.columns);
        let update = format!("UPDATE {from} SET {assignments} WHERE {condition}");
        let reason = "rows differ from their parent in case, accents or trailing blanks";
        flaws.push(Flaw::new(
            condition,
            object,
            reason,
            advice_with_statement("Spell them as the parent does.", &update),
        ));
    }
    Some((from, flaws))
}
