//! Databases behind a pooler: `pyql agent` works if connections keep their sessions, and otherwise
//! refuses to start.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use pyql_fixtures::{free_port, require};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio_postgres::Client;

use crate::harness::query::{answer, run};
use crate::harness::testbed::Testbed;
use crate::harness::wait::eventually;

/// The remedy in the message of a refusal.
const REMEDY: &str = "pool_mode = session";

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";

/// Counts what pyql could leave in a session or in the database. PgBouncer sets the name itself.
const LEFT_BEHIND: &str = "SELECT (SELECT count(*) FROM pg_prepared_statements)
    + (SELECT count(*) FROM pg_settings WHERE source = 'session' AND name <> 'application_name')
    + (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory')
    + (SELECT count(*) FROM pg_namespace WHERE nspname = 'pyql')";

/// A PgBouncer in front of the database `shop`.
struct PgBouncer {
    child: Child,
    port: u16,
    _directory: tempfile::TempDir,
}

impl PgBouncer {
    async fn start(server: u16, settings: &str) -> PgBouncer {
        let port = free_port();
        let directory = crate::directory();
        let file = directory.path().join("pgbouncer.ini");
        let text = format!(
            "[databases]\nshop = host=127.0.0.1 port={server} user=test\n[pgbouncer]\n\
             listen_addr = 127.0.0.1\nlisten_port = {port}\nauth_type = any\n\
             unix_socket_dir =\n{settings}\n"
        );
        std::fs::write(&file, text).expect("it can be written");
        for path in [directory.path(), file.as_path()] {
            std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).expect("it exists");
        }
        let mut command = Command::new(require("pgbouncer"));
        // It refuses to run as root.
        if file.metadata().expect("it exists").uid() == 0 {
            command.args(["-u", "nobody"]);
        }
        let started = command.arg(file).stderr(Stdio::null()).spawn();
        let pooler = PgBouncer {
            child: started.expect("PgBouncer is installed"),
            port,
            _directory: directory,
        };
        eventually("PgBouncer listens", async || {
            TcpStream::connect(("127.0.0.1", port)).await.is_ok()
        })
        .await;
        pooler
    }

    fn url(&self) -> String {
        format!("postgres://test@127.0.0.1:{}/shop", self.port)
    }

    /// Returns clients that each hold another session of the pool, in a transaction.
    async fn occupy(&self, sessions: usize) -> Vec<Client> {
        let mut clients = Vec::new();
        for _ in 0..sessions {
            let connected = tokio_postgres::connect(&self.url(), tokio_postgres::NoTls).await;
            let (client, connection) = connected.expect("PgBouncer serves");
            tokio::spawn(connection);
            run(&client, "BEGIN").await;
            clients.push(client);
        }
        clients
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns whether `pyql doctor` accepts a database, and its error.
async fn doctor(url: &str) -> (bool, String) {
    let mut command = Command::new(crate::program());
    command.args(["doctor", "--db", url]);
    let ran = tokio::task::spawn_blocking(move || command.output()).await;
    let ran = ran.expect("the thread ends").expect("it starts");
    let error = String::from_utf8_lossy(&ran.stderr).into_owned();
    (ran.status.success(), error)
}

async fn is_refused(testbed: &Testbed, url: &str) {
    let mut agent = testbed.serve(url, "refused", &[]);
    let said = agent.says("pyql agent is ready").await;
    let said = said.expect_err("it does not start");
    assert!(said.contains(REMEDY), "{said}");
    let (is_fine, said) = doctor(url).await;
    assert!(!is_fine && said.contains(REMEDY), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn pgbouncer_works_only_in_session_mode() {
    let testbed = Testbed::start().await;
    testbed.create("shop", TABLE).await;
    for (settings, sessions) in [
        ("pool_mode = transaction\ndefault_pool_size = 1", 1),
        ("pool_mode = transaction", 2),
        ("pool_mode = transaction\nserver_round_robin = 1", 2),
    ] {
        let pooler = PgBouncer::start(testbed.port(), settings).await;
        for client in pooler.occupy(sessions).await {
            run(&client, "COMMIT").await;
        }
        is_refused(&testbed, &pooler.url()).await;
        for client in &pooler.occupy(sessions).await {
            assert_eq!(answer(client, LEFT_BEHIND).await, "0", "{settings}");
        }
    }

    // pyql's settings must get through, although the pooler refuses them in a startup message.
    let restrict = "ALTER DATABASE shop SET default_transaction_read_only = on";
    run(&testbed.database("postgres").await, restrict).await;
    let pooler = PgBouncer::start(testbed.port(), "pool_mode = session").await;
    let url = pooler.url();
    let (is_fine, said) = doctor(&url).await;
    assert!(is_fine, "{said}");
    // The second agent gets the sessions of the first, which is killed.
    for change in [
        "INSERT INTO t VALUES (2)",
        "ALTER TABLE t ADD n int; UPDATE t SET n = id",
    ] {
        let joined = testbed.join_at(&url, "shop", "shop", &["--action=init"]);
        let _agent = joined.await.expect("it joins");
        testbed.is_in_sync("shop").await.expect("it is filled");
        let client = testbed.client("shop").await;
        run(&client, "SET default_transaction_read_only = off").await;
        run(&client, change).await;
        assert_eq!(testbed.differences("shop", &["t"]).await, [""; 0]);
    }
}

/// Starts a proxy through which each client logs in to MySQL by itself, but has its commands run
/// in one session for all. It serves one command at a time. Returns its port.
async fn multiplex(server: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    let shared = Arc::new(Mutex::new(None));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve_multiplexed(client, server, shared.clone()));
        }
    });
    port
}

