//! Files as editors save them, bytes that are not UTF-8, and names that could control a terminal.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use pyql_fixtures::Postgres;
use tokio::io::AsyncWriteExt;

use crate::harness::sandbox::Sandbox;
use crate::harness::wire::{connect, finish_login, message, packet, read_message};
use crate::harness::{directory, program, tests};

const NOT_UTF_8: &str = "found bytes that are not UTF-8";

/// Runs the binary in a directory. Returns all its output, as an error if it has failed.
fn run(directory: &Path, line: &str, input: &[u8]) -> Result<String, String> {
    let mut child = Command::new(program())
        .current_dir(directory)
        .args(line.split_whitespace())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("pyql starts");
    let written = child.stdin.take().expect("it is piped").write_all(input);
    written.expect("it can be written");
    let ran = child.wait_with_output().expect("pyql ends");
    let text = String::from_utf8([ran.stdout, ran.stderr].concat()).expect("it is text");
    if ran.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

/// A text as programs on Windows save it.
fn variants(text: &str) -> [Vec<u8>; 3] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.into_bytes(),
    ]
}

/// Runs a command after it has written the file `given`.
fn with_file(directory: &Path, line: &str, content: &[u8]) -> Result<String, String> {
    std::fs::write(directory.join("given"), content).expect("it can be written");
    run(directory, line, b"")
}

/// Asserts that a command succeeds with a file, and prints the same with each of its variants.
#[track_caller]
fn assert_variants_work(directory: &Path, line: &str, text: &str) {
    let expected = with_file(directory, line, text.as_bytes());
    assert!(expected.is_ok(), "{expected:?}");
    for variant in variants(text) {
        assert_eq!(with_file(directory, line, &variant), expected);
    }
}

#[track_caller]
fn assert_fails(outcome: Result<String, String>, expected: &str) {
    let error = outcome.expect_err(expected);
    assert!(error.contains(expected), "{expected} is not in: {error}");
}

/// Creates the SQLite file `shop.db`.
fn create_source(directory: &Path, schema: &str) {
    let file = rusqlite::Connection::open(directory.join("shop.db")).expect("it can be made");
    file.execute_batch(schema).expect("the schema is valid");
}

#[test]
fn settings_and_statements_may_have_a_byte_order_mark() {
    let directory = directory();
    let path = directory.path();
    let check = "node --config given --check-config";
    assert_variants_work(path, check, "data = 'é'\nzone = 'a'\n");
    let latin = with_file(path, check, b"data = 'd'\nzone = '\xe9'");
    assert_fails(latin, &format!("given: line 2, column 9: {NOT_UTF_8}"));
    let unknown = with_file(path, check, b"data = 'd'\n\nzones = 'a'");
    assert_fails(unknown, "given: line 3, column 1: unknown key");

    create_source(path, "CREATE TABLE items (id integer PRIMARY KEY)");
    let check = "proxy --check --db sqlite:shop.db --statements given";
    assert_variants_work(path, check, "SELECT id FROM items;\n-- é\nTABLE items;\n");
    let latin = with_file(path, check, b"SELECT 1;\nSELECT '\xe9';");
    assert_fails(latin, &format!("given: line 2, column 9: {NOT_UTF_8}"));
    let open = with_file(path, check, "SELECT 'é';\nSELECT 'a;".as_bytes());
    assert_fails(open, "given: line 2, column 8: unterminated");
}

