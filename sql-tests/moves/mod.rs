//! Databases that join with their tables as sources: they are imported, followed, cut over and back.
//!
//! The source belongs to a user who is no superuser, as `docs/guides/move.md` describes.

mod advice;
mod altered;
mod backups;
mod bank;
mod catalog;
mod collations;
mod copies;
mod databases;
mod dialect;
pub(crate) mod direct;
mod endings;
mod failing_alone;
mod filled;
mod following;
mod hand_over;
mod join_faults;
mod large_objects;
mod large_writes;
mod latency;
mod leading_proxy;
mod leaving;
mod locks;
mod logins;
mod losses;
mod maintenance;
mod managed_tables;
mod mysql;
mod mysql_migrations;
mod other_users;
mod overlap;
mod ownership;
mod partial_pushdown;
mod postgres;
mod privileges;
mod promotion;
pub(crate) mod proxies;
mod proxy;
mod proxy_faults;
mod proxy_load;
mod proxy_mysql;
mod proxy_sqlite;
mod pushdown;
mod pushdown_races;
mod random;
mod refill;
mod refusals;
mod rest_contract;
mod round_trip;
mod scale;
pub(crate) mod server_objects;
pub(crate) mod shards;
mod sizes;
pub(crate) mod sources;
mod standbys;
mod surroundings;
mod survivors;
mod terms;
mod trial;
mod typical_reads;
mod undisturbed;
mod unknown_types;
mod upgrade;
mod writes;

use std::process::Command;

use pyql_fixtures::{Mysql, Postgres};
use tokio_postgres::Client;

use self::direct::Direct;
use crate::harness::agent::Agent;
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, run};
use crate::harness::sampling::rotate;
use crate::harness::testbed::Testbed;
use crate::harness::{seed, tests};

const FOLLOW: &[&str] = &["--action", "follow"];
const PHASE: &str = "SELECT phase FROM pyql.source";
const SLEEPERS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
const STATE: &str = "SELECT state FROM pyql.replicas JOIN pyql.source USING (endpoint)";

/// The engine of a source.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Postgres,
    Mysql,
    File,
}

impl Kind {
    const ALL: &[Kind] = &[Kind::Postgres, Kind::Mysql, Kind::File];
    const SERVERS: &[Kind] = &[Kind::Postgres, Kind::Mysql];
    const POSTGRES_AND_FILE: &[Kind] = &[Kind::Postgres, Kind::File];
    const MYSQL_AND_FILE: &[Kind] = &[Kind::Mysql, Kind::File];
}

/// A node, and a database that has the name of its data cluster.
struct Move {
    bed: Testbed,
    kind: Kind,
    name: &'static str,
    agent: Option<Agent>,
}

impl Move {
    async fn new(kind: Kind, name: &'static str, script: &str) -> Move {
        Move::with_options(kind, name, script, &[]).await
    }

    /// Starts a MySQL server with more options.
    async fn with_options(kind: Kind, name: &'static str, script: &str, more: &[&str]) -> Move {
        Move::on(Testbed::start().await, kind, name, script, more).await
    }

    /// Like [`Move::with_options`], with a node that is already running.
    async fn on(bed: Testbed, kind: Kind, name: &'static str, script: &str, more: &[&str]) -> Move {
        match kind {
            Kind::Postgres => {
                let role = "CREATE ROLE app LOGIN REPLICATION; GRANT SET ON PARAMETER session_replication_role TO app";
                run(&bed.database("postgres").await, role).await;
            }
            Kind::Mysql => {
                let options = [
                    "--log-bin=binlog",
                    "--server-id=1",
                    "--binlog-format=ROW",
                    "--log-bin-trust-function-creators=1",
                ];
                let options: Vec<_> = options
                    .iter()
                    .chain(more)
                    .map(|option| (*option).to_owned())
                    .collect();
                let server = bed.mysql.get_or_init(|| Mysql::with(&options));
                server.run("mysql", "CREATE USER app@'127.0.0.1'; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO app@'127.0.0.1'");
            }
            Kind::File => {}
        }
        let mut moved = Move {
            bed,
            kind,
            name,
            agent: None,
        };
        moved.create(name, script).await;
        moved
    }

