//! What users who share a cluster or a database cannot do to each other.

use super::Checks;
use crate::harness::query::{answer, check};

impl Checks<'_> {
    pub(super) async fn long_names_are_not_truncated(&mut self) {
        let owner = "o".repeat(58);
        self.admin(&format!("CREATE ROLE {owner}")).await;
        self.admin(&format!("CREATE DATABASE shop OWNER {owner}"))
            .await;
        for sql in [
            "ALTER DATABASE ? RENAME TO other",
            "ALTER ROLE eve IN DATABASE ? SET work_mem = '8MB'",
            "GRANT CONNECT ON DATABASE ? TO eve",
            "CREATE DATABASE other TEMPLATE ?",
            "DROP DATABASE ?",
        ] {
            let sql = sql.replace('?', &format!("\"{owner}/shop_copy\""));
            check(&self.admin, &[(sql.as_str(), "3D000")], &mut self.wrong).await;
        }
        self.admin(&format!(
            "ALTER DATABASE \"{owner}/shop\" RENAME TO shop_copy"
        ))
        .await;
        let listed = "SELECT count(*) FROM pg_database WHERE datname = 'shop_copy'";
        assert_eq!(answer(&self.admin, listed).await, "1");
        self.admin(&format!("DROP DATABASE \"{owner}/shop_copy\""))
            .await;
    }

    pub(super) async fn hidden_databases_stay_hidden(&mut self) {
        let oid = "SELECT oid FROM pg_database WHERE datname = 'closed'";
        let oid = answer(&self.admin, oid).await;
        let sql =
            format!("SELECT has_database_privilege('watched', {oid}::oid, 'CONNECT') IS NULL");
        for (user, is_hidden) in [("watched", "f"), ("watcher", "t")] {
            let client = self.client(user, "pyql").await;
            check(&client, &[(sql.as_str(), is_hidden)], &mut self.wrong).await;
        }
    }

    pub(super) async fn guests_do_not_use_up_the_quota(&mut self) {
        self.create_users(&["host", "crowd CREATEROLE"]).await;
        let host = self.client("host", "pyql").await;
        let crowd = self.client("crowd", "pyql").await;
        self.admin("CALL pyql.set_limit('catalog_bytes_per_user', 1500, 'host')")
            .await;
        let members: String = (0..16)
            .map(|number| format!("CREATE ROLE fan{number} IN ROLE fans;"))
            .collect();
        for (client, sql, state) in [
            (&host, "CREATE DATABASE hosted", ""),
            (&crowd, "CREATE ROLE fans", ""),
            (&host, "GRANT CONNECT ON DATABASE hosted TO fans", ""),
            (&crowd, members.as_str(), ""),
            (&host, "CREATE DATABASE unshared", ""),
            (&host, "GRANT CONNECT ON DATABASE unshared TO fans", "53400"),
        ] {
            self.expect(client, sql, state).await;
        }
    }

    pub(super) async fn guests_leave_room_for_prepared_transactions(&mut self) {
        let guest = self.client("watcher", "watched/opened").await;
        for number in 0..=80 {
            let sql = format!("BEGIN; PREPARE TRANSACTION '{number}'");
            self.expect(&guest, &sql, if number < 80 { "" } else { "53200" })
                .await;
        }
        let owner = self.client("watched", "opened").await;
        self.expect(&owner, "BEGIN; PREPARE TRANSACTION 'own'", "")
            .await;
    }

    pub(super) async fn recursive_domain_leaves_the_node_running(&mut self) {
        let owner = self.client("watched", "closed").await;
        let create = "CREATE DOMAIN endless AS text CHECK (pg_input_is_valid(VALUE, 'endless'))";
        self.expect(&owner, create, "").await;
        self.expect(&owner, "SELECT 'a'::endless", "54001").await;
    }
}
