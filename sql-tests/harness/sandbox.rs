//! A server for tests: runs the real program on free ports, and kills it on
//! drop. It is a sandbox, or a node of a group.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use pyql_base::platform::testing::{ProcessUsage, process_usage};
use pyql_fixtures::send_signal;

use super::wire::Login;

/// The directory for the servers' log messages, with one file for each start.
const LOGS: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/logs");

/// The time limit for a sandbox to accept connections.
const START_MAX: Duration = Duration::from_secs(30);

/// The time limit for a clean exit.
const STOP_MAX: Duration = Duration::from_secs(20);

/// A shell command after which a debug build shortens its periodic waits. The test must also pass with
/// the usual waits, which a release build keeps.
pub(crate) const SHORT_WAITS: &str = "export PYQL_TEST_SHORT_WAITS=1";

pub(crate) struct Sandbox {
    child: Child,
    pub(crate) log: ServerLog,
    pub(crate) pg: u16,
    pub(crate) http: u16,
    data: Option<PathBuf>,
    extra: Vec<String>,
    shell: String,
    command: &'static str,
}

impl Sandbox {
    /// Starts a sandbox with a temporary directory.
    pub(crate) fn start() -> Sandbox {
        Sandbox::launch("sandbox", None, &[], ":")
    }

    /// Starts a node of a group on a directory.
    pub(crate) fn node(data: &Path, extra: &[String]) -> Sandbox {
        Sandbox::launch("node", Some(data), extra, ":")
    }

    /// Starts a node after a shell command, which can set variables.
    pub(crate) fn node_after(shell: &str, data: &Path, extra: &[String]) -> Sandbox {
        Sandbox::launch("node", Some(data), extra, shell)
    }

    /// Starts a sandbox that does not keep its data and uses this directory for
    /// temporary files.
    pub(crate) fn start_in(temporary: &Path) -> Sandbox {
        Sandbox::launch(
            "sandbox",
            None,
            &[],
            &format!("export TMPDIR='{}'", temporary.display()),
        )
    }

    /// Starts a sandbox on a directory, which may contain data of an earlier
    /// run.
    pub(crate) fn on(data: &Path) -> Sandbox {
        Sandbox::launch("sandbox", Some(data), &[], ":")
    }

    /// Starts a sandbox on a directory with additional flags.
    pub(crate) fn with(data: &Path, extra: &[String]) -> Sandbox {
        Sandbox::launch("sandbox", Some(data), extra, ":")
    }

    /// Starts a sandbox on a directory after a shell command, which can set a
    /// limit or variables.
    pub(crate) fn after(shell: &str, data: &Path) -> Sandbox {
        Sandbox::launch("sandbox", Some(data), &[], shell)
    }

    fn launch(kind: &'static str, data: Option<&Path>, extra: &[String], shell: &str) -> Sandbox {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("{shell}; exec \"$0\" \"$@\"")])
            .arg(crate::program())
            .args([kind, "--pg", "127.0.0.1:0", "--http", "127.0.0.1:0"])
            .args(extra)
            // The admin gets no access to the sample data, as with any other user's database.
            .env("PYQL_TEST_UNSHARED", "1")
            .env("RUST_BACKTRACE", "1");
        if let Some(data) = data {
            command.arg("--data").arg(data);
        }
        let log = ServerLog::create();
        let child = command
            .stdout(Stdio::piped())
            .stderr(log.writer())
            .spawn()
            .expect("pyql starts");
        // It is owned before it is waited for, so that it is killed if that fails.
        let mut sandbox = Sandbox {
            child,
            log,
            pg: 0,
            http: 0,
            data: data.map(Path::to_owned),
            extra: extra.to_vec(),
            shell: shell.to_owned(),
            command: kind,
        };
        (sandbox.pg, sandbox.http) = ports(&mut sandbox.child);
        sandbox
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Starts the program again on the same directory after a kill.
    pub(crate) fn restart(&mut self) {
        let data = self.data.as_deref();
        let again = Sandbox::launch(self.command, data, &self.extra, &self.shell);
        let old = std::mem::replace(self, again);
        drop(old);
    }

    /// Starts the program again, from now on after another shell command.
    pub(crate) fn restart_after(&mut self, shell: &str) {
        shell.clone_into(&mut self.shell);
        self.restart();
    }

    /// Stops the program with SIGTERM. Returns whether it exited cleanly.
    pub(crate) fn terminate(&mut self) -> bool {
        if self.lives() {
            self.signal("-TERM");
        }
        let deadline = Instant::now() + STOP_MAX;
        while Instant::now() < deadline {
            if let Ok(Some(status)) = self.child.try_wait() {
                return status.success();
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        false
    }

    /// Whether the program still runs.
    pub(crate) fn lives(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// The memory, files and threads that the program holds.
    pub(crate) fn usage(&self) -> ProcessUsage {
        process_usage(self.child.id()).expect("the program runs")
    }

    /// The directory on which the program was started.
    pub(crate) fn data(&self) -> &Path {
        self.data.as_deref().expect("it was given a directory")
    }

    /// The resident memory of the program.
    pub(crate) fn memory_mib(&self) -> u64 {
        self.usage().resident_bytes >> 20
    }

    /// Returns the port for PostgreSQL clients, and a login.
    pub(crate) fn address(&self) -> (u16, Login) {
        (self.pg, Login::demo())
    }

    /// Sends a signal, such as `-STOP`.
    pub(crate) fn signal(&self, signal: &str) {
        send_signal(&self.child, signal);
    }

    /// The value of a counter, whose name includes its labels.
    pub(crate) async fn metric(&self, name: &str) -> Option<u64> {
        let text = self.metrics().await;
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    }

    /// The page of all metrics.
    pub(crate) async fn metrics(&self) -> String {
        metrics_at(&self.url()).await
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.http)
    }

    /// Connects as the user `demo` to the data cluster `company`.
    pub(crate) async fn client(&self) -> tokio_postgres::Client {
        self.client_as("demo", "demo1234", "company")
            .await
            .expect("the user can log in")
    }

    pub(crate) async fn client_as(
        &self,
        user: &str,
        password: &str,
        database: &str,
    ) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
        let mut config = tokio_postgres::Config::new();
        config
            .host("127.0.0.1")
            .port(self.pg)
            .user(user)
            .password(password)
            .dbname(database);
        let (client, connection) = config.connect(tokio_postgres::NoTls).await?;
        #[allow(clippy::disallowed_methods)] // ends with its client
        tokio::spawn(connection);
        Ok(client)
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", logs());
        }
        self.kill();
    }
}

/// The log file of a node or an agent, named after the running test.
///
/// A server survives the panic of a task, so a test would rarely notice it. Dropping the log
/// therefore fails the test if the server has logged a panic.
pub(crate) struct ServerLog {
    path: PathBuf,
    file: File,
}

impl ServerLog {
    pub(crate) fn create() -> ServerLog {
        let path = log_path();
        let file = File::create(&path).expect("a log can be made");
        ServerLog { path, file }
    }

