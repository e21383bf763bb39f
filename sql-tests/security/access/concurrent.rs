//! Concurrent changes of the catalog neither undo each other nor fail without a real conflict.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use tokio_postgres::Client;

use super::Checks;
use crate::harness::sandbox::Sandbox;

const GUESTS: [&str; 4] = ["g1", "g2", "g3", "g4"];
const ROUNDS: usize = 5;

pub(crate) async fn no_lost_updates(sandbox: &Sandbox) -> Vec<String> {
    let mut checks = Checks::on(sandbox).await;
    checks.create_users(&GUESTS).await;
    let clients = join_all(GUESTS.map(|_| checks.client("admin", "pyql"))).await;
    let connecting = "SELECT count(*)::text FROM pg_roles \
                      WHERE rolname ~ '^g.$' AND has_database_privilege(oid, 'company', 'CONNECT')";
    for _ in 0..ROUNDS {
        for revoke in [
            "REVOKE SHARE ON DATABASE company FROM",
            "REVOKE CONNECT ON DATABASE company FROM",
            "DROP OWNED BY",
        ] {
            for (verb, count) in [("GRANT SHARE ON DATABASE company TO", "4"), (revoke, "0")] {
                checks
                    .at_once(&clients, &GUESTS.map(|guest| format!("{verb} {guest}")))
                    .await;
                checks.expect_text(&clients[0], connecting, count).await;
            }
        }
    }
    checks.parts_of_a_placement(&clients).await;
    checks.privileges_on_a_table().await;
    checks.stale_checks().await;
    checks.grant_during_a_statement().await;
    checks.wrong
}

pub(crate) async fn no_false_conflicts(sandbox: &Sandbox) -> Vec<String> {
    let mut checks = Checks::on(sandbox).await;
    checks.create_users(&["ann", "eve CREATEROLE"]).await;
    let ann = checks.client("ann", "pyql").await;
    let eve = checks.client("eve", "pyql").await;
    for (client, sql) in [
        (&eve, "CREATE ROLE bait"),
        (&eve, "CREATE DATABASE of_eve"),
        (&ann, "BEGIN; ALTER ROLE ann SET work_mem = '8MB'"),
        (&eve, "GRANT bait TO ann"),
        (&ann, "COMMIT"),
    ] {
        checks.expect(client, sql, "").await;
    }
    let attacks = [
        "ALTER USER eve PASSWORD NULL",
        "ALTER ROLE bait NOINHERIT; ALTER ROLE bait INHERIT",
        "REVOKE bait FROM ann, admin; GRANT bait TO ann, admin",
        "REVOKE SHARE ON DATABASE of_eve FROM bait",
    ];
    let attackers = join_all(attacks.map(|_| checks.client("eve", "pyql"))).await;
    let is_done = AtomicBool::new(false);
    let attack = async |(client, sql): (&Client, &str)| {
        while !is_done.load(Ordering::Relaxed) {
            client
                .batch_execute(sql)
                .await
                .map_err(|error| format!("{sql}: {error:?}"))?;
        }
        Ok::<(), String>(())
    };
    let work = async {
        checks.expect(&ann, "CREATE DATABASE shop", "").await;
        for _ in 0..ROUNDS {
            checks
                .expect(&ann, "GRANT SHARE ON DATABASE shop TO admin", "")
                .await;
            checks
                .admin("GRANT SHARE ON DATABASE of_eve TO admin")
                .await;
            checks.admin("ALTER USER eve CONNECTION LIMIT 20").await;
        }
        checks.expect(&ann, "DROP DATABASE shop", "").await;
        is_done.store(true, Ordering::Relaxed);
    };
    let (attacked, ()) = tokio::join!(join_all(attackers.iter().zip(attacks).map(attack)), work);
    checks
        .wrong
        .extend(attacked.into_iter().filter_map(Result::err));
    checks.wrong
}

