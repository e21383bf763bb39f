//! Runs the commands of the section on backups in the guide to the proxy, with S3 as the store.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::Arc;

use pyql_fixtures::Postgres;
use tempfile::TempDir;

use super::Tool;
use super::own_dump::{assert_dump, own_dump};
use super::proxy::restorable_moment;
use super::stores::start_bucket;
use crate::harness::proxied::{Proxied, connect};
use crate::harness::query::{answer, becomes, run};
use crate::moves::proxies::Three;

const GUIDE: &str = include_str!("../../docs/guides/proxy.md");

/// The time in the guide.
const MOMENT: &str = "--at '2027-01-01 14:29:58+01'";

/// The commands of the section, each on one line.
fn commands() -> Vec<String> {
    let section = GUIDE
        .split("\n## ")
        .find(|section| section.starts_with("Back up"));
    let blocks = section.expect("the guide has it").split("```sh\n").skip(1);
    let code = blocks
        .flat_map(|block| block.split("```").next())
        .collect::<String>();
    code.replace("\\\n", "")
        .lines()
        .map(str::to_owned)
        .collect()
}

/// The reader of the guide, with a PostgreSQL server for all hosts.
struct Reader {
    directory: Arc<TempDir>,
    port: u16,
    variables: Vec<(&'static str, String)>,
}

impl Reader {
    /// The database on a host of the guide.
    fn url(&self, host: &str) -> String {
        format!("postgres://app:password@127.0.0.1:{}/{host}", self.port)
    }

    /// Creates the empty databases. Only a source needs the name `shop`.
    async fn create_databases(&self) {
        let server = connect(&self.url("postgres")).await;
        for name in ["shop", "mirror"] {
            run(
                &server,
                &format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)"),
            )
            .await;
            run(&server, &format!("CREATE DATABASE {name}")).await;
        }
    }

    /// Runs a command `pyql proxy` with the reader's databases and a new data directory.
    async fn start(&self, command: &str) -> (Proxied, Tool) {
        let mut words = command
            .strip_prefix("pyql proxy")
            .expect("it starts a proxy")
            .split_whitespace();
        let mut flags = Vec::new();
        while let Some((flag, value)) = words.next().zip(words.next()) {
            if !["--db", "--mirror", "--data"].contains(&flag) {
                flags.extend([flag, value]);
            }
        }
        let path = self.directory.path();
        let exports = self
            .variables
            .iter()
            .map(|(name, value)| format!("export {name}={value}\n"));
        let script = format!(
            "#!/bin/sh\n{}cd {}\nexec {} \"$@\"\n",
            exports.collect::<String>(),
            path.display(),
            crate::program()
        );
        let program = path.join("pyql");
        std::fs::write(&program, script).expect("it can be written");
        std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).expect("it exists");
        flags.push("--archive-log-every=200ms");
        let program = program.display().to_string();
        let [source, mirror] = ["shop", "mirror"].map(|name| self.url(name));
        let started = Proxied::try_start_program(&program, &source, &[&mirror], &flags).await;
        let proxy = started.unwrap_or_else(|said| panic!("the proxy has ended: {said}"));
        let mut tool = Tool::of_proxy(&self.directory, &proxy);
        tool.variables.extend(self.variables.clone());
        (proxy, tool)
    }
}