async fn secrets_and_host_rules() {
    let directory = directory();
    let path = directory.path();
    let rules = path.join("hba.conf");
    let text = b"\xef\xbb\xbf# caf\xe9\r\nhost all all all scram-sha-256 # \xe9\r\n";
    std::fs::write(&rules, text).expect("it can be written");
    let sandbox = Sandbox::with(
        &path.join("data"),
        &[format!("--hba-file={}", rules.display())],
    );

    let login = format!("--url {} --user demo --password-file given", sandbox.url());
    let list = format!("databases list {login}");
    assert_variants_work(path, &list, "demo1234\n");
    let latin = with_file(path, &list, b"d\xe9mo1234\n");
    assert_fails(latin, &format!("given: line 1, column 2: {NOT_UTF_8}"));
    let unmarked = with_file(path, &list, b"d\0e\0m\0o\0");
    assert_fails(unmarked, "given: line 1, column 2: found a zero byte");

    std::fs::write(path.join("given"), "demo1234").expect("it can be written");
    let change = format!("users set-password demo --new-password-file - {login}");
    let [input, ..] = variants("another secret\n");
    run(path, &change, &input).expect("the password is changed");
    let client = sandbox.client_as("demo", "another secret", "company").await;
    client.expect("the new password is valid");

    let node = "sandbox --pg 127.0.0.1:0 --http 127.0.0.1:0 --hba-file given";
    let latin = with_file(path, node, b"# a\nhost all ren\xe9 all reject\n");
    assert_fails(latin, &format!("given: line 2: {NOT_UTF_8}"));
}

fn password_files() {
    let directory = directory();
    let path = directory.path();
    let server = Postgres::start();
    let url = format!("postgres://test@127.0.0.1:{}/postgres", server.port);
    let doctor = format!("doctor --db {url}?passfile=given");
    assert_variants_work(path, &doctor, "127.0.0.1:*:*:test:a\nother:*:*:*:b\n");
    let comments = with_file(
        path,
        &doctor,
        b"# caf\xe9\nother:*:*:*:\xe9\n*:*:*:test:a\n",
    );
    comments.expect("only the line of the login matters");
    let latin = with_file(path, &doctor, b"# a\n*:*:*:test:\xe9\n");
    assert_fails(latin, &format!("given: line 2, column 12: {NOT_UTF_8}"));
}

async fn startup_parameters() -> Result<(), String> {
    let sandbox = Sandbox::start();
    let (port, login) = sandbox.address();
    for (parameter, expected) in [
        (&b"application_name\0caf\xe9"[..], r"caf\xe9"),
        (b"application_name\0caf\xc3\xa9", r"caf\xc3\xa9"),
        (
            b"options\0-c application_name=\xe9\\ a -c app.city=K\xf6ln",
            r"\xe9 a",
        ),
    ] {
        let mut stream = connect(port).await?;
        let start: &[u8] = b"\0\x03\0\0user\0demo\0database\0company\0";
        let startup = packet(&[start, parameter, b"\0\0"].concat());
        stream.write_all(&startup).await.expect("the server reads");
        finish_login(&mut stream, &login).await?;
        let show = message(b'Q', b"SHOW application_name\0");
        stream.write_all(&show).await.expect("the server reads");
        read_message(&mut stream)
            .await
            .expect("it describes the row");
        let (_, row) = read_message(&mut stream).await.expect("it sends the row");
        assert_eq!(String::from_utf8_lossy(&row[6..]), expected);
    }
    Ok(())
}

#[test]
fn reports_show_control_characters_as_text() {
    let directory = directory();
    let path = directory.path();
    let name = "a\x1b[2J\nRefused\u{9b}";
    create_source(
        path,
        &format!("CREATE TABLE \"{name}\" (id integer PRIMARY KEY)"),
    );
    let statement = format!("SELECT \"{name}\";");
    std::fs::write(path.join("given"), &statement).expect("it can be written");
    let check = "proxy --check --db sqlite:shop.db --statements given";
    for line in ["doctor --db sqlite:shop.db", check] {
        let (Ok(report) | Err(report)) = run(path, line, b"");
        assert!(
            report.contains(r"table a\x1B[2J\nRefused\u009B (id"),
            "{report}"
        );
        assert!(!report.contains(['\x1b', '\u{9b}']), "{report}");
        assert!(!report.contains("\nRefused\\"), "{report}");
    }

    let (Ok(report) | Err(report)) = run(path, &format!("{check} --json"), b"");
    let expected = serde_json::to_string(statement.trim_end_matches(';')).expect("it is text");
    assert!(report.contains(&expected), "{report}");
}

tests! {
    secrets_and_host_rules_may_have_a_byte_order_mark: secrets_and_host_rules().await,
    startup_parameters_may_be_latin_1: startup_parameters().await,
}

tests! {
    #![ignore = "run by ./test"]
    password_file_may_have_latin_1_comments: password_files(),
}
