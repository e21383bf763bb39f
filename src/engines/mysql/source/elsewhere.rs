//! Tells whether a write that the binary log has only as a statement stays in other databases.
//!
//! A view, a trigger or a function of any database may write to the source's tables. So a statement is
//! ignored only if it stays in the server's own databases, or if the catalog shows that it names none of these.

use std::collections::BTreeSet;

use pyql_db_server::connection::Result;
use pyql_introspection::tokens::is_letter;

use super::statement::tokens;
use crate::session::Session;

/// The databases of the server itself, whose tables cannot have triggers.
const OF_SERVER: [&str; 3] = ["information_schema", "mysql", "performance_schema"];

/// Has a row if the catalog shows the user all views, triggers and functions.
const SEES_ALL: &str = "SELECT 1 FROM information_schema.user_privileges \
    WHERE replace(grantee, '''', '') = current_user() AND privilege_type IN ('SELECT', 'TRIGGER') \
    HAVING count(DISTINCT privilege_type) = 2";

/// The objects through which a write can reach the source: its tables, and all that is no plain table.
const LEADING_HERE: &str = "SELECT table_schema, table_name FROM information_schema.tables \
        WHERE table_schema = database() OR engine IS NULL OR engine NOT IN ('InnoDB', 'MyISAM', 'Aria', 'MEMORY', 'CSV'); \
    SELECT event_object_schema, event_object_table FROM information_schema.triggers; \
    SELECT routine_schema, routine_name FROM information_schema.routines; \
    SELECT unique_constraint_schema, referenced_table_name FROM information_schema.referential_constraints \
        WHERE constraint_schema <> unique_constraint_schema";

/// All that a statement may mean by its words: pairs of a database and a name, in lower case.
pub(super) struct Names(BTreeSet<(String, String)>);

impl Names {
    /// Reads a statement that was run in the database `current`, which may be empty.
    pub(super) fn of(sql: &str, current: &str) -> Names {
        let mut chains: Vec<Vec<String>> = Vec::new();
        let mut follows_name = false;
        let mut follows_dot = false;
        for token in tokens(sql) {
            // The tokenizer takes the dot before a name such as `1st` for a part of a number.
            let (has_dot, rest) = token
                .strip_prefix('.')
                .map_or((false, token), |rest| (true, rest));
            follows_dot |= has_dot && follows_name;
            let name = unquoted(rest);
            follows_name = name.is_some();
            let Some(name) = name else {
                follows_dot &= token == ".";
                continue;
            };
            match chains.last_mut() {
                Some(chain) if std::mem::take(&mut follows_dot) => chain.push(name),
                _ => chains.push(vec![name]),
            }
        }
        let pairs = chains.iter().filter_map(|chain| match &chain[..] {
            [name] => Some((current.to_lowercase(), name.clone())),
            [database, name, ..] => Some((database.clone(), name.clone())),
            [] => None,
        });
        Names(pairs.collect())
    }

    /// Whether the statement names only tables of the server itself, as the heartbeats of cloud providers do.
    pub(super) fn are_of_server(&self, source: &str) -> bool {
        let is_of_server = |database: &str| {
            OF_SERVER.contains(&database) && !database.eq_ignore_ascii_case(source)
        };
        // A column may be qualified by its table.
        let is_table = |qualifier: &str| {
            !qualifier.eq_ignore_ascii_case(source)
                && (self.0.iter())
                    .any(|(database, name)| is_of_server(database) && name == qualifier)
        };
        let mut databases = self.0.iter().map(|(database, _)| database);
        databases
            .all(|database| database.is_empty() || is_of_server(database) || is_table(database))
    }

    /// Whether the catalog proves that the statement cannot have written to the session's database.
    pub(super) async fn are_elsewhere(&self, session: &mut Session) -> Result<bool> {
        // A statement is logged in the character set of its client.
        let is_garbled = |name: &String| name.contains(char::REPLACEMENT_CHARACTER);
        if (self.0.iter()).any(|(database, name)| is_garbled(database) || is_garbled(name))
            || session.fetch(SEES_ALL).await?.is_empty()
        {
            return Ok(false);
        }
        session.queue(LEADING_HERE).await?;
        let results = session.send().await?;
        let mut objects = results.iter().flatten();
        Ok(!objects.any(|row| {
            let [database, name] = [0, 1].map(|position| row.string(position).to_lowercase());
            self.0.contains(&(database, name))
        }))
    }
}

/// The name that a token stands for, in lower case; `None` for a text or a sign.
fn unquoted(token: &str) -> Option<String> {
    for quote in ["`", "\""] {
        if let Some(inner) = token.strip_prefix(quote) {
            let inner = inner.strip_suffix(quote).unwrap_or(inner);
            return Some(inner.replace(&quote.repeat(2), quote).to_lowercase());
        }
    }
    token.starts_with(is_letter).then(|| token.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_to_the_tables_of_the_server_need_no_proof() {
        let heartbeat = "INSERT INTO mysql.rds_heartbeat2(id, value) values (1,1700000000000) \
            ON DUPLICATE KEY UPDATE value = 1700000000000";
        let cases = [
            (heartbeat, "", "shop", true),
            (heartbeat, "mysql", "shop", true),
            (heartbeat, "", "value", true),
            (heartbeat, "", "mysql", false),
            (heartbeat, "other", "shop", false),
            (
                "DELETE FROM `mysql` . `rds_sysinfo` WHERE rds_sysinfo.name = 'shop.t'",
                "",
                "shop",
                true,
            ),
            ("UPDATE t SET a = 'shop'", "mysql", "shop", true),
            (
                r"UPDATE t SET a = 'it\'s', b = shop.f()",
                "mysql",
                "shop",
                false,
            ),
            ("UPDATE mysql.t, shop.t SET shop.t.a = 1", "", "shop", false),
            ("INSERT INTO other.v (other) VALUES (1)", "", "shop", false),
            ("INSERT INTO other.v VALUES (1)", "mysql", "shop", false),
            ("INSERT INTO shop.1st VALUES (1)", "", "shop", false),
            (
                "INSERT INTO shop.t (shop) VALUES (1)",
                "mysql",
                "shop",
                false,
            ),
        ];
        for (sql, current, source, expected) in cases {
            let found = Names::of(sql, current).are_of_server(source);
            assert_eq!(found, expected, "{sql} in {current:?} for {source}");
        }
    }
}
