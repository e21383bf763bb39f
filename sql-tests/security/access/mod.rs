//! Logins, and the effect of changed passwords and access privileges on open
//! sessions.

pub(crate) mod budgets;
pub(crate) mod concurrent;
pub(crate) mod created_roles;
mod guests;
pub(crate) mod large_commands;
mod large_objects;
mod names;
mod neighbours;
mod predefined;
mod role_options;
mod routes;
mod stored_code;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio_postgres::Client;

use crate::harness::sandbox::Sandbox;

/// The verifier of the password `pencil`, as psql's `\password` would send it.
const PENCIL: &str = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$\
                      WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:\
                      wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=";

/// The clients of the test, and the failures found so far.
struct Checks<'a> {
    sandbox: &'a Sandbox,
    http: reqwest::Client,
    admin: Client,
    wrong: Vec<String>,
}

pub(crate) async fn run(sandbox: &Sandbox) -> Vec<String> {
    let mut checks = Checks::on(sandbox).await;
    checks.passwords().await;
    checks.tokens().await;
    checks.sharing().await;
    checks.dropped_users().await;
    checks.lost_administration().await;
    checks.roles_in_transactions().await;
    checks.locks_after_revoke().await;
    checks.names_and_owners().await;
    checks.guests().await;
    checks.wrong
}

/// What one user may try against the others.
pub(crate) async fn tenants(sandbox: &Sandbox) -> Vec<String> {
    let mut checks = Checks::on(sandbox).await;
    for user in ["ann", "app", "eve"] {
        let create = format!("CREATE USER {user} PASSWORD '{user}-one'");
        checks.admin(&create).await;
    }
    checks.names_stay().await;
    checks.stored_code().await;
    checks.routes_act_for_their_caller().await;
    checks.locks_need_privileges().await;
    checks.created_roles().await;
    checks.expired_passwords().await;
    checks.connection_limits().await;
    checks.large_objects_are_private().await;
    checks.monitors_stay_in_their_database().await;
    checks.long_names_are_not_truncated().await;
    checks.hidden_databases_stay_hidden().await;
    checks.guests_do_not_use_up_the_quota().await;
    checks.guests_leave_room_for_prepared_transactions().await;
    checks.recursive_domain_leaves_the_node_running().await;
    checks.wrong
}

