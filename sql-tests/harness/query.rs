//! Runs SQL on a client, and returns the results as text.

use tokio_postgres::{Client, SimpleQueryMessage};

use super::wait::eventually;

/// Runs statements that must succeed.
pub(crate) async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

/// All values of the rows that statements return, separated by blanks, or the
/// SQLSTATE of their error.
pub(crate) async fn answer(client: &Client, sql: &str) -> String {
    match client.simple_query(sql).await {
        Ok(messages) => values(messages).concat().join(" "),
        Err(error) => match error.code() {
            Some(code) => code.code().to_owned(),
            None => error.to_string(),
        },
    }
}

pub(crate) async fn rows(client: &Client, sql: &str) -> Vec<Vec<String>> {
    match client.simple_query(sql).await {
        Ok(messages) => values(messages),
        Err(error) => vec![vec![format!("{error:?}")]],
    }
}

pub(crate) fn values(messages: Vec<SimpleQueryMessage>) -> Vec<Vec<String>> {
    let rows = messages.into_iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    let texts = |row: tokio_postgres::SimpleQueryRow| {
        let values = (0..row.len()).map(|at| row.get(at).unwrap_or("NULL").to_owned());
        values.collect()
    };
    rows.map(texts).collect()
}

/// Adds the differences between answers and what they should be.
pub(crate) async fn check(client: &Client, expected: &[(&str, &str)], wrong: &mut Vec<String>) {
    for (sql, expected) in expected {
        let found = answer(client, sql).await;
        if found != *expected {
            wrong.push(format!("{sql}: {found}, not {expected}"));
        }
    }
}

/// Repeats a statement until it has this answer.
pub(crate) async fn becomes(client: &Client, sql: &str, expected: &str) {
    eventually(&format!("{sql} returns {expected}"), async || {
        let found = answer(client, sql).await;
        if found == expected {
            Ok(())
        } else {
            Err(found)
        }
    })
    .await;
}