fn arguments(command: &str) -> &str {
    command.strip_prefix("pyql ").expect("it runs pyql")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn guide_undoes_a_delete_and_recovers_from_the_loss_of_all_machines() {
    let [key, start, verify, dry_run, undo, restart, recover] = &commands()[..] else {
        panic!("the guide has other commands: {:#?}", commands());
    };
    let server = Postgres::reference();
    let superuser = connect(&format!(
        "postgres://test@127.0.0.1:{}/postgres",
        server.port
    ))
    .await;
    run(&superuser, "CREATE USER app SUPERUSER PASSWORD 'password'").await;
    let (_, endpoint) = start_bucket().await;
    let reader = Reader {
        directory: Arc::new(crate::directory()),
        port: server.port,
        variables: vec![
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                format!("{endpoint}/role"),
            ),
            ("AWS_ENDPOINT_URL", endpoint),
        ],
    };
    reader.create_databases().await;
    let source = reader.url("shop");
    let tables = "CREATE TABLE orders (id serial PRIMARY KEY, item text); INSERT INTO orders (item) VALUES ('nail'), ('bolt')";
    run(&connect(&source).await, tables).await;
    let made = Command::new("sh")
        .args(["-c", key])
        .current_dir(reader.directory.path())
        .status();
    assert!(made.expect("there is a shell").success());
    let in_bucket = |command: &str| command.replace("s3://backups/", "s3://bucket/");
    let archive = "--from s3://bucket/shop --key-file archive.key";

    let (mut proxy, tool) = reader.start(&in_bucket(start)).await;
    let client = proxy.client().await;
    run(&client, "INSERT INTO orders (item) VALUES ('screw')").await;
    let at = restorable_moment(&proxy, &tool, archive).await;
    tool.says(arguments(&in_bucket(verify)), "intact");
    let dump = own_dump(&source).await;
    run(&client, "DELETE FROM orders").await;
    let at_that_time = |command: &str| in_bucket(command).replace(MOMENT, &at);
    tool.says(arguments(&at_that_time(dry_run)), "add: --accept overwrite");
    tool.says(arguments(&at_that_time(undo)), "app/shop has the state");
    assert_dump(&source, &dump).await;

    run(&client, "INSERT INTO orders (item) VALUES ('rivet')").await;
    let dump = own_dump(&source).await;
    restorable_moment(&proxy, &tool, archive).await;
    proxy.kill();
    reader.create_databases().await;
    let (proxy, tool) = reader.start(&in_bucket(restart)).await;
    tool.says(arguments(&in_bucket(recover)), "app/shop has the state");
    for name in ["shop", "mirror"] {
        assert_dump(&reader.url(name), &dump).await;
    }
    let insert = "INSERT INTO orders (item) VALUES ('pin') RETURNING id > 4";
    assert_eq!(answer(&proxy.client().await, insert).await, "t");
}

/// The restore is sent to a proxy that follows, after a failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn three_proxies_undo_a_delete() {
    let server = Postgres::reference();
    let url = |name| format!("postgres://app:password@127.0.0.1:{}/{name}", server.port);
    let superuser = connect(&url("postgres").replace("app:password", "test")).await;
    run(&superuser, "CREATE USER app SUPERUSER").await;
    for name in ["shop", "mirror"] {
        run(&superuser, &format!("CREATE DATABASE {name}")).await;
    }
    let urls = ["shop", "mirror"].map(url);
    let tables = "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)";
    run(&connect(&urls[0]).await, tables).await;
    let directory = Arc::new(crate::directory());
    let path = directory.path().display();
    std::fs::write(directory.path().join("key"), "k".repeat(32)).expect("it is written");
    let flags = [
        format!("--archive={path}/store"),
        format!("--archive-key-file={path}/key"),
        "--archive-log-every=200ms".to_owned(),
    ];
    let archive = format!("--from {path}/store --key-file {path}/key");

    let mut three = Three::start(|_| urls.to_vec(), &flags).await;
    let leader = three.leader().await;
    three.0[leader].restart().await;
    let follower = &three.0[leader];
    let tool = Tool::of_proxy(&directory, follower);
    let client = follower.client().await;
    becomes(
        &client,
        "INSERT INTO orders VALUES (2) ON CONFLICT DO NOTHING",
        "",
    )
    .await;
    let at = restorable_moment(follower, &tool, &archive).await;
    let dump = own_dump(&urls[0]).await;
    run(&client, "DELETE FROM orders").await;
    let undo =
        format!("archive restore {archive} --database app/shop --replace {at} --accept overwrite");
    tool.says(&undo, "app/shop has the state");
    follower.await_sync().await;
    for url in &urls {
        assert_dump(url, &dump).await;
    }
}
