//! Reads the views and triggers of a file.

use pyql_engine::StorageError;
use pyql_introspection::{Existing, ForeignTrigger, ForeignView};
use pyql_json::RESERVED_PREFIX;
use pyql_types::name::quote;
use rusqlite::Connection;

use super::clauses::written;
use super::token::{Token, tokens};

/// The name, the table and the text of each object of a type that is not pyql's.
fn objects(
    connection: &Connection,
    kind: &str,
    order: &str,
) -> Result<Vec<[String; 3]>, StorageError> {
    let sql = format!(
        "SELECT name, tbl_name, sql FROM main.sqlite_schema WHERE type = ?1 AND instr(name, ?2) <> 1 ORDER BY {order}"
    );
    let mut statement = connection.prepare(&sql)?;
    let rows = statement.query_map([kind, RESERVED_PREFIX], |row| {
        Ok([row.get(0)?, row.get(1)?, row.get(2)?])
    })?;
    Ok(rows.collect::<rusqlite::Result<_>>()?)
}

/// Adds the views, and the triggers of the tables and views that are `found`.
pub fn add(connection: &Connection, found: &mut Existing) -> Result<(), StorageError> {
    for [name, _, sql] in objects(connection, "view", "name")? {
        let all = tokens(&sql);
        let query = all
            .iter()
            .position(|token| token.is("AS"))
            .map_or_else(String::new, |at| written(&all[at + 1..]));
        match connection.prepare(&format!("SELECT * FROM {}", quote(&name))) {
            Ok(select) => {
                let columns = select.column_names().map(str::to_owned).collect();
                found.views.push(ForeignView {
                    name,
                    columns,
                    query,
                    check_option: None,
                });
            }
            Err(error) => found.note(&format!("view {name}"), "not carried", &error.to_string()),
        }
    }
    let kept = of_virtual_tables(connection)?;
    // SQLite fires the newest trigger first.
    for [name, table, sql] in objects(connection, "trigger", "rowid DESC")? {
        let mut names = found
            .tables
            .iter()
            .map(|table| &table.name)
            .chain(found.views.iter().map(|view| &view.name));
        let Some(table) = names
            .find(|name| name.eq_ignore_ascii_case(&table))
            .cloned()
        else {
            continue;
        };
        if kept.contains(&sql) {
            found.note(
                &format!("trigger {name} of table {table}"),
                "not carried",
                "it goes on to fill its virtual table in the file",
            );
            continue;
        }
        let columns = found
            .tables
            .iter()
            .filter(|candidate| candidate.name == table)
            .flat_map(|table| &table.columns);
        let trigger = parts(
            &tokens(&sql),
            &columns.map(|column| &*column.name).collect::<Vec<_>>(),
        )
        .unwrap_or_default();
        found.triggers.push(ForeignTrigger {
            name,
            table,
            ..trigger
        });
    }
    Ok(())
}

/// Splits a CREATE TRIGGER, whose table has these columns.
fn parts(all: &[Token], columns: &[&str]) -> Option<ForeignTrigger> {
    let find = |word: &str| all.iter().position(|token| token.is(word));
    let on = find("ON")?;
    let begin = find("BEGIN")?;
    let spelled = |token: &Token| match token {
        Token::Word(name) | Token::Name(name) => columns
            .iter()
            .find(|column| column.eq_ignore_ascii_case(name))
            .map(|column| quote(column)),
        _ => None,
    };
    let head = all.get(3..on)?;
    let listed = head
        .iter()
        .rposition(|token| token.is("UPDATE"))
        .map_or(head.len(), |at| head.len().min(at + 2));
    let mut text = written(&head[..listed])
        + " "
        + &pyql_types::name::joined(head[listed..].iter().filter_map(spelled));
    if !["BEFORE", "AFTER", "INSTEAD"]
        .iter()
        .any(|word| head.first().is_some_and(|token| token.is(word)))
    {
        text.insert_str(0, "BEFORE ");
    }
    Some(ForeignTrigger {
        head: text,
        condition: find("WHEN")
            .filter(|at| *at < begin)
            .map(|at| written(&all[at + 1..begin])),
        body: written(all.get(begin + 1..all.len() - 1)?),
        ..ForeignTrigger::default()
    })
}

/// The texts of the triggers that write only to virtual tables, such as those of a full-text index.
pub fn of_virtual_tables(connection: &Connection) -> Result<Vec<String>, StorageError> {
    let mut tables = objects(connection, "table", "name")?;
    tables.retain(|[.., sql]| sql.starts_with("CREATE VIRTUAL"));
    let is_virtual = |token: &Token| match token {
        Token::Word(name) | Token::Name(name) | Token::Text(name) => tables
            .iter()
            .any(|table| table[0].eq_ignore_ascii_case(name)),
        _ => false,
    };
    let fills_them = |sql: &String| {
        let all = tokens(sql);
        let body = &all[all
            .iter()
            .position(|token| token.is("BEGIN"))
            .map_or(0, |at| at + 1)..all.len().saturating_sub(1)];
        // The table of a write is among its first words.
        let mut statements = body
            .split(|token| token.is(";"))
            .filter(|statement| !statement.is_empty());
        statements.all(|statement| {
            !statement[0].is("SELECT")
                && statement
                    .iter()
                    .take(5)
                    .take_while(|token| !token.is("(") && !token.is("SET"))
                    .any(is_virtual)
        })
    };
    Ok(objects(connection, "trigger", "name")?
        .into_iter()
        .map(|[.., sql]| sql)
        .filter(fills_them)
        .collect())
}
