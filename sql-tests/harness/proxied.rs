//! Runs `pyql proxy` in front of databases, and kills it on drop.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use tokio_postgres::Client;

use super::group::PASSWORD;
use super::query::becomes;
use super::sandbox::{Sandbox, ServerLog, metrics_at};
use super::wait::eventually;

/// A running `pyql proxy`.
pub(crate) struct Proxied {
    child: Child,
    pub(crate) log: ServerLog,
    /// The address on which it listens for SQL clients.
    host: String,
    pub(crate) pg: u16,
    pub(crate) http: u16,
    /// The URL of the REST API, without a path.
    pub(crate) rest: String,
    /// The flags that name the databases. A restart uses them again.
    pub(crate) databases: Vec<String>,
    pub(crate) flags: Vec<String>,
    /// The value of `RUST_LOG` from the next restart on.
    pub(crate) log_filter: Option<&'static str>,
    /// The user, the password and the database of the application, encoded for a URL.
    login: [String; 3],
    directory: TempDir,
}

impl Proxied {
    /// Starts a proxy on a new directory, and waits until all databases are in sync.
    pub(crate) async fn start(database: &str, mirrors: &[&str]) -> Proxied {
        let started = Proxied::try_start(database, mirrors, &[]).await;
        started.unwrap_or_else(|said| panic!("the proxy has ended: {said}"))
    }

    /// Like [`Proxied::start`], with more flags. Returns the messages of a proxy that ends.
    pub(crate) async fn try_start(
        database: &str,
        mirrors: &[&str],
        flags: &[&str],
    ) -> Result<Proxied, String> {
        Proxied::try_start_program(crate::program(), database, mirrors, flags).await
    }

    /// Like [`Proxied::try_start`], with another binary. A restart runs the binary under test.
    pub(crate) async fn try_start_program(
        program: &str,
        database: &str,
        mirrors: &[&str],
        flags: &[&str],
    ) -> Result<Proxied, String> {
        let proxy = Proxied::try_launch(program, database, mirrors, flags).await?;
        proxy.await_sync().await;
        Ok(proxy)
    }

    /// Like [`Proxied::try_start_program`], but does not wait for the replicas to be in sync.
    pub(crate) async fn try_launch(
        program: &str,
        database: &str,
        mirrors: &[&str],
        flags: &[impl ToString],
    ) -> Result<Proxied, String> {
        let mut databases = vec![format!("--db={database}")];
        databases.extend(mirrors.iter().map(|mirror| format!("--mirror={mirror}")));
        let directory = crate::directory();
        let mut flags: Vec<_> = flags.iter().map(ToString::to_string).collect();
        flags.push(format!("--data={}/data", directory.path().display()));
        let (child, log) = spawn(program, &databases, &flags, None);
        let mut proxy = Proxied {
            child,
            log,
            host: String::new(),
            pg: 0,
            http: 0,
            rest: String::new(),
            databases,
            flags,
            log_filter: None,
            login: Default::default(),
            directory,
        };
        proxy.await_ready().await?;
        Ok(proxy)
    }

    async fn await_ready(&mut self) -> Result<(), String> {
        let ready = "highly available";
        eventually("the proxy is ready, or ends", async || {
            self.log.text().contains(ready) || self.has_ended()
        })
        .await;
        let said = self.log.text();
        if !said.contains(ready) {
            return Err(said);
        }
        let after =
            |start: &str, end: char| Some(said.split_once(start)?.1.split_once(end)?.0.to_owned());
        let url = |text: Option<String>| {
            reqwest::Url::parse(&text.expect("it is printed")).expect("it is a URL")
        };
        let pg = url(after("  psql ", '\n'));
        let rest = url(after("REST: ", '\n'));
        (self.pg, self.http) = pg.port().zip(rest.port()).expect("both have ports");
        self.host = pg.host_str().expect("it has a host").to_owned();
        self.rest = rest.origin().ascii_serialization();
        let given = url(self.databases[0].strip_prefix("--db=").map(str::to_owned));
        let generated = after(&format!("The password of \"{}\" is ", pg.username()), ';');
        let password = given.password().map(str::to_owned).or(generated);
        let password = password.unwrap_or_else(|| self.login[1].clone());
        self.login = [
            pg.username().to_owned(),
            password,
            pg.path()[1..].to_owned(),
        ];
        Ok(())
    }

    /// Starts an ordinary node that joins the proxy's cluster.
    pub(crate) fn add_node(&self, data: &Path) -> Sandbox {
        let flags = [
            format!("--join={}", self.rest),
            format!("--admin-password={PASSWORD}"),
            "--peer=127.0.0.1:0".to_owned(),
        ];
        Sandbox::node(data, &flags)
    }