    /// Goes on with a new database.
    async fn create(&mut self, name: &'static str, script: &str) {
        (self.name, self.agent) = (name, None);
        match self.kind {
            Kind::Postgres => {
                run(
                    &self.bed.database("postgres").await,
                    &format!("CREATE DATABASE {name} OWNER app"),
                )
                .await
            }
            Kind::Mysql => drop(self.bed.mysql().run(
                "mysql",
                &format!("CREATE DATABASE {name}; GRANT ALL ON {name}.* TO app@'127.0.0.1'"),
            )),
            Kind::File => {}
        }
        self.direct().await.run(script).await;
    }

    fn url(&self) -> String {
        let name = self.name;
        match self.kind {
            Kind::Postgres => format!("postgres://app@127.0.0.1:{}/{name}", self.bed.port()),
            Kind::Mysql => format!("mysql://app@127.0.0.1:{}/{name}", self.bed.mysql().port),
            Kind::File => format!("sqlite:{}/{name}.db", self.bed.directory.path().display()),
        }
    }

    /// A directory for backups.
    fn backup_store(&self) -> String {
        format!("{}/backups", self.bed.directory.path().display())
    }

    /// Connects to the source, as its application does.
    async fn direct(&self) -> Direct {
        Direct::open(&self.url()).await.expect("the source serves")
    }

    async fn client(&self) -> Client {
        self.bed.client(self.name).await
    }

    /// Starts the agent anew, and waits until it has joined. Returns what it has said.
    async fn try_join(&mut self, flags: &[&str]) -> Result<String, String> {
        self.agent = None;
        let agent = self
            .bed
            .join_at(&self.url(), self.name, self.name, flags)
            .await?;
        Ok(self.agent.insert(agent).log.text())
    }

    async fn join(&mut self, flags: &[&str]) -> String {
        self.try_join(flags)
            .await
            .unwrap_or_else(|said| panic!("{said}\n{}", crate::harness::sandbox::logs()))
    }

    /// Runs a step of `pyql move`, and returns what it prints.
    fn step(&self, step: &[&str]) -> Result<String, String> {
        self.command("move", &[&["--database", self.name], step].concat())
    }

    /// Runs a command of the program as the admin.
    fn command(&self, name: &str, arguments: &[&str]) -> Result<String, String> {
        let login = [
            "--url",
            &self.bed.node.url(),
            "--user",
            "admin",
            "--password",
            PASSWORD,
        ];
        output(
            Command::new(crate::program())
                .arg(name)
                .args(login)
                .args(arguments),
        )
    }

    fn doctor(&self) -> Result<String, String> {
        output(Command::new(crate::program()).args(["doctor", "--db", &self.url()]))
    }

    /// The source's definitions as its own tools print them, without counters.
    async fn dump(&self) -> String {
        let dumped = match self.kind {
            Kind::Postgres => output(
                Command::new(Postgres::program("pg_dump")).args(["--schema-only", &self.url()]),
            ),
            Kind::Mysql => output(self.bed.mysql().client("mariadb-dump").args([
                "--no-data",
                "--skip-comments",
                self.name,
            ])),
            Kind::File => {
                self.direct()
                    .await
                    .answer("SELECT sql || char(10) FROM sqlite_schema ORDER BY name")
                    .await
            }
        };
        let dumped = dumped.expect("it can be dumped");
        // MySQL 8 keeps the semicolon after a trigger of a script as a part of its text.
        let lines = dumped
            .lines()
            .filter(|line| !line.starts_with('\\'))
            .map(|line| line.trim_end_matches([';', ' ']));
        let words = lines.map(|line| {
            line.split(' ')
                .filter(|word| !word.starts_with("AUTO_INCREMENT="))
                .collect::<Vec<_>>()
                .join(" ")
        });
        words.into_iter().collect::<Vec<_>>().join("\n")
    }

    /// Waits until the data cluster has the source's writes, and returns the answer to a query.
    async fn followed(&self, sql: &str) -> String {
        let client = self.client().await;
        run(&client, "CALL pyql.catch_up()").await;
        answer(&client, sql).await
    }

