//! Tells what a statement in the binary log does to the followed tables.

use pyql_introspection::tokens::{is_letter, split};
use pyql_introspection::translate::Dialect;

use super::elsewhere::Names;

#[derive(Debug, PartialEq)]
pub(super) enum Statement<'a> {
    Begin,
    Commit,
    /// It takes back rows that are in the log, but not those of tables without transactions.
    Rollback,
    XaStart,
    /// The steps of an XA transaction, with its id.
    XaEnd(&'a str),
    XaCommit(&'a str),
    XaRollback(&'a str),
    /// It writes rows that the log does not have, perhaps in [other databases](super::elsewhere).
    Write,
    /// It may replace the rows of the tables with these names, in lower case.
    Rewrite(Vec<String>),
    /// It changes no rows, but perhaps definitions.
    Definition,
    Harmless,
}

impl Statement<'_> {
    /// Keeps only whether the statement begins or ends a transaction.
    pub(super) fn without_effect(self) -> Self {
        match self {
            Statement::Begin | Statement::XaStart => Statement::Begin,
            Statement::Commit | Statement::XaCommit(_) | Statement::XaRollback(_) => {
                Statement::Commit
            }
            Statement::Rollback => Statement::Rollback,
            _ => Statement::Harmless,
        }
    }
}

/// The words and quoted names of a statement in lower case, without comments and texts.
fn words(sql: &str) -> Vec<String> {
    let is_word = |token: &&str| token.starts_with(is_letter) || token.starts_with(['`', '"']);
    let words = tokens(sql).into_iter().filter(is_word);
    words
        .map(|word| word.trim_matches(['`', '"']).to_lowercase())
        .collect()
}

/// The words, quoted names, texts and signs of a statement, without its comments.
pub(super) fn tokens(sql: &str) -> Vec<&str> {
    split(sql, Dialect::Mysql)
}

/// Classifies a statement that was run in the database `current`, for the tables of `database`.
pub(super) fn classify<'a>(sql: &'a str, current: &str, database: &str) -> Statement<'a> {
    let owned = words(sql);
    let mut words = &owned.iter().map(String::as_str).collect::<Vec<_>>()[..];
    if let ["set", "statement", ..] = words {
        words = &words[words
            .iter()
            .position(|word| *word == "for")
            .map_or(0, |position| position + 1)..];
    }
    let id = || sql.splitn(3, ' ').nth(2).unwrap_or_default().trim();
    let is_ours =
        current.eq_ignore_ascii_case(database) || words.contains(&&*database.to_lowercase());
    match words {
        ["begin"] => Statement::Begin,
        ["commit"] => Statement::Commit,
        ["rollback", ..] => Statement::Rollback,
        ["xa", "start", ..] => Statement::XaStart,
        ["xa", "end", ..] => Statement::XaEnd(id()),
        ["xa", "commit", ..] => Statement::XaCommit(id()),
        ["xa", "rollback", ..] => Statement::XaRollback(id()),
        _ => match of_tables(words, database) {
            Statement::Write if Names::of(sql, current).are_of_server(database) => {
                Statement::Harmless
            }
            Statement::Write => Statement::Write,
            found if is_ours => found,
            _ => Statement::Harmless,
        },
    }
}

/// Classifies a statement that is no step of a transaction.
fn of_tables(words: &[&str], database: &str) -> Statement<'static> {
    let names =
        |names: &[&str]| Statement::Rewrite(names.iter().map(|name| (*name).to_owned()).collect());
    // The name after TABLE, which may follow that of a database or IF EXISTS.
    let first_names = |words: &[&str]| {
        let after = words.split(|word| *word == "table").skip(1);
        let after = after.map(|rest| rest.strip_prefix(&["if", "exists"]).unwrap_or(rest));
        let name = |words: &[&str]| {
            words
                .iter()
                .take(2)
                .filter(|word| **word == words[0] || words[0].eq_ignore_ascii_case(database))
                .map(|word| (*word).to_owned())
                .collect::<Vec<_>>()
        };
        Statement::Rewrite(after.flat_map(name).collect())
    };
    match words {
        [
            "savepoint" | "release" | "flush" | "analyze" | "optimize" | "grant" | "revoke" | "set",
            ..,
        ]
        | [] => Statement::Harmless,
        [_, "temporary", ..] => Statement::Harmless,
        // The server empties a MEMORY table in this way after a restart.
        ["delete", "from", rest @ ..] if rest.len() <= 2 => names(rest),
        ["truncate" | "repair" | "rename", rest @ ..] | ["drop", "table" | "tables", rest @ ..] => {
            names(rest)
        }
        ["alter", "table", ..]
        | ["alter", _, "table", ..]
        | ["alter", _, _, "table", ..]
        | ["create", "or", "replace", "table", ..] => first_names(words),
        ["create" | "drop" | "alter", ..] => Statement::Definition,
        _ => Statement::Write,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_classified_by_what_they_do_to_rows() {
        let rewrite = |names: &[&str]| {
            Statement::Rewrite(names.iter().map(|name| (*name).to_owned()).collect())
        };
        let cases = [
            ("/* app */ UPDATE t SET a = 1", "shop", Statement::Write),
            ("UPDATE shop.t SET a = 1", "other", Statement::Write),
            ("UPDATE t SET a = 1", "other", Statement::Write),
            ("UPDATE t SET a = 'shop'", "mysql", Statement::Harmless),
            (
                "SET STATEMENT max_statement_time=1 FOR DELETE FROM t WHERE a",
                "shop",
                Statement::Write,
            ),
            (
                "/*!40000 ALTER TABLE `Order Lines` ADD user INT */",
                "shop",
                rewrite(&["order lines"]),
            ),
            (
                "ALTER TABLE shop.t EXCHANGE PARTITION p WITH TABLE u",
                "other",
                rewrite(&["shop", "t", "u"]),
            ),
            (
                "/*M!100100 TRUNCATE Größe */ # a",
                "shop",
                rewrite(&["größe"]),
            ),
            (
                r"UPDATE t SET a = 'it\'s', b = shop.f()",
                "mysql",
                Statement::Write,
            ),
            ("TRUNCATE t", "shop", rewrite(&["t"])),
            (
                "CREATE TABLE n (a INT REFERENCES t)",
                "shop",
                Statement::Definition,
            ),
            (
                "CREATE TRIGGER _pyql_guard BEFORE INSERT ON t FOR EACH ROW DO 1",
                "shop",
                Statement::Definition,
            ),
            (
                "XA COMMIT X'61',X'',1",
                "",
                Statement::XaCommit("X'61',X'',1"),
            ),
            ("ROLLBACK TO `a`", "shop", Statement::Rollback),
        ];
        for (sql, current, expected) in cases {
            assert_eq!(classify(sql, current, "shop"), expected, "{sql}");
        }
    }
}