/// A command of a client, and where its answers go.
type Request = (Vec<u8>, mpsc::UnboundedSender<Vec<u8>>);

async fn serve_multiplexed(
    mut client: TcpStream,
    server: u16,
    shared: Arc<Mutex<Option<mpsc::UnboundedSender<Request>>>>,
) -> Option<()> {
    const QUIT: [u8; 5] = [1, 0, 0, 0, 1];
    let (own, requests) = mpsc::unbounded_channel();
    let (answer, mut answers) = mpsc::unbounded_channel();
    let session = TcpStream::connect(("127.0.0.1", server)).await.ok()?;
    tokio::spawn(run_session(session, requests, answer.clone()));
    let mut buffer = [0; 4096];
    loop {
        tokio::select! {
            bytes = answers.recv() => client.write_all(&bytes?).await.ok()?,
            read = client.read(&mut buffer) => {
                let packet = buffer[..read.ok()?].to_vec();
                if packet == QUIT {
                    return None;
                }
                // Only the packets of a login have a sequence number other than 0.
                let session = match packet.get(3)? {
                    0 => shared.lock().await.get_or_insert(own.clone()).clone(),
                    _ => own.clone(),
                };
                session.send((packet, answer.clone())).ok()?;
            }
        }
    }
}

/// Sends requests to the server, and all that it says to the sender of the last one.
async fn run_session(
    mut session: TcpStream,
    mut requests: mpsc::UnboundedReceiver<Request>,
    mut answer: mpsc::UnboundedSender<Vec<u8>>,
) -> Option<()> {
    let mut buffer = [0; 4096];
    loop {
        tokio::select! {
            request = requests.recv() => {
                let (packet, sender) = request?;
                answer = sender;
                session.write_all(&packet).await.ok()?;
            }
            read = session.read(&mut buffer) => {
                let length = read.ok().filter(|length| *length > 0)?;
                answer.send(buffer[..length].to_vec()).ok()?;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn multiplexing_proxy_for_mysql_is_refused() {
    let testbed = Testbed::start().await;
    testbed.mysql().create("shop", "");
    let port = multiplex(testbed.mysql().port).await;
    let url = format!("mysql://root@127.0.0.1:{port}/shop?sslmode=disable");
    is_refused(&testbed, &url).await;
    assert_eq!(testbed.mysql().run("shop", "SHOW TABLES"), "");
}