    /// Returns a handle for the standard error or standard output of the server.
    pub(crate) fn writer(&self) -> File {
        self.file.try_clone().expect("a file can be shared")
    }

    /// Returns everything that the server has logged so far.
    pub(crate) fn text(&self) -> String {
        let bytes = std::fs::read(&self.path).expect("the log can be read");
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for ServerLog {
    fn drop(&mut self) {
        // A second panic would abort all tests of this process.
        if std::thread::panicking() {
            return;
        }
        let text = self.text();
        let path = self.path.display();
        for sign in ["panicked at ", "invariant violated at "] {
            if let Some((_, message)) = text.split_once(sign) {
                panic!("see {path}: a server has logged: {sign}{message:.2000}");
            }
        }
    }
}

#[test]
fn logged_panic_fails_the_test() {
    use std::io::Write;

    let log = ServerLog::create();
    writeln!(log.writer(), "thread 'worker' panicked at lib.rs:1:1:").unwrap();
    assert!(std::panic::catch_unwind(|| drop(log)).is_err());
}

/// The settings of an HTTP client. reqwest needs a provider for TLS, even if it is not
/// used.
pub(crate) fn http_builder() -> reqwest::ClientBuilder {
    pyql_base::tls::install_provider();
    // Reading the root certificates takes longer than most requests.
    let builder = reqwest::Client::builder().tls_certs_only([]);
    // The hosts that tests make are not behind the machine's HTTP proxy.
    builder.no_proxy()
}

pub(crate) fn http() -> reqwest::Client {
    http_builder().build().expect("the settings are valid")
}

/// The page of all metrics of the node or proxy whose REST API has this URL.
pub(crate) async fn metrics_at(url: &str) -> String {
    let page = http().get(format!("{url}/metrics")).send().await;
    page.expect("it answers").text().await.expect("it is text")
}

/// Returns another path for a log file of the running test.
pub(crate) fn log_path() -> PathBuf {
    static STARTED: AtomicUsize = AtomicUsize::new(1);
    let number = STARTED.fetch_add(1, Ordering::Relaxed);
    std::fs::create_dir_all(LOGS).expect("a directory for logs can be made");
    PathBuf::from(format!("{LOGS}/{}.{number}.log", test_name()))
}

/// The running test and its process, since the logs of earlier runs stay.
fn test_name() -> String {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("unnamed").replace("::", ".");
    format!("{name}.{}", std::process::id())
}

/// Returns a message that says where the log files of this test's servers are.
pub(crate) fn logs() -> String {
    format!("the servers' messages: {LOGS}/{}.*.log", test_name())
}

/// Whether a server of this test has logged a text.
pub(crate) fn has_logged(text: &str) -> bool {
    let own = format!("{}.", test_name());
    let files = std::fs::read_dir(LOGS).into_iter().flatten().flatten();
    let mut own = files.filter(|file| file.file_name().to_string_lossy().starts_with(&own));
    own.any(|file| std::fs::read_to_string(file.path()).is_ok_and(|log| log.contains(text)))
}

/// Reads the ports from the commands that the sandbox prints.
fn ports(child: &mut Child) -> (u16, u16) {
    let out = child.stdout.take().expect("its output is piped");
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for line in BufReader::new(out).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let deadline = Instant::now() + START_MAX;
    let mut pg = None;
    let mut http = None;
    while pg.is_none() || http.is_none() {
        let left = deadline.saturating_duration_since(Instant::now());
        let line = receiver
            .recv_timeout(left)
            .expect("the sandbox prints its addresses");
        let number = |text: &str| -> Option<u16> {
            text.chars()
                .take_while(char::is_ascii_digit)
                .collect::<String>()
                .parse()
                .ok()
        };
        let pg_port = line.split_once(" port=");
        if let Some((_, rest)) = pg_port.or(line.split_once("PostgreSQL: 127.0.0.1:")) {
            pg = number(rest);
        }
        if let Some((_, rest)) = line.split_once("://127.0.0.1:") {
            http = number(rest);
        }
    }
    (pg.expect("found"), http.expect("found"))
}