    async fn remove(&self) {
        let said = self.step(&["remove"]).expect("the source can be removed");
        assert!(
            said.contains("has no source") && !said.contains("not given back"),
            "{said}"
        );
    }
}

/// What a program prints, as an error if it fails.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("the program is installed");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

/// Checks that something has failed, and that the message has a text.
#[track_caller]
fn refused(result: Result<String, String>, text: &str) {
    assert!(
        result.as_ref().is_err_and(|error| error.contains(text)),
        "not refused with {text}: {result:?}"
    );
}

/// The code and the message of a statement's error.
async fn failure(client: &Client, sql: &str) -> Result<String, String> {
    let described = |error: tokio_postgres::Error| {
        error.as_db_error().map_or(error.to_string(), |error| {
            format!("{} {}", error.code().code(), error.message())
        })
    };
    client
        .batch_execute(sql)
        .await
        .map(|()| String::new())
        .map_err(described)
}

tests! {
    #![ignore = "run by ./test"]
    move_and_move_back_leave_source_unchanged: rotate(Kind::ALL, self::round_trip::round_trip),
    move_keeps_the_rules_of_postgresql: self::postgres::rules_of_postgres().await,
    move_keeps_the_rules_of_mysql: self::mysql::rules_of_mysql().await,
    move_carries_the_collations_of_postgresql: self::collations::collations_of_postgres().await,
    move_carries_the_collations_of_mysql: self::collations::collations_of_mysql().await,
    unmanaged_tables_stay_untouched: rotate(Kind::ALL, self::ownership::ownership),
    table_replaced_between_writes_stays_untouched_in_mysql: self::ownership::replaced_between_writes().await,
    cutback_with_discard_keeps_tables_of_other_schemas: self::ownership::discard_keeps_tables_of_other_schemas().await,
    mirror_runs_no_cascade_of_its_owner: rotate(Kind::POSTGRES_AND_FILE, self::ownership::cascade_in_a_mirror),
    objects_changed_in_the_source_are_reported_and_not_dropped: self::ownership::changed_objects().await,
    rest_contract_holds_on_imported_tables: rotate(Kind::ALL, self::rest_contract::rest_contract),
    following_notices_a_restored_server: rotate(Kind::SERVERS, self::following::restored_server),
    following_postgresql_goes_on_beside_other_users: self::following::other_users().await,
    following_postgresql_reports_what_it_misses: self::following::gaps_of_postgres().await,
    following_mysql_reports_what_it_misses: self::following::gaps_of_mysql().await,
    cutover_from_standby_waits_for_a_recovered_xa_transaction: self::following::recovered_transaction().await,
    table_that_is_imported_again_keeps_row_security: rotate(Kind::MYSQL_AND_FILE, self::following::row_security),
    mysql_8_that_hides_generated_keys_is_not_followed_nightly: self::following::hidden_keys(),
    following_mysql_keeps_names_and_values: self::following::names_and_values().await,
    following_adds_columns_in_place: rotate(Kind::SERVERS, self::altered::columns),
    move_can_be_backed_up: self::backups::backups().await,
    move_can_end_without_pyql: self::endings::endings().await,
    move_follows_random_writes:
        rotate(Kind::SERVERS, async |kind| self::random::random_writes(kind, seed()).await),
    move_of_a_bank_survives_kills:
        rotate(Kind::ALL, async |kind| {
            let nodes = if kind == Kind::Postgres { 3 } else { 1 };
            let rounds = if kind == Kind::File { 4 } else { 6 };
            self::bank::bank(kind, nodes, seed(), rounds).await
        }),
}

tests! {
    #![ignore = "run by ./test all"]
    agent_drops_a_slot_that_retains_too_much_nightly: self::following::backlog().await,
    many_moves_of_a_bank_on_postgresql_nightly: self::bank::bank(Kind::Postgres, 1, seed() + 1, 60).await,
    many_moves_of_a_bank_on_mysql_nightly: self::bank::bank(Kind::Mysql, 3, seed() + 1, 60).await,
}