    /// Waits until all databases are in sync.
    pub(crate) async fn await_sync(&self) {
        let all = vec!["in_sync"; self.databases.len()].join(" ");
        becomes(
            &self.client().await,
            "SELECT state FROM pyql.replicas",
            &all,
        )
        .await;
    }

    /// The URL with which the application connects to the proxy.
    pub(crate) fn url(&self) -> String {
        let [user, password, database] = &self.login;
        format!(
            "postgres://{user}:{password}@{}:{}/{database}",
            self.host, self.pg
        )
    }

    /// Connects as the application.
    pub(crate) async fn client(&self) -> Client {
        connect(&self.url()).await
    }

    /// Connects as the admin to the database `pyql`.
    pub(crate) async fn admin(&self) -> Client {
        self.admin_of("pyql").await
    }

    /// Connects as the admin to a database.
    pub(crate) async fn admin_of(&self, database: &str) -> Client {
        connect(&format!(
            "host={} port={} user=admin password='{PASSWORD}' dbname={database}",
            self.host, self.pg
        ))
        .await
    }

    /// The page of all metrics.
    pub(crate) async fn metrics(&self) -> String {
        metrics_at(&self.rest).await
    }

    /// The sum of all series of a metric with labels.
    pub(crate) async fn metric_sum(&self, name: &str) -> f64 {
        let page = self.metrics().await;
        let values = page.lines().filter_map(|line| {
            let series = line.strip_prefix(name)?.strip_prefix('{')?;
            series.rsplit_once(' ')?.1.parse::<f64>().ok()
        });
        values.sum()
    }

    /// The data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends a signal such as `-STOP`.
    pub(crate) fn signal(&self, signal: &str) {
        pyql_fixtures::send_signal(&self.child, signal);
    }

    /// Stops the process with SIGTERM, and waits until it has ended.
    pub(crate) fn terminate(&mut self) {
        pyql_fixtures::send_signal(&self.child, "-TERM");
        let _ = self.child.wait();
    }

    /// Kills the proxy, and starts it with the same flags.
    pub(crate) async fn restart(&mut self) {
        self.try_restart().await.expect("the proxy starts again");
    }

    /// Like [`Proxied::restart`]. Returns the messages of a proxy that ends.
    pub(crate) async fn try_restart(&mut self) -> Result<(), String> {
        self.try_restart_as(crate::program()).await
    }

    /// Like [`Proxied::try_restart`], with another binary.
    pub(crate) async fn try_restart_as(&mut self, program: &str) -> Result<(), String> {
        self.kill();
        (self.child, self.log) = spawn(program, &self.databases, &self.flags, self.log_filter);
        self.await_ready().await
    }

    /// Kills the proxy, and releases the databases without its directory. Returns what is printed.
    pub(crate) fn release(&mut self, flags: &[&str]) -> Result<String, String> {
        self.kill();
        let databases: Vec<_> = self.databases.iter().map(String::as_str).collect();
        release_command(&[&databases[..], flags].concat())
    }
}

impl Drop for Proxied {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log.text());
        }
        self.kill();
    }
}

/// Runs `pyql proxy` until it ends. Returns what it prints, as an error if it fails.
pub(crate) fn proxy_command(flags: &[&str]) -> Result<String, String> {
    command("proxy", flags)
}

/// Like [`proxy_command`], for `pyql release`.
pub(crate) fn release_command(flags: &[&str]) -> Result<String, String> {
    command("release", flags)
}

fn command(name: &str, flags: &[&str]) -> Result<String, String> {
    let output = Command::new(crate::program())
        .arg(name)
        .args(flags)
        .output()
        .expect("pyql starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

fn spawn(
    program: &str,
    databases: &[String],
    flags: &[String],
    log_filter: Option<&str>,
) -> (Child, ServerLog) {
    let log = ServerLog::create();
    let child = Command::new(program)
        .args(["proxy", "--yes", "--admin-password", PASSWORD])
        .envs(["PYQL_PG", "PYQL_HTTP", "PYQL_PEER"].map(|variable| (variable, "127.0.0.1:0")))
        .envs(log_filter.map(|filter| ("RUST_LOG", filter)))
        .args(databases)
        .args(flags)
        .stdin(Stdio::null())
        .stdout(log.writer())
        .stderr(log.writer())
        .spawn();
    (child.expect("pyql starts"), log)
}

pub(crate) async fn connect(url: &str) -> Client {
    let (client, connection) = eventually("a client can log in", async || {
        let connected = tokio_postgres::connect(url, tokio_postgres::NoTls).await;
        connected.map_err(|error| format!("{error:?}"))
    })
    .await;
    tokio::spawn(connection);
    client
}
