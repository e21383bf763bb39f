//! Counts the calls of functions with side effects in every position of a statement, on the sandbox
//! and on PostgreSQL. The statements are all expansions of the templates in `calls.txt`.

use std::path::Path;

use super::answer::{Protocol, Session};
use crate::harness::wire::Login;

/// Shows the calls since the last time: their number, and the rows that they have written.
const COUNT: &str = "SELECT nextval('calls'), setval('calls', 0, false), count(*) FROM journal";

/// Runs all statements, and returns those whose rows, errors or calls differ.
pub(crate) async fn run(ours: (u16, Login), theirs: (u16, Login)) -> Result<Vec<String>, String> {
    let mut ours = prepare(ours).await?;
    let mut theirs = prepare(theirs).await?;
    let mut wrong = Vec::new();
    for statement in statements(&read("calls.txt")?) {
        let (found, expected) = tokio::try_join!(
            observe(&mut ours, &statement),
            observe(&mut theirs, &statement)
        )?;
        // A template with a mistake would fail on both servers, and test nothing.
        if found != expected || expected.is_err() {
            wrong.push(format!(
                "{statement}\n  ours:       {found:?}\n  PostgreSQL: {expected:?}"
            ));
        }
    }
    Ok(wrong)
}

fn read(name: &str) -> Result<String, String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("sql-tests/sql/differential")
        .join(name);
    std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
}

async fn prepare((port, login): (u16, Login)) -> Result<Session, String> {
    let mut admin = Session::open(port, &login).await?;
    admin
        .run("CREATE DATABASE calls", Protocol::Simple, &[])
        .await?;
    let database = "calls".to_owned();
    let mut session = Session::open(port, &Login { database, ..login }).await?;
    match session
        .run(&read("calls.sql")?, Protocol::Simple, &[])
        .await?
        .error
    {
        None => Ok(session),
        Some((code, message)) => Err(format!("calls.sql: {code} {message}")),
    }
}

/// Runs a statement and rolls it back. Returns its sorted rows and its calls, or its error.
async fn observe(session: &mut Session, statement: &str) -> Result<Result<String, String>, String> {
    let sql = format!("BEGIN; {statement}; {COUNT}; ROLLBACK");
    let answer = session.run(&sql, Protocol::Simple, &[]).await?;
    if let Some((code, message)) = answer.error {
        session
            .run(&format!("ROLLBACK; {COUNT}"), Protocol::Simple, &[])
            .await?;
        return Ok(Err(format!("{code} {message}")));
    }
    let mut rows: Vec<_> = answer
        .rows
        .iter()
        .map(|row| {
            row.iter()
                .map(|value| value.as_deref().unwrap_or("NULL"))
                .collect::<Vec<_>>()
                .join("|")
        })
        .collect();
    let calls = rows.pop().unwrap_or_default();
    rows.sort();
    Ok(Ok(format!("calls {calls}, rows {}", rows.join(" "))))
}

/// Expands the templates. The head of `calls.txt` describes its format.
fn statements(file: &str) -> Vec<String> {
    let lines = file
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let (definitions, templates): (Vec<_>, Vec<_>) = lines.partition(|line| line.contains(" ::= "));
    let choices: Vec<_> = definitions
        .iter()
        .filter_map(|definition| definition.split_once(" ::= "))
        .collect();
    templates
        .into_iter()
        .flat_map(|template| expand(template, &choices))
        .collect()
}

fn expand(template: &str, choices: &[(&str, &str)]) -> Vec<String> {
    let Some((name, _)) = choices.iter().find(|(name, _)| template.contains(name)) else {
        return vec![template.to_owned()];
    };
    let texts = choices.iter().filter(|choice| choice.0 == *name);
    texts
        .flat_map(|(_, text)| expand(&template.replace(name, text), choices))
        .collect()
}
