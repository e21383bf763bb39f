//! Flags, environment variables and the configuration file, and the errors for common mistakes.

use std::path::Path;
use std::process::Command;

use crate::harness::group::{PASSWORD, join_token};
use crate::harness::sandbox::Sandbox;
use crate::harness::{directory, program};

/// Runs the binary in a directory with only these variables. Returns all its output with single
/// spaces, as an error if it has failed.
fn run(directory: &Path, variables: &str, line: &str) -> Result<String, String> {
    let ran = Command::new(program())
        .current_dir(directory)
        .env_clear()
        .envs(
            variables
                .split_whitespace()
                .filter_map(|variable| variable.split_once('=')),
        )
        .args(line.split_whitespace())
        .output()
        .expect("pyql starts");
    let text = String::from_utf8([ran.stdout, ran.stderr].concat()).expect("it is text");
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if ran.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

/// Checks a configuration, which must create no file.
fn check(file: &str, variables: &str, line: &str) -> Result<String, String> {
    let directory = directory();
    let path = directory.path();
    std::fs::write(path.join("pyql.toml"), file).expect("it can be written");
    let checked = run(
        path,
        variables,
        &format!("{line} --config pyql.toml --check-config"),
    );
    assert_eq!(path.read_dir().expect("it exists").count(), 1);
    checked
}

#[track_caller]
fn assert_contains(text: &str, expected: &[&str]) {
    for part in expected {
        assert!(text.contains(part), "{part} is not in: {text}");
    }
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let file = "data = 'd'\nzone = 'a'\nmemory = '1GB'\nrequire-tls = true\nmax-connections = 50
        init = false\njoin = ['a:1', 'b:2']\njoin-token = 'hunter2'\nlog-format = 'json'";
    let variables = "PYQL_ZONE=b PYQL_MEMORY=2Gi PYQL_NO_EMBEDDED=Yes PYQL_PORT=81";
    let report = check(
        file,
        variables,
        "--log-format text node --zone c --require-tls=off",
    )
    .unwrap();
    assert_contains(
        &report,
        &[
            r#"data = "d" # file"#,
            r#"zone = "c" # flag, overrides the file"#,
            r#"log-format = "text" # flag"#,
            r#"memory = "2Gi" # PYQL_MEMORY, overrides the file"#,
            r#"join = ["a:1", "b:2"] # file"#,
            r#"join-token = "<hidden>" # file"#,
            r#"http = "127.0.0.1:81" # default from PYQL_PORT"#,
            r#"close-after = "5min" # default"#,
            "max-connections = 50 # file",
            "require-tls = false # flag",
            "no-embedded = true # PYQL_NO_EMBEDDED",
        ],
    );
    let report = check(file, "", "node --init --join-token-file pyql.toml").unwrap();
    assert_contains(&report, &["# join is not set", "# join-token is not set"]);
    let report = check(
        "data = 'd'\ndb = 'postgres://h/x?user=a&password=hunter2'",
        "",
        "rest",
    )
    .unwrap();
    assert_contains(&report, &[r#"db = ["<hidden>"] # file"#]);
}

#[test]
fn mistakes_in_the_file_are_errors() {
    for (file, expected) in [
        ("require_ssl = true", r#"did you mean "require-tls"?"#),
        ("[node]", "unknown section [node]"),
        (
            "memory = 512",
            r#"pyql.toml: line 1, column 1: invalid value for "memory": add a unit"#,
        ),
        ("require-tls = 'maybe'", "expected true or false"),
        ("zone = ['a']", "unexpected array"),
        ("log-statement = 'some'", "expected one of none"),
        ("\nadmin-password = 'hunter2", "pyql.toml: line 2"),
        ("init = true\njoin = 'a:1'", "cannot be used with"),
        ("tls-cert = 'gone.pem'\ntls-key = 'gone.pem'", "gone.pem"),
        ("http = '0.0.0.0:1'", "--advertise"),
    ] {
        let error = check(file, "", "node --data d").expect_err(file);
        assert_contains(&error, &[expected]);
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn only_unknown_variables_get_a_warning() {
    let variables = "PYQL_REQUIRE_SSL=true PYQL_JOIN_TOKEN=hunter2 PYQL_JOIN=a PYQL_VOLUME_PATH=d
        PYQL_URL=a PYQL_TEST_SEED=1 PYQL_SERVICE_HOST=a PYQL_PORT=tcp://a:80 PYQL_LB_SERVICE_HOST=a
        PYQL_LB_SERVICE_PORT_HTTP=80 PYQL_LB_PORT_80_TCP_ADDR=a";
    let said = check("", variables, "node").unwrap();
    assert_contains(
        &said,
        &[
            "PYQL_REQUIRE_SSL; did you mean PYQL_REQUIRE_TLS?",
            "PYQL_JOIN_TOKEN; did you mean PYQL_CLUSTER_JOIN_TOKEN?",
            "PYQL_JOIN; did you mean the flag --join?",
        ],
    );
    assert_eq!(said.matches("unknown environment").count(), 3, "{said}");
    assert!(!said.contains("hunter2"), "{said}");
    let error = check("", "PYQL_DATA_DIR=d", "node").unwrap_err();
    assert_contains(&error, &["did you mean PYQL_DATA?"]);
}

#[test]
fn database_is_also_read_from_the_variable_of_the_original() {
    let agent = "agent --db sqlite:a.db --data d --cluster-svc a:1 --join-token t";
    let shows = |file: &str, variables: &str, expected: &str| {
        let report = check(file, variables, agent).unwrap();
        assert_contains(&report, &[expected]);
        assert!(!report.contains("unknown"), "{report}");
    };
    let original = "PYQL_CLUSTER_NAME=old";
    let from_variable = r#"database = ["old"] # PYQL_CLUSTER_NAME, overrides"#;
    shows("database = 'new'", original, from_variable);
    let both = format!("{original} PYQL_DATABASE=new");
    shows("", &both, r#"database = ["new"] # PYQL_DATABASE"#);
}

#[test]
fn deleted_names_are_not_silently_ignored() {
    let agent = "agent --db sqlite:a.db --data d --cluster-svc a:1 --join-token t --database a";
    let proxy = "proxy --db sqlite:a.db --data d";
    for (command, name, value) in [
        (agent, "cluster", "'a'"),
        (agent, "set-aside", "true"),
        (proxy, "set-aside", "true"),
        (proxy, "release", "true"),
    ] {
        let error = check(&format!("{name} = {value}"), "", command).unwrap_err();
        assert_contains(&error, &[&format!("unknown key \"{name}\"")]);
        let error = check("", "", &format!("{command} --{name}")).unwrap_err();
        assert_contains(&error, &[&format!("unexpected argument '--{name}'")]);
    }
    let report = check("", "PYQL_SET_ASIDE=true", proxy).unwrap();
    assert_contains(&report, &["unknown environment variable PYQL_SET_ASIDE"]);
}

#[test]
fn url_without_its_flag_is_not_shown() {
    for command in ["proxy --db sqlite:a.db --data d", "replicas"] {
        let line = format!("{command} postgres://app:hunter2@db.invalid/shop");
        let error = run(directory().path(), "", &line).unwrap_err();
        assert_contains(&error, &["postgres://…"]);
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn import_does_not_create_a_mistyped_sqlite_file() {
    let directory = directory();
    let agent =
        "rest --db sqlite:typo.db --data d --cluster-svc a:1 --database shop --join-token t";
    for line in [
        format!("{agent} --action init"),
        format!("{agent} --action follow"),
        "doctor --db sqlite:typo.db".to_owned(),
    ] {
        assert_contains(&run(directory.path(), "", &line).unwrap_err(), &["typo.db"]);
        assert!(!directory.path().join("typo.db").exists(), "{line}");
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn join_explains_wrong_ports_and_tries_the_next_address() {
    let directory = directory();
    let path = directory.path();
    let free =
        std::net::TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    let peer = free.unwrap().to_string();
    let password = format!("--admin-password={PASSWORD}");
    let first = Sandbox::node(
        &path.join("1"),
        &["--init", "--peer", &peer, &password].map(str::to_owned),
    );
    let pg = format!("127.0.0.1:{}", first.pg);
    let token = join_token(&first).await;
    let ports = "PYQL_PG=127.0.0.1:0 PYQL_HTTP=127.0.0.1:0 PYQL_PEER=127.0.0.1:0";
    for login in [password, format!("--join-token={token}")] {
        for (address, expected) in [(&pg, "is for PostgreSQL clients"), (&peer, "--peer port")] {
            let error = run(
                path,
                ports,
                &format!("node --data 2 --join {address} {login}"),
            )
            .unwrap_err();
            assert_contains(&error, &[expected, "Use the --http port"]);
            assert!(!error.contains("not encrypted"), "{error}");
        }
    }
    let file = path.join("pyql.toml");
    let url = first.url();
    let settings = format!(
        "peer = '127.0.0.1:0'\njoin-token = '{token}'\njoin = ['127.0.0.1:1', '{pg}', '{url}']"
    );
    std::fs::write(&file, settings).unwrap();
    let second = Sandbox::node(&path.join("2"), &[format!("--config={}", file.display())]);
    assert_contains(
        &second.log.text(),
        &["nothing listens on port 1.", "skipping an address"],
    );
}
