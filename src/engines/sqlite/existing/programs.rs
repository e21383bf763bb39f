//! Reads the views and triggers of a file.

use pyql_engine::StorageError;
use pyql_introspection::{Existing, ForeignTrigger, ForeignView};
use pyql_json::RESERVED_PREFIX;
use pyql_types::name::quote;
use rusqlite::Connection;

use super::clauses::written;
use super::token::{Token, Tokens, tokens};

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
    // SQLite fires the newest trigger first.
    for trigger in triggers(connection)?.into_iter().rev() {
        let stays_active = trigger.stays_active();
        let Trigger {
            name, table, sql, ..
        } = trigger;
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
        if stays_active {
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
            &sql.all,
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

/// A trigger of the file's owner.
pub struct Trigger {
    /// The name, without quotes.
    pub name: String,
    /// The table or view on which the trigger fires, in any case.
    pub table: String,
    /// The virtual tables that the trigger writes to. Empty if it does anything else.
    pub filled: Vec<String>,
    sql: Tokens,
}

impl Trigger {
    /// Whether the trigger fires for pyql's writes, because it only fills virtual tables such as a
    /// full-text index.
    pub fn stays_active(&self) -> bool {
        !self.filled.is_empty()
    }

    /// The statement that creates the trigger.
    pub fn text(&self) -> &str {
        &self.sql.text
    }

    /// Whether the trigger fires for `INSERT`, `UPDATE` or `DELETE`.
    pub fn fires_for(&self, event: &str) -> bool {
        let mut head = self.sql.all.iter().take_while(|token| !token.is("ON"));
        head.any(|token| token.is(event))
    }

    /// The statement that creates a temporary copy.
    pub fn as_temporary(&self) -> String {
        self.sql.spliced(1..1, "TEMP")
    }

    /// The tokens of the condition and the statements, without their quotes.
    pub fn body(&self) -> impl Iterator<Item = &str> {
        let all = self.sql.all.iter();
        all.skip_while(|token| !token.is("WHEN") && !token.is("BEGIN"))
            .map(Token::text)
    }

    /// The names after FROM and JOIN.
    pub fn read_tables(&self) -> impl Iterator<Item = &str> {
        let windows = self.sql.all.windows(4);
        let found = windows.filter(|tokens| tokens[0].is("FROM") || tokens[0].is("JOIN"));
        found.map(|tokens| tokens[if tokens[2].is(".") { 3 } else { 1 }].text())
    }
}

/// Reads the triggers, the oldest first.
pub fn triggers(connection: &Connection) -> Result<Vec<Trigger>, StorageError> {
    let mut tables = objects(connection, "table", "name")?;
    tables.retain(|[.., sql]| sql.starts_with("CREATE VIRTUAL"));
    let virtual_table = |token: &Token| {
        let mut names = tables.iter().map(|[name, ..]| name);
        names
            .find(|name| name.eq_ignore_ascii_case(token.text()))
            .cloned()
    };
    // The table of a write is among its first words.
    let written_table = |statement: &[Token]| {
        let head = statement.iter().take(5);
        head.take_while(|token| !["(", "SET", "SELECT"].iter().any(|word| token.is(word)))
            .find_map(virtual_table)
    };
    let read = |[name, table, sql]: [String; 3]| {
        let sql = Tokens::of(sql);
        let begin = sql.all.iter().position(|token| token.is("BEGIN"));
        let body = &sql.all[begin.map_or(0, |at| at + 1)..sql.all.len().saturating_sub(1)];
        let statements = body
            .split(|token| token.is(";"))
            .filter(|statement| !statement.is_empty());
        let filled: Option<Vec<String>> = statements.map(written_table).collect();
        Trigger {
            name,
            table,
            filled: filled.unwrap_or_default(),
            sql,
        }
    };
    Ok(objects(connection, "trigger", "rowid")?
        .into_iter()
        .map(read)
        .collect())
}
