//! Users who may connect and have only what was granted, over SQL and over REST.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio_postgres::Client;

use super::{Checks, state_of};

impl Checks<'_> {
    pub(super) async fn guests(&mut self) {
        let owner = self.sandbox.client().await;
        self.admin("CREATE ROLE readers").await;
        for user in ["kim", "lee"] {
            let create = format!("CREATE USER {user} PASSWORD '{user}-one' IN ROLE readers");
            self.admin(&create).await;
        }
        for sql in [
            "GRANT CONNECT ON DATABASE company TO readers",
            "CREATE TABLE notes (id int PRIMARY KEY, author text);
             INSERT INTO notes VALUES (1, 'kim'), (2, 'lee');
             CREATE INDEX by_author ON notes (author);
             GRANT SELECT ON notes TO readers;
             ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
             CREATE POLICY own ON notes TO kim USING (author = current_user)",
        ] {
            self.expect(&owner, sql, "").await;
        }
        let kim = self.sandbox.client_as("kim", "kim-one", "company").await;
        let kim = kim.expect("her role may connect");
        for sql in [
            "SELECT count(*) FROM departments",
            "INSERT INTO notes VALUES (3, 'kim')",
            "CREATE TABLE mine (a int)",
            "CREATE TEMP TABLE own (a int); CREATE INDEX by_author ON own (a);
             DROP INDEX by_author, by_author",
            "SET ROLE demo",
            "GRANT SHARE ON DATABASE company TO kim",
        ] {
            self.expect(&kim, sql, "42501").await;
        }
        self.over_rest().await;
        self.prepared_before_revoke(&owner, &kim).await;
        self.lost_roles(&kim).await;
        self.admins_as_guests(&owner).await;
    }

    /// All requests share one cache of plans.
    async fn over_rest(&mut self) {
        for (login, table, expected) in [
            ("demo:demo1234", "notes", Some(2)),
            ("kim:kim-one", "notes", Some(1)),
            ("lee:lee-one", "notes", Some(0)),
            ("kim:kim-one", "departments", None),
        ] {
            let basic = format!("Basic {}", STANDARD.encode(login));
            let path = format!("/cluster/company/table/{table}");
            let answer = self.get(&basic, &path).await;
            let body: serde_json::Value = answer.json().await.expect("it is JSON");
            if body["data"].as_array().map(Vec::len) != expected {
                self.wrong.push(format!("{table} for {login}: {body}"));
            }
        }
    }

    async fn prepared_before_revoke(&mut self, owner: &Client, kim: &Client) {
        let read = kim.prepare("SELECT author FROM notes WHERE id = $1").await;
        let read = read.expect("she may read");
        for (change, expected) in [
            ("SELECT 1", Ok(0)),
            ("ALTER POLICY own ON notes USING (true)", Ok(1)),
            (
                "REVOKE SELECT ON notes FROM readers",
                Err("42501".to_owned()),
            ),
        ] {
            self.expect(owner, change, "").await;
            let rows = kim.query(&read, &[&2_i32]).await;
            let seen = rows
                .map(|rows| rows.len())
                .map_err(|error| state_of(&error));
            if seen != expected {
                self.wrong.push(format!("after {change}: {seen:?}"));
            }
        }
    }

    async fn lost_roles(&mut self, kim: &Client) {
        self.admin("GRANT demo TO kim").await;
        let read = "SELECT count(*) FROM public.departments";
        self.expect(kim, "SET ROLE demo", "").await;
        self.expect(kim, read, "").await;
        self.admin("REVOKE demo FROM kim").await;
        self.expect(kim, read, "42501").await;
        self.expect(kim, "CREATE TEMP VIEW mine AS SELECT 1", "42501")
            .await;
        self.expect(kim, "RESET ROLE", "").await;
        self.admin("REVOKE readers FROM kim").await;
        self.expect(kim, "SELECT 1", "42501").await;
        self.admin("ALTER ROLE lee NOLOGIN").await;
        self.expect_login("lee", "lee-one", false).await;
    }

    /// An admin is a superuser only in the data clusters that it owns or shares.
    async fn admins_as_guests(&mut self, owner: &Client) {
        self.admin("GRANT CONNECT ON DATABASE company TO admin")
            .await;
        let admin = self.sandbox.client_as("admin", "abcd1234", "company").await;
        let admin = admin.expect("it may connect");
        for sql in ["TABLE notes", "SET ROLE demo", "DROP OWNED BY kim"] {
            self.expect(&admin, sql, "42501").await;
        }
        self.expect(&admin, "DROP USER kim", "2BP01").await;
        self.admin("GRANT SHARE ON DATABASE company TO admin").await;
        for sql in [
            "TABLE notes",
            "DROP OWNED BY kim",
            "DROP USER kim, lee, readers",
        ] {
            self.expect(&admin, sql, "").await;
        }
        self.admin("REVOKE ALL ON DATABASE company FROM admin")
            .await;
        self.expect(&admin, "TABLE notes", "42501").await;
        self.expect(owner, "DROP TABLE notes", "").await;
    }
}
