//! Predefined roles and exported snapshots reach no database of another user.

use super::Checks;
use crate::harness::query::{answer, check};

impl Checks<'_> {
    pub(super) async fn monitors_stay_in_their_database(&mut self) {
        let watcher = "watcher IN ROLE pg_monitor, pg_signal_backend, pg_read_all_data";
        self.create_users(&["watched", watcher]).await;
        let changes = [
            "ALTER ROLE pg_monitor LOGIN",
            "ALTER ROLE pg_read_all_data RENAME TO harmless",
        ];
        check(
            &self.admin,
            &changes.map(|sql| (sql, "42939")),
            &mut self.wrong,
        )
        .await;
        self.admin("CREATE DATABASE opened OWNER watched").await;
        self.admin("CREATE DATABASE closed OWNER watched").await;
        self.admin("GRANT CONNECT ON DATABASE opened TO watcher")
            .await;
        assert!(
            self.sandbox
                .client_as("watcher", "watcher-one", "watched/closed")
                .await
                .is_err()
        );
        let watcher = self.client("watcher", "watched/opened").await;
        for (database, expected) in [
            ("opened", ["1", "", "t"]),
            ("closed", ["0", "42704", "42501"]),
        ] {
            let owner = self.client("watched", database).await;
            self.expect(&owner, "GRANT pg_monitor TO watched", "42501")
                .await;
            let process = answer(&owner, "SELECT pg_backend_pid()").await;
            let snapshot = answer(&owner, "BEGIN; SELECT pg_export_snapshot()").await;
            let statements = [
                format!(
                    "SELECT count(*) FROM pg_stat_activity WHERE pid = {process} AND query ~ 'export'"
                ),
                format!(
                    "BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{snapshot}'"
                ),
                format!("ROLLBACK; SELECT pg_cancel_backend({process})"),
            ];
            let cases: Vec<_> = statements
                .iter()
                .map(String::as_str)
                .zip(expected)
                .collect();
            check(&watcher, &cases, &mut self.wrong).await;
        }
    }
}