impl Checks<'_> {
    async fn on(sandbox: &Sandbox) -> Checks<'_> {
        let admin = sandbox.client_as("admin", "abcd1234", "pyql").await;
        Checks {
            sandbox,
            http: crate::harness::sandbox::http(),
            admin: admin.expect("the admin gets in"),
            wrong: Vec::new(),
        }
    }

    /// Creates users, each given as its name and its attributes, for [`Checks::client`].
    async fn create_users(&mut self, users: &[&str]) {
        for user in users {
            let name = user.split(' ').next().unwrap_or(user);
            self.admin(&format!("CREATE USER {user} PASSWORD '{name}-one'"))
                .await;
        }
    }

    /// Connects as the admin, or as a user whose password is its name and `-one`.
    async fn client(&self, user: &str, database: &str) -> Client {
        let password = match user {
            "admin" => "abcd1234".to_owned(),
            _ => format!("{user}-one"),
        };
        let client = self.sandbox.client_as(user, &password, database).await;
        client.unwrap_or_else(|error| panic!("{user} cannot connect to {database}: {error:?}"))
    }

    /// Checks the text that a query returns.
    async fn expect_text(&mut self, client: &Client, sql: &str, text: &str) {
        let row = client.query_one(sql, &[]).await;
        let seen = row.map(|row| row.get::<_, String>(0));
        if seen.as_deref().ok() != Some(text) {
            self.wrong.push(format!("{sql}: {seen:?}, not {text:?}"));
        }
    }

    async fn admin(&mut self, sql: &str) {
        if let Err(error) = self.admin.batch_execute(sql).await {
            self.wrong.push(format!("{sql}: {error:?}"));
        }
    }

    /// Runs a statement and checks its SQLSTATE; "" stands for success.
    async fn expect(&mut self, client: &Client, sql: &str, state: &str) {
        let outcome = client.batch_execute(sql).await;
        let seen = outcome.map_err(|error| state_of(&error)).err();
        if seen.clone().unwrap_or_default() != state {
            self.wrong.push(format!("{sql}: {seen:?}, not {state:?}"));
        }
    }

    /// Checks whether a user can log in with a password, over SQL and over
    /// REST.
    async fn expect_login(&mut self, user: &str, password: &str, expected: bool) {
        let sql = self.sandbox.client_as(user, password, "pyql").await;
        let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        let rest = self.status(&basic).await == 200;
        if sql.is_ok() != expected || rest != expected {
            let sql = sql.map(|_| ()).map_err(|error| state_of(&error));
            let seen = format!("SQL {sql:?}, REST {rest}, not {expected}");
            self.wrong
                .push(format!("login of {user} by {password:?}: {seen}"));
        }
    }

    async fn get(&self, authentication: &str, path: &str) -> reqwest::Response {
        let url = format!("{}{path}", self.sandbox.url());
        let request = self.http.get(url).header("Authentication", authentication);
        request.send().await.expect("an answer")
    }

    async fn status(&self, authentication: &str) -> u16 {
        let answer = self.get(authentication, "/auth/token/user").await;
        answer.status().as_u16()
    }

    async fn passwords(&mut self) {
        self.admin("CREATE USER ann PASSWORD 'first-one'").await;
        self.expect_login("ann", "first-one", true).await;
        self.admin("ALTER USER ann PASSWORD NULL").await;
        for password in ["first-one", ""] {
            self.expect_login("ann", password, false).await;
        }
        self.admin("ALTER USER ann PASSWORD 'second-one'").await;
        self.expect_login("ann", "second-one", true).await;
        self.admin("ALTER USER ann PASSWORD ''").await;
        for password in ["second-one", ""] {
            self.expect_login("ann", password, false).await;
        }
        self.admin(&format!("ALTER USER ann ENCRYPTED PASSWORD '{PENCIL}'"))
            .await;
        self.expect_login("ann", "pencil", true).await;
        self.expect_login("ann", PENCIL, false).await;
        let ann = self.sandbox.client_as("ann", "pencil", "pyql").await;
        let ann = ann.expect("the verifier's password opens");
        self.expect(&ann, "ALTER USER CURRENT_USER PASSWORD 'third-one'", "")
            .await;
        self.expect_login("ann", "third-one", true).await;
        let md5 = "ALTER USER ann PASSWORD 'md50123456789abcdef0123456789abcdef'";
        for (sql, state) in [
            (md5, "0A000"),
            ("ALTER USER ann NOLOGIN", "42501"),
            ("ALTER USER ann VALID UNTIL '2000-01-01'", "42501"),
            ("ALTER USER ann CONNECTION LIMIT 3", "42501"),
            ("ALTER USER admin PASSWORD 'mine-now'", "42501"),
            ("ALTER USER CURRENT_USER SUPERUSER", "42501"),
        ] {
            self.expect(&ann, sql, state).await;
        }
        self.expect_login("ann", "third-one", true).await;
    }

    async fn tokens(&mut self) {
        self.admin("CREATE USER tom PASSWORD 'first-one'").await;
        let token = self.token("tom", "first-one", "user").await;
        let join = self.token("tom", "first-one", "join").await;
        self.expect_tokens(&token, &join, true, "at first").await;
        self.admin("ALTER USER tom PASSWORD 'first-one'").await;
        self.expect_tokens(&token, &join, false, "after a new password")
            .await;
        let token = self.token("tom", "first-one", "user").await;
        let join = self.token("tom", "first-one", "join").await;
        self.admin("ALTER USER tom PASSWORD NULL").await;
        self.expect_tokens(&token, &join, false, "without a password")
            .await;
        self.admin("DROP USER tom; ").await;
        self.admin("CREATE USER tom PASSWORD 'first-one'").await;
        self.expect_tokens(&token, &join, false, "of an earlier tom")
            .await;
    }

    async fn token(&self, user: &str, password: &str, kind: &str) -> String {
        let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        let answer = self.get(&basic, &format!("/auth/token/{kind}")).await;
        let body: serde_json::Value = answer.json().await.expect("it is JSON");
        let member = if kind == "user" { "token" } else { "join" };
        format!("Token {}", body[member].as_str().unwrap_or_default())
    }

    async fn expect_tokens(&mut self, user: &str, join: &str, good: bool, when: &str) {
        let used = self.status(user).await == 200;
        let joined = self.get(join, "/cluster/x/join").await.status() == 200;
        if used != good || joined != good {
            let seen = format!("user token {used}, join token {joined}, not {good}");
            self.wrong.push(format!("tokens {when}: {seen}"));
        }
    }

    /// Sessions that are open when their user loses access to the data cluster.
    async fn sharing(&mut self) {
        let owner = self.sandbox.client().await;
        self.admin("CREATE USER guest PASSWORD 'guest-one'").await;
        self.expect(&owner, "GRANT SHARE ON DATABASE company TO guest", "")
            .await;
        let guest = self.sandbox.client_as("guest", "guest-one", "company");
        let mut guest = guest.await.expect("it is shared");
        let writer = self.sandbox.client_as("guest", "guest-one", "company");
        let writer = writer.await.expect("it is shared");
        let insert = "BEGIN; INSERT INTO departments VALUES (7001, 'late')";
        self.expect(&writer, insert, "").await;
        let count = "SELECT count(*) FROM departments";
        let prepared = guest.prepare(count).await.expect("it is planned");
        let all = guest.prepare("SELECT * FROM positions").await.expect("too");
        guest.query(&prepared, &[]).await.expect("it runs");
        let reader = guest.transaction().await.expect("a transaction");
        let portal = reader.bind(&all, &[]).await.expect("a portal");
        let cursor = "DECLARE c CURSOR FOR SELECT * FROM positions; FETCH 1 FROM c";
        reader.batch_execute(cursor).await.expect("a cursor");
        let first = reader.query_portal(&portal, 2).await;
        if first.map(|rows| rows.len()).ok() != Some(2) {
            self.wrong
                .push("the portal gave nothing at first".to_owned());
        }
        self.expect(&owner, "REVOKE CONNECT ON DATABASE company FROM guest", "")
            .await;
        let rest = reader.query_portal(&portal, 2).await;
        let rest = rest
            .map(|rows| rows.len())
            .map_err(|error| state_of(&error));
        if rest != Err("42501".to_owned()) {
            self.wrong.push(format!("a portal after REVOKE: {rest:?}"));
        }
        reader.rollback().await.expect("it can be rolled back");
        let again = guest.query(&prepared, &[]).await;
        let again = again.map(|_| ()).map_err(|error| state_of(&error));
        if again != Err("42501".to_owned()) {
            self.wrong
                .push(format!("a prepared query after REVOKE: {again:?}"));
        }
        for sql in [
            count,
            "INSERT INTO departments VALUES (7002, 'x')",
            "SELECT 1",
        ] {
            self.expect(&guest, sql, "42501").await;
        }
        // A transaction that wrote before the REVOKE cannot commit after it.
        self.expect(&writer, "COMMIT", "42501").await;
        let late = owner.query_one("SELECT count(*) FROM departments WHERE id > 7000", &[]);
        let late: i64 = late.await.expect("a count").get(0);
        if late != 0 {
            self.wrong.push(format!("{late} rows came after REVOKE"));
        }
        self.expect(&owner, "GRANT SHARE ON DATABASE company TO guest", "")
            .await;
        self.expect(&guest, count, "").await;
        self.joins_of_guests().await;
    }

    /// Only the owner of a data cluster and admins can add replicas to it.
    async fn joins_of_guests(&mut self) {
        let token = self.token("guest", "guest-one", "join").await;
        let request = serde_json::json!({
            "name": "own", "path": "127.0.0.1:1", "token": "none",
            "database": {"name": "own", "uuid": "8b6e5a56-0f0c-4a57-a7c3-6f6b61d0ae77"},
        });
        let url = format!("{}/cluster/company/join", self.sandbox.url());
        let request = self.http.post(url).json(&request);
        let request = request.header("Authentication", token);
        let status = request.send().await.expect("an answer").status();
        if status != reqwest::StatusCode::FORBIDDEN {
            self.wrong.push(format!("the join of a guest: {status}"));
        }
    }

    async fn dropped_users(&mut self) {
        let guest = self.sandbox.client_as("guest", "guest-one", "company");
        let guest = guest.await.expect("it is shared");
        let system = self.sandbox.client_as("guest", "guest-one", "pyql");
        let system = system.await.expect("everybody may");
        self.admin("DROP USER guest").await;
        self.admin("CREATE USER guest PASSWORD 'guest-one'").await;
        for client in [&guest, &system] {
            self.expect(client, "SELECT 1", "28000").await;
        }
    }

    /// A user who lost access holds no locks, although the client is idle in a
    /// transaction. The transaction cannot commit, even with new access.
    async fn locks_after_revoke(&mut self) {
        let owner = self.sandbox.client().await;
        self.admin("CREATE USER eve PASSWORD 'eve-one'").await;
        let grant = "GRANT SHARE ON DATABASE company TO eve";
        let revoke = "REVOKE CONNECT ON DATABASE company FROM eve";
        self.expect(&owner, grant, "").await;
        let eve = self.sandbox.client_as("eve", "eve-one", "company").await;
        let eve = eve.expect("it is shared");
        let update = "UPDATE departments SET name = name WHERE id = 1001";
        let lock = "BEGIN; LOCK TABLE departments; INSERT INTO departments VALUES (7003, 'x')";
        self.expect(&eve, lock, "").await;
        self.expect(&owner, revoke, "").await;
        self.expect(&owner, "SET statement_timeout = '60s'", "")
            .await;
        self.expect(&owner, update, "").await;
        self.expect(&owner, grant, "").await;
        self.expect(&eve, "COMMIT", "42501").await;
        self.expect(&eve, update, "").await;
    }

    /// The name of a database is the same in `pg_database` and when connecting.
    async fn names_and_owners(&mut self) {
        for user in ["amy", "ben"] {
            self.admin(&format!("CREATE USER {user} PASSWORD '{user}-one'"))
                .await;
            self.admin(&format!("CREATE DATABASE shop OWNER {user}"))
                .await;
        }
        self.expect_databases("amy", &["pyql", "shop"]).await;
        self.admin("GRANT CONNECT ON DATABASE \"amy/shop\" TO ben")
            .await;
        self.expect_databases("ben", &["amy/shop", "pyql", "shop"])
            .await;
        for (database, state) in [("shop", "42501"), ("amy/shop", "42501"), ("none", "3D000")] {
            let refused = self.sandbox.client_as("admin", "abcd1234", database).await;
            let seen = refused.map(|_| ()).map_err(|error| state_of(&error));
            if seen != Err(state.to_owned()) {
                self.wrong.push(format!("admin on {database}: {seen:?}"));
            }
        }
        self.admin("ALTER USER amy RENAME TO ada").await;
        self.admin("ALTER DATABASE \"ada/shop\" RENAME TO store")
            .await;
        self.admin("ALTER DATABASE store OWNER TO ben").await;
        self.expect_databases("ben", &["pyql", "shop", "store"])
            .await;
        self.admin("REASSIGN OWNED BY ben TO ada").await;
        self.admin("DROP OWNED BY ben").await;
        self.admin("DROP USER ben").await;
        let admin = self.sandbox.client_as("admin", "abcd1234", "pyql").await;
        let admin = admin.expect("the admin gets in");
        for (sql, state) in [
            ("ALTER USER admin RENAME TO other", "0A000"),
            ("ALTER USER ada RENAME TO demo", "42710"),
            ("ALTER DATABASE store RENAME TO shop", "42P04"),
            ("ALTER DATABASE store CONNECTION LIMIT 5", "0A000"),
            ("ALTER USER ada CONNECTION LIMIT -2", "22023"),
        ] {
            self.expect(&admin, sql, state).await;
        }
    }

    /// Checks the databases that a user sees, and connects to each of them.
    async fn expect_databases(&mut self, user: &str, expected: &[&str]) {
        let password = format!("{user}-one");
        let query = "SELECT datname::text FROM pg_database ORDER BY datname COLLATE \"C\"";
        let client = self.sandbox.client_as(user, &password, "pyql").await;
        let rows = client.expect("everybody may").query(query, &[]).await;
        let rows = rows.expect("the databases");
        let seen: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        if seen != expected {
            self.wrong
                .push(format!("{user} sees {seen:?}, not {expected:?}"));
        }
        for name in seen {
            let client = self.sandbox.client_as(user, &password, &name).await;
            let Ok(client) = client else {
                self.wrong.push(format!("{user} cannot connect to {name}"));
                continue;
            };
            let current = client.query_one("SELECT current_database()::text", &[]);
            let current: String = current.await.expect("a name").get(0);
            if current != name {
                self.wrong.push(format!("{name} is called {current}"));
            }
        }
    }

    async fn lost_administration(&mut self) {
        self.admin("CREATE USER boss PASSWORD 'boss-one' SUPERUSER")
            .await;
        let boss = self.sandbox.client_as("boss", "boss-one", "pyql").await;
        let boss = boss.expect("the new admin gets in");
        self.expect(&boss, "CREATE USER one PASSWORD 'one-one'", "")
            .await;
        self.admin("ALTER USER boss NOSUPERUSER").await;
        self.expect(&boss, "CREATE USER two PASSWORD 'two-two'", "42501")
            .await;
    }

    async fn roles_in_transactions(&mut self) {
        self.admin("CREATE USER chief PASSWORD 'chief-one' SUPERUSER")
            .await;
        self.admin("GRANT SHARE ON DATABASE company TO chief").await;
        let chief = self
            .sandbox
            .client_as("chief", "chief-one", "company")
            .await;
        let chief = chief.expect("the new admin gets in");
        let owner = self.sandbox.client().await;
        self.expect(&chief, "BEGIN; CREATE USER late PASSWORD 'late-one'", "")
            .await;
        self.expect_login("late", "late-one", false).await;
        self.expect(&chief, "COMMIT", "").await;
        self.expect_login("late", "late-one", true).await;
        // Another session is faster.
        self.expect(&chief, "BEGIN; CREATE ROLE first; CREATE ROLE twice", "")
            .await;
        self.admin("CREATE ROLE twice").await;
        self.expect(&chief, "COMMIT", "42710").await;
        // The rows fail after the role was logged.
        for (client, sql, state) in [
            (&chief, "CREATE TABLE raced (n int)", ""),
            (
                &chief,
                "BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE raced; CREATE ROLE first",
                "",
            ),
            (&chief, "INSERT INTO raced VALUES (1)", ""),
            (&owner, "INSERT INTO raced VALUES (2)", ""),
            (&chief, "COMMIT", "40001"),
            (&chief, "DROP ROLE first", "42704"),
            (&chief, "GRANT SELECT ON raced TO twice", ""),
            (&chief, "DROP TABLE raced; DROP ROLE twice", "25001"),
            (&chief, "DROP TABLE raced", ""),
            (&chief, "BEGIN; ALTER USER chief SUPERUSER", ""),
        ] {
            self.expect(client, sql, state).await;
        }
        // An open transaction does not give back what was taken.
        self.admin("ALTER USER chief NOSUPERUSER").await;
        self.expect(&chief, "COMMIT", "40001").await;
        self.expect(&chief, "CREATE ROLE first", "42501").await;
        self.admin("DROP ROLE chief, late, twice").await;
    }
}

fn state_of(error: &tokio_postgres::Error) -> String {
    let state = error.code().map(|code| code.code().to_owned());
    state.unwrap_or_else(|| error.to_string())
}
