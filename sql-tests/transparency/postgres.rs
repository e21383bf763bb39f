//! Runs the same script on a PostgreSQL database directly, and on an equal one through `pyql proxy`
//! with a mirror. `compare.py` compares the answers, and the databases after the release.
//!
//! `TRANSPARENCY` names the scripts to run instead of a sample, such as `views imported/enums`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use pyql_fixtures::Postgres;

use super::expected::{Failure, unexpected};
use crate::clients::drivers::{SUITES, postgresql_source, python};
use crate::harness::group::PASSWORD;
use crate::harness::proxied::Proxied;
use crate::harness::query::run;
use crate::harness::sampling::sample;
use crate::harness::scripts::find;
use crate::harness::tests;

/// Without `PYQL_TEST_ALL`, one in this many object scripts runs.
const STRIDE: usize = 20;

const COMPARE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/sql-tests/transparency/compare.py"
);

tests! {
    #![ignore = "run by ./test"]
    created_objects_are_transparent: run_all(object_scripts("")).await,
    imported_objects_are_transparent: run_all(object_scripts("imported/")).await,
}

tests! {
    #![ignore = "run by ./test all"]
    regression_files_are_transparent_nightly: run_all(regression_files()).await,
}

struct Script {
    /// The name in the lists. After `imported/`, the script's first half runs before the proxy starts.
    name: String,
    path: PathBuf,
}

fn object_scripts(prefix: &str) -> Vec<Script> {
    let paths = find("sql/objects/scripts", "sql");
    paths.into_iter().map(|path| script(prefix, path)).collect()
}

fn regression_files() -> Vec<Script> {
    let source = postgresql_source("transparency");
    let paths = compare(&["files", &source.to_string_lossy()]).expect("the suite has a schedule");
    let paths = paths.lines().map(PathBuf::from);
    paths.map(|path| script("regress/", path)).collect()
}

fn script(prefix: &str, path: PathBuf) -> Script {
    let stem = path.file_stem().expect("a script has a name");
    Script {
        name: format!("{prefix}{}", stem.to_string_lossy()),
        path,
    }
}

async fn run_all(scripts: Vec<Script>) -> Vec<String> {
    let chosen: Vec<_> = match std::env::var("TRANSPARENCY") {
        Ok(names) => scripts
            .into_iter()
            .filter(|script| names.split(' ').any(|name| name == script.name))
            .collect(),
        Err(_) => sample(scripts, STRIDE).collect(),
    };
    let mut wrong = Vec::new();
    for Script { name, path } in chosen {
        println!("{name}");
        match failures(&name, &path).await {
            Ok(failures) => wrong.extend(unexpected(&name, &failures)),
            Err(error) => wrong.push(format!("{name}: {error}")),
        }
    }
    wrong
}

/// Runs a script on new servers, since its roles would outlive a database.
async fn failures(name: &str, path: &Path) -> Result<Vec<Failure>, String> {
    // The twin is used directly too. What differs there, such as the time, is not compared.
    let servers = [(); 3].map(|()| Postgres::reference());
    let [direct_server, twin_server, proxied_server] = &servers;
    let direct = create(direct_server, "shop").await;
    let twin = create(twin_server, "shop").await;
    let source = create(proxied_server, "shop").await;
    let mirror = create(proxied_server, "mirror").await;
    let path = path.to_string_lossy();

    let offset = compare(&["before", name, &path, &direct, &twin, &source])?;
    let mut proxy = match Proxied::try_start(&source, &[&mirror], &[]).await {
        Ok(proxy) => proxy,
        Err(detail) => return Ok(vec![failure("join", detail)]),
    };
    let through = proxy.url();
    let answers = [
        "answers",
        name,
        &path,
        offset.trim(),
        &direct,
        &twin,
        &through,
    ];
    let mut failures = parse(&compare(&answers)?);
    // A replica can be repaired between two statements.
    let log = proxy.log.text();
    if let Some(line) = log.lines().find(|line| line.contains("out of sync")) {
        failures.push(failure("sync", line.to_owned()));
    }

    let data = format!("--data={}", proxy.data().display());
    match proxy.release(&[&data]) {
        Ok(_) => {
            let differences = compare(&["databases", &direct, &twin, &source, &mirror])?;
            failures.extend(parse(&differences));
        }
        Err(detail) => failures.push(failure("release", detail)),
    }
    Ok(failures)
}

/// Creates a database of the superuser `admin`, as whom the scripts expect to run. Returns its URL.
async fn create(server: &Postgres, database: &str) -> String {
    let port = server.port;
    let login = format!("host=127.0.0.1 port={port} user=test dbname=postgres");
    let connected = tokio_postgres::connect(&login, tokio_postgres::NoTls).await;
    let (client, connection) = connected.expect("the server takes sessions");
    tokio::spawn(connection);
    let user =
        "DO $$ BEGIN CREATE USER admin SUPERUSER; EXCEPTION WHEN duplicate_object THEN END $$";
    run(&client, user).await;
    run(&client, &format!("CREATE DATABASE {database} OWNER admin")).await;
    format!("postgres://admin:{PASSWORD}@127.0.0.1:{port}/{database}")
}

/// Runs a step of `compare.py`, and returns what it prints.
fn compare(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(python())
        .args(["-B", COMPARE])
        .args(arguments)
        .env("PYTHONPATH", SUITES)
        .env("PATH", Postgres::reference_path())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| error.to_string())?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("the step {} has failed", arguments[0]))
    }
}

fn parse(printed: &str) -> Vec<Failure> {
    let failures = printed.lines().map(|line| {
        let (check, detail): (String, String) =
            serde_json::from_str(line).expect("each line is a check and its detail");
        Failure { check, detail }
    });
    failures.collect()
}

fn failure(check: &str, detail: String) -> Failure {
    Failure {
        check: check.to_owned(),
        detail,
    }
}
