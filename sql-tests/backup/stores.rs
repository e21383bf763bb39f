//! Directories and S3: damage, resumption, schedules and retention.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Bytes;
use axum::extract::{Query, Request, State};
use axum::http::header::{AUTHORIZATION, ETAG};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::middleware::map_response;
use axum::response::Response;
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use pyql_fixtures::send_signal;
use sha2::{Digest, Sha256};

use super::archive::{KEY, as_admin, directory, files, founder, is_archived};
use super::{Tool, databases, dumped};
use crate::harness::group::{Group, PASSWORD};
use crate::harness::query::{answer, run};
use crate::harness::sandbox::{Sandbox, has_logged, http};
use crate::harness::wait::eventually;

const SECRET: &str = "not-to-be-shown";

/// A bucket in memory with Object Lock. It checks no signatures, and lists two names at a time.
#[derive(Default)]
pub(super) struct Bucket {
    files: BTreeMap<String, Bytes>,
    /// The end of the names of files that it refuses.
    refused: Option<&'static str>,
    refuses_deletions: bool,
    refusals: usize,
    /// The errors with which it will answer the next requests, the last one first.
    outages: Vec<(StatusCode, &'static str)>,
    writes: usize,
}

impl Bucket {
    /// The number of files with a word in their paths.
    fn count(&self, word: &str) -> usize {
        self.files.keys().filter(|key| key.contains(word)).count()
    }
}

type Shared = Arc<Mutex<Bucket>>;

async fn serve(
    State(bucket): State<Shared>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    Query(query): Query<BTreeMap<String, String>>,
    body: Bytes,
) -> (StatusCode, Bytes) {
    let mut bucket = bucket.lock();
    let key = uri.path().strip_prefix("/bucket/").unwrap_or_default();
    let signature = headers[AUTHORIZATION].to_str().expect("it is ASCII");
    let error = |status, code| {
        (
            status,
            format!("<Error><Code>{code}</Code>{signature}</Error>").into(),
        )
    };
    if let Some((status, code)) = bucket.outages.pop() {
        return error(status, code);
    }
    let checksum = headers.get("x-amz-checksum-sha256");
    let has_checksum =
        checksum.is_some_and(|given| *given == STANDARD.encode(Sha256::digest(&body)));
    match method {
        Method::PUT if !has_checksum => return error(StatusCode::BAD_REQUEST, "InvalidRequest"),
        Method::PUT if bucket.refused.is_some_and(|suffix| key.ends_with(suffix)) => {
            bucket.refusals += 1;
            return error(StatusCode::FORBIDDEN, "AccessDenied");
        }
        Method::PUT => {
            bucket.files.insert(key.to_owned(), body);
            bucket.writes += 1;
        }
        Method::DELETE if bucket.refuses_deletions => {
            return error(StatusCode::FORBIDDEN, "AccessDenied");
        }
        Method::DELETE => drop(bucket.files.remove(key)),
        _ if key.is_empty() => return (StatusCode::OK, listing(&bucket, &query).into()),
        _ => {
            let found = bucket
                .files
                .get(key)
                .map(|content| (StatusCode::OK, content.clone()));
            return found.unwrap_or_else(|| error(StatusCode::NOT_FOUND, "NoSuchKey"));
        }
    }
    (StatusCode::OK, Bytes::new())
}

fn listing(bucket: &Bucket, query: &BTreeMap<String, String>) -> String {
    let prefix = &query["prefix"];
    let after = query.get("continuation-token");
    let below = bucket.files.keys().filter_map(|key| {
        key.strip_prefix(prefix)
            .map(|rest| rest.split_inclusive('/').next().unwrap_or(rest))
    });
    let mut names: Vec<_> = below
        .filter(|name| after.is_none_or(|after| *name > after.as_str()))
        .collect();
    names.dedup();
    let mut xml =
        String::from("<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">");
    for name in names.iter().take(2) {
        xml += &if name.ends_with('/') {
            format!("<CommonPrefixes><Prefix>{prefix}{name}</Prefix></CommonPrefixes>")
        } else {
            format!(
                "<Contents><Key>{prefix}{name}</Key><ETag>e</ETag><Size>1</Size><LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>"
            )
        };
    }
    if names.len() > 2 {
        xml += &format!(
            "<NextContinuationToken>{}</NextContinuationToken>",
            names[1]
        );
    }
    xml + "</ListBucketResult>"
}

/// Serves a bucket, and credentials as a container gets them. Returns it with its URL.
pub(super) async fn start_bucket() -> (Shared, String) {
    let bucket = Shared::default();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port is free");
    let routes = axum::Router::new()
        .route("/role", get(role))
        .fallback(serve)
        .layer(map_response(|response: Response| async {
            ([(ETAG, "e")], response)
        }));
    let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(axum::serve(listener, routes.with_state(bucket.clone())).into_future());
    (bucket, endpoint)
}

/// The shell command after which a node archives to a bucket, with the key in a directory.
fn archiving(endpoint: &str, directory: &Path) -> String {
    format!(
        "export AWS_ENDPOINT_URL={endpoint} AWS_CONTAINER_CREDENTIALS_FULL_URI={endpoint}/role \
        PYQL_ARCHIVE=s3://bucket/a PYQL_ARCHIVE_KEY_FILE={}/key",
        directory.display()
    )
}

async fn role() -> String {
    let credentials = serde_json::json!({
        "AccessKeyId": SECRET, "SecretAccessKey": SECRET, "Token": SECRET, "Expiration": "2999-01-01T00:00:00Z",
    });
    credentials.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn archive_in_s3_is_written_with_a_role_and_read_with_a_profile() {
    let (_, endpoint) = start_bucket().await;
    let directory = crate::directory();
    let path = |name: &str| directory.path().join(name).display().to_string();
    std::fs::write(path("key"), KEY).expect("it can be written");
    let profile =
        format!("[default]\naws_access_key_id = {SECRET}\naws_secret_access_key = {SECRET}\n");
    std::fs::write(path("profiles"), profile).expect("it can be written");
    let flags = [
        "--peer=127.0.0.1:0".to_owned(),
        "--init".to_owned(),
        format!("--admin-password={PASSWORD}"),
        "--archive=s3://bucket/a".to_owned(),
        format!("--archive-key-file={}", path("key")),
    ];
    let variables = format!(
        "export AWS_ENDPOINT_URL={endpoint} AWS_CONTAINER_CREDENTIALS_FULL_URI={endpoint}/role"
    );
    let mut old = Sandbox::node_after(&variables, &directory.path().join("old"), &flags);
    run(&as_admin(&old, "pyql").await, "CREATE DATABASE shop").await;
    is_archived(std::slice::from_ref(&old)).await;
    // The second is within the interval, and is archived when the node stops.
    for sql in ["CREATE TABLE t (a int)", "INSERT INTO t VALUES (7)"] {
        run(&as_admin(&old, "shop").await, sql).await;
    }
    assert!(old.terminate());

    let new = founder(&directory.path().join("new"), &[]);
    let mut tool = Tool::new(&new, "admin", PASSWORD);
    tool.variables.extend([
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_SHARED_CREDENTIALS_FILE", path("profiles")),
    ]);
    tool.says(
        &format!(
            "archive restore --from s3://bucket/a --key-file {}",
            path("key")
        ),
        "admin/shop has",
    );
    assert_eq!(answer(&as_admin(&new, "shop").await, "TABLE t").await, "7");
    assert!(!has_logged(SECRET));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn backup_to_the_archive_outlasts_its_leader_and_the_deletion_of_its_copy() {
    let (bucket, endpoint) = start_bucket().await;
    let mut group = Group::start(3).await;
    let fill = "CREATE TABLE big AS SELECT repeat('x', 100000) FROM generate_series(1, 90)";
    run(&group.nodes[0].client().await, fill).await;
    run(&group.admin(0).await, "CALL pyql.pause_balancer()").await;
    bucket.lock().refused = Some("-000001");
    let directory = directory();
    let archives = archiving(&endpoint, directory.path());
    for node in 0..3 {
        assert!(group.nodes[node].terminate());
        group.nodes[node].restart_after(&archives);
        group.is_whole().await;
    }
    let count = |word| bucket.lock().count(word);
    eventually("the first piece", async || bucket.lock().refusals > 0).await;
    // The removal of a replica, and its repair, delete its copies.
    let stored = group.nodes.iter().flat_map(|node| files(node.data(), ""));
    let copies = stored.filter(|path| {
        let ending = path.extension().unwrap_or_default().to_string_lossy();
        ending.starts_with("copy-") || ending.starts_with("fetched-")
    });
    assert!(copies.flat_map(std::fs::remove_file).count() > 0);
    let admin = group.admin(0).await;
    let follower =
        "SELECT min(node) FROM pyql.members WHERE cluster = 'company' AND state = 'follower'";
    let follower = answer(&admin, follower).await;
    run(
        &admin,
        &format!("CALL pyql.move_leader({follower}, 'company')"),
    )
    .await;
    let pieces = count("/copy-");
    bucket.lock().refused = None;
    is_archived(&group.nodes).await;
    assert_eq!((count("/copy-"), count("/backup-")), (pieces + 1, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn archive_gets_its_backups_although_s3_refuses_and_loses_files() {
    let (bucket, endpoint) = start_bucket().await;
    bucket.lock().refuses_deletions = true;
    bucket.lock().refused = Some("-000000");
    let directory = directory();
    let flags = [
        "--peer=127.0.0.1:0",
        "--init",
        &format!("--admin-password={PASSWORD}"),
        "--backup-every=1s",
        "--archive-keep=1s",
        "--archive-log-every=200ms",
    ];
    let variables = archiving(&endpoint, directory.path());
    let data = directory.path().join("data");
    let node = Sandbox::node_after(&variables, &data, &flags.map(str::to_owned));
    run(&as_admin(&node, "pyql").await, "CREATE DATABASE shop").await;
    eventually("the first piece", async || bucket.lock().refusals > 2).await;
    assert!(
        !node
            .metrics()
            .await
            .contains("\npyql_archive_lag_seconds 0.0\n")
    );
    bucket.lock().refused = None;

    let shop = as_admin(&node, "shop").await;
    run(&shop, "CREATE TABLE t (a int)").await;
    eventually("backups beyond those that have expired", async || {
        run(&shop, "INSERT INTO t VALUES (1)").await;
        bucket.lock().count("/backup-") > 4
    })
    .await;
    Tool::new(&node, "admin", PASSWORD).fails("doctor", "expired files are not deleted");
    // The first backup may still be due to the writes.
    for _ in 0..3 {
        bucket.lock().files.retain(|key, _| !key.contains("/copy-"));
        eventually("another backup", async || bucket.lock().count("/copy-") > 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn failing_upload_does_not_block_other_backups() {
    let (bucket, endpoint) = start_bucket().await;
    let directory = directory();
    let mut node = founder(&directory.path().join("data"), &[]);
    run(&as_admin(&node, "pyql").await, "CREATE DATABASE large").await;
    let fill = "CREATE TABLE big AS SELECT repeat('x', 100000) FROM generate_series(1, 90)";
    run(&as_admin(&node, "large").await, fill).await;
    assert!(node.terminate());
    // Only the large database has a second piece.
    bucket.lock().refused = Some("-000001");
    let variables = archiving(&endpoint, directory.path());
    node.restart_after(&format!("export PYQL_BACKUP_EVERY=1s; {variables}"));
    eventually("a refusal", async || bucket.lock().refusals > 0).await;
    run(&as_admin(&node, "pyql").await, "CREATE DATABASE small").await;
    eventually("a backup", async || bucket.lock().count("/backup-") > 0).await;
}

/// The command line of the sandbox's user, with access to the bucket at `endpoint`.
fn tool_for_bucket(sandbox: &Sandbox, endpoint: String) -> Tool {
    let mut tool = Tool::new(sandbox, "demo", "demo1234");
    tool.variables.extend([
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_ACCESS_KEY_ID", SECRET.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
    ]);
    tool
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn interrupted_s3_backup_resumes() {
    let (bucket, endpoint) = start_bucket().await;
    let sandbox = Sandbox::start();
    let tool = tool_for_bucket(&sandbox, endpoint);
    let backup = "backup --database company --to s3://bucket/a/b";
    tool.fails(&format!("{backup}/../c"), "cannot have the parts");
    let before = dumped(&sandbox, "company");
    bucket.lock().refused = Some("04");
    assert!(!tool.fails(backup, "AccessDenied").contains(SECRET));
    tool.says("backup list --from s3://bucket/a/b", "unfinished");
    tool.fails(
        "restore --from s3://bucket/a/b --database copy",
        "no complete backup",
    );
    run(&sandbox.client().await, "DELETE FROM stocks").await;
    bucket.lock().refused = None;
    bucket.lock().outages = vec![(StatusCode::SERVICE_UNAVAILABLE, "SlowDown")];
    tool.says(backup, "at part 4");
    let count = bucket.lock().files.len();
    assert_eq!(bucket.lock().writes, count);
    tool.says(
        "restore --from s3://bucket/a/b --database copy",
        "has the state",
    );
    assert_eq!(dumped(&sandbox, "copy"), before);
    tool.says(&format!("{backup} --keep 1"), "deleted company-");
    // The table `stocks` has no part any more.
    assert_eq!(bucket.lock().files.len(), count - 1);
    tool.says("backup verify --from s3://bucket/a/b", "intact");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn only_transient_refusals_of_s3_are_retried() {
    let (bucket, endpoint) = start_bucket().await;
    let sandbox = Sandbox::start();
    let tool = tool_for_bucket(&sandbox, endpoint);
    let backup = "backup --database company --to s3://bucket/a";
    for outage in [
        (StatusCode::BAD_REQUEST, "RequestTimeout"),
        (StatusCode::REQUEST_TIMEOUT, ""),
        (StatusCode::CONFLICT, "OperationAborted"),
    ] {
        bucket.lock().outages = vec![outage];
        tool.says(backup, "backed up company");
    }
    bucket.lock().outages = vec![(StatusCode::BAD_REQUEST, "InvalidBucketName")];
    tool.fails(backup, "InvalidBucketName");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn damage_is_noticed_and_a_restore_resumes() {
    let sandbox = Sandbox::start();
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    let company = sandbox.client().await;
    let backed_up = dumped(&sandbox, "company");
    let name = tool.backup("here");
    run(&company, "DELETE FROM stocks").await;
    let changed = dumped(&sandbox, "company");
    let verify = "backup verify --from here";
    let restore = "restore --from here --database company --replace";
    let file = |part: &str| tool.path("here").join(&name).join(part);
    for (part, offset) in [
        ("00000000", 50),
        ("00000001", 9),
        ("00000003", 30),
        ("00000003", 45),
        ("end", 70),
    ] {
        let intact = std::fs::read(file(part)).expect("it is there");
        let mut flipped = intact.clone();
        flipped[offset] ^= 1;
        std::fs::write(file(part), flipped).expect("it can be written");
        tool.fails(verify, "wrong checksum");
        tool.fails(restore, "the backup is damaged");
        std::fs::write(file(part), intact).expect("it can be written");
    }
    std::fs::rename(file("00000005"), tool.path("away")).expect("it can be moved");
    tool.fails(verify, "part 5 is missing");
    tool.fails("restore --from here --database copy", "part 5 is missing");
    std::fs::rename(tool.path("away"), file("00000005")).expect("it can be moved");
    tool.says(verify, "intact");
    tool.fails(
        "backup --database company --to - | { cat >whole; head -c $(($(wc -c <whole) - 1)) whole; } \
         | $PYQL backup verify --from -",
        "ends too early",
    );
    assert_eq!(dumped(&sandbox, "company"), changed);
    assert_eq!(databases(&company).await, "company");
    tool.says(
        "restore --from here --database copy",
        "resuming after part 4",
    );
    tool.says(restore, "resuming after part 5");
    assert_eq!(
        [dumped(&sandbox, "company"), dumped(&sandbox, "copy")],
        [backed_up.clone(), backed_up]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn scheduled_backups_follow_retention() {
    let sandbox = Sandbox::start();
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    run(&sandbox.client().await, "CREATE DATABASE other").await;
    tool.says("backup --database other --to here", "backed up other");
    let mut command = tool.command("backup --database company --to here --every 100ms --keep 2");
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    let output = BufReader::new(child.stdout.take().expect("it is piped"));
    let names: Vec<_> = output.lines().map_while(Result::ok).take(4).collect();
    send_signal(&child, "-TERM");
    assert!(child.wait().expect("it ends").success() && names.len() == 4);
    let listed = tool.says("backup list --from here", "demo/other");
    assert!(!listed.contains(&names[0]), "{listed}");
    let last = tool.backup("here");
    tool.says("backup --database company --to here --keep 2", "deleted");
    let listed = tool.says("backup list --from here", &last);
    assert_eq!(listed.matches("demo/company").count(), 2, "{listed}");
    tool.fails("restore --from here --database copy", "several databases");
    tool.says(
        &format!("restore --from here --database copy --backup {last}"),
        "has the state",
    );
    tool.says(&format!("backup verify --from here/{last}"), "intact");
}

/// Serves `routes` on a free port, and returns its address.
async fn listen(routes: axum::Router) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(axum::serve(listener, routes).into_future());
    address
}

/// Passes a call on to the node at `url`.
async fn forward(url: &str, request: Request) -> (StatusCode, Bytes) {
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await;
    let call = http().request(head.method, format!("{url}{}", head.uri));
    let answer = call.headers(head.headers).body(body.expect("a body"));
    let answer = answer.send().await.expect("the node answers");
    (answer.status(), answer.bytes().await.expect("a body"))
}

/// Passes a call on to the node at `url`, and adds the warning of a leader that could not restore
/// the backup. No schema is known that causes it.
async fn add_warning(State(url): State<String>, request: Request) -> (StatusCode, Vec<u8>) {
    let (status, body) = forward(&url, request).await;
    match serde_json::from_slice::<serde_json::Value>(&body) {
        Ok(mut progress) if progress.get("notes").is_some() => {
            progress["notes"] = serde_json::json!(["it could not be restored"]);
            (status, progress.to_string().into_bytes())
        }
        _ => (status, body.to_vec()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn backup_that_cannot_be_restored_replaces_no_other() {
    let sandbox = Sandbox::start();
    let routes = axum::Router::new().fallback(add_warning);
    let address = listen(routes.with_state(sandbox.url())).await;
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    let good = tool.backup("here");
    let backup = "backup --database company --to here --keep 1";
    tool.fails(&format!("{backup} --url {address}"), "cannot restore it");
    tool.says("backup list --from here", &good);
    tool.says(backup, &format!("deleted {good}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn piped_backup_begins_again_if_its_job_is_lost_before_the_first_part() {
    let sandbox = Sandbox::start();
    let url = sandbox.url();
    let is_first = Arc::new(AtomicBool::new(true));
    // A new leader knows no job of its predecessor, just as a node knows none that was ended.
    let lose_first_job = async move |request: Request| {
        if let Some(job) = request.uri().path().strip_suffix("/parts/0")
            && is_first.swap(false, Ordering::Relaxed)
        {
            let end = http().delete(format!("{url}{job}"));
            let ended = end.headers(request.headers().clone()).send().await;
            assert!(ended.expect("the node answers").status().is_success());
        }
        forward(&url, request).await
    };
    let address = listen(axum::Router::new().fallback(lose_first_job)).await;
    let tool = Tool::new(&sandbox, "demo", "demo1234");

    let backup = format!("backup --database company --to - --url {address} > piped");
    tool.says(&backup, "begins again");

    tool.says("restore --from - --database copy < piped", "has the state");
    assert_eq!(dumped(&sandbox, "copy"), dumped(&sandbox, "company"));
    for outcome in [r#""failed" code="57014""#, r#""done""#] {
        let line = format!(r#"action="backup" outcome={outcome}"#);
        eventually(&line, async || has_logged(&line)).await;
    }
}