impl Checks<'_> {
    /// Runs each statement on a client of its own. All must succeed.
    async fn at_once(&mut self, clients: &[Client], statements: &[String]) {
        let running = clients
            .iter()
            .zip(statements)
            .map(|(client, sql)| client.batch_execute(sql));
        for (result, sql) in join_all(running).await.into_iter().zip(statements) {
            self.wrong
                .extend(result.err().map(|error| format!("{sql}: {error:?}")));
        }
    }

    async fn parts_of_a_placement(&mut self, clients: &[Client]) {
        let token = self.token("admin", "abcd1234", "user").await;
        for count in 1..=ROUNDS {
            let parts = ["voters", "read_replicas"];
            let calls = parts.map(|part| {
                format!("CALL pyql.set_placement({part} => {count}, database => 'company')")
            });
            self.at_once(clients, &calls).await;
            let shown = self.get(&token, "/cluster/company/placement").await;
            let shown = shown.text().await.expect("the placement is shown");
            let placement: serde_json::Value = serde_json::from_str(&shown).expect("it is JSON");
            if parts.iter().any(|part| placement[part] != count) {
                self.wrong.push(format!("not {count} of both: {shown}"));
            }
        }
    }

    async fn privileges_on_a_table(&mut self) {
        let clients = join_all(GUESTS.map(|_| self.sandbox.client())).await;
        let reading =
            "SELECT count(*)::text FROM information_schema.table_privileges WHERE grantee ~ '^g.$'";
        for (verb, count) in [
            ("GRANT SELECT ON departments TO", "4"),
            ("REVOKE SELECT ON departments FROM", "0"),
        ] {
            self.at_once(
                &clients,
                &GUESTS.map(|guest| format!("BEGIN; {verb} {guest}; COMMIT")),
            )
            .await;
            self.expect_text(&clients[0], reading, count).await;
        }
    }

    /// A REVOKE also stops a pending change whose privilege was granted while its statement ran.
    async fn grant_during_a_statement(&mut self) {
        self.create_users(&["late CREATEROLE"]).await;
        self.admin("CREATE ROLE staff").await;
        let late = self.client("late", "pyql").await;
        let admin = self.client("admin", "pyql").await;
        for round in 0..ROUNDS {
            self.expect(&late, "BEGIN", "").await;
            // Hashing the password leaves time for the GRANT.
            let create = format!("CREATE USER kept{round} PASSWORD 'mine-now' IN ROLE staff");
            let (created, ()) = tokio::join!(
                late.batch_execute(&create),
                self.expect(&admin, "GRANT staff TO late WITH ADMIN OPTION", "")
            );
            self.expect(&admin, "REVOKE staff FROM late", "").await;
            let state = if created.is_ok() { "40001" } else { "" };
            self.expect(&late, "COMMIT", state).await;
        }
    }

    /// A transaction does not commit a change whose check an admin has invalidated since.
    async fn stale_checks(&mut self) {
        self.create_users(&["boss CREATEROLE"]).await;
        let boss = self.client("boss", "pyql").await;
        self.expect(&boss, "CREATE ROLE r1; CREATE ROLE r2; CREATE ROLE r3", "")
            .await;
        for (pending, meanwhile) in [
            (
                "ALTER ROLE r1 LOGIN PASSWORD 'mine-now'",
                "ALTER ROLE r1 SUPERUSER",
            ),
            ("GRANT r2 TO boss", "GRANT r1 TO r2"),
            ("DROP ROLE r3", "ALTER ROLE r3 RENAME TO kept"),
            (
                "ALTER ROLE boss RESET ALL",
                "ALTER ROLE boss SET log_statement = 'all'",
            ),
            ("CREATE ROLE r4", "ALTER ROLE boss NOCREATEROLE"),
        ] {
            self.expect(&boss, &format!("BEGIN; {pending}"), "").await;
            self.admin(meanwhile).await;
            self.expect(&boss, &format!("COMMIT -- {pending}"), "40001")
                .await;
        }
    }
}
