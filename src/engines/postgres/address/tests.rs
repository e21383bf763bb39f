//! A URL reaches the session that psql reaches with it, and fails where psql fails.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use pyql_base::runtime::{Runtime, Task};
use pyql_fixtures::{Postgres, free_port};
use rcgen::{CertificateParams, CertificateRevocationListParams, KeyPair};
use tempfile::TempDir;
use tokio::net::{TcpStream, UnixListener};

use super::*;
use crate::protocol::Connection;

/// Each line has `+` if psql connects or `-` if it fails, a URL without its scheme, and variables.
const CASES: &str = include_str!("cases.txt");

const SESSION: &str = "SELECT concat_ws(' ', current_setting('port'), current_database(), user, \
    current_setting('work_mem'), current_setting('application_name'), ssl, version, client_dn) \
    FROM pg_stat_ssl WHERE pid = pg_backend_pid()";

const ROLES: &str = "CREATE ROLE \"a@b\" LOGIN; CREATE ROLE scram LOGIN PASSWORD 'p?s/@:'; \
    CREATE ROLE clear LOGIN PASSWORD 'secret'; CREATE ROLE plain LOGIN; CREATE ROLE secure LOGIN; \
    SET password_encryption = md5; CREATE ROLE hashed LOGIN PASSWORD 'secret'";

const HOST_RULES: &str = "host all scram all scram-sha-256\nhost all clear all password\n\
    host all hashed all md5\nhostssl all plain all reject\nhostnossl all secure all reject\n\
    host all all all trust\nhost replication all all trust\n";

/// A primary with TLS and its standby, a port that never answers, and a port that is closed.
struct Servers {
    primary: Postgres,
    standby: Postgres,
    frozen: std::net::TcpListener,
    down: u16,
    files: TempDir,
    _socket: Task<()>,
}

fn write(path: PathBuf, text: &str) {
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o600)).unwrap();
}

/// Writes an authority, a certificate for `localhost`, and lists that do and do not revoke it.
fn issue(directory: &Path) {
    let mut authority = CertificateParams::default();
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    (authority.distinguished_name).push(rcgen::DnType::CommonName, "authority");
    let secret = KeyPair::generate().unwrap();
    let root = authority.self_signed(&secret).unwrap();
    write(directory.join("root.crt"), &root.pem());
    let issuer = rcgen::Issuer::new(authority, secret);
    let key = KeyPair::generate().unwrap();
    let mut server = CertificateParams::new(["localhost".to_owned()]).unwrap();
    server.serial_number = Some(7.into());
    let certificate = server.signed_by(&key, &issuer).unwrap();
    write(directory.join("server.crt"), &certificate.pem());
    write(directory.join("server.key"), &key.serialize_pem());
    for (name, serial_number) in [("revoked.crl", 7), ("other.crl", 8)] {
        let list = CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2020, 1, 1),
            next_update: rcgen::date_time_ymd(2200, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![rcgen::RevokedCertParams {
                serial_number: serial_number.into(),
                revocation_time: rcgen::date_time_ymd(2020, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&issuer).unwrap().pem().unwrap();
        write(directory.join(name), &list);
    }
}

async fn connect(url: &str, environment: Environment<'_>) -> Result<Connection, String> {
    let address = Address::parse(url, environment).map_err(|error| error.to_string())?;
    let opened = Connection::open(&address, &Runtime::real()).await;
    opened.map_err(|error| error.to_string())
}

async fn session(url: &str, environment: Environment<'_>) -> Result<String, String> {
    let connection = connect(url, environment).await?;
    Ok(connection.value(SESSION).await.unwrap().unwrap())
}

impl Servers {
    async fn start() -> Servers {
        let mut primary = Postgres::reference();
        let files = tempfile::tempdir().unwrap();
        issue(files.path());
        let port = primary.port;
        let url = format!("postgres://test@127.0.0.1:{port}/postgres");
        let admin = connect(&url, &|_| None).await.unwrap();
        for sql in [ROLES, "CREATE DATABASE test", "CREATE DATABASE \"a b/c\""] {
            admin.run(sql).await.unwrap();
        }
        for setting in ["ssl = on", "ssl_ca_file = 'root.crt'"] {
            let sql = format!("ALTER SYSTEM SET {setting}");
            admin.run(&sql).await.unwrap();
        }
        let data = PathBuf::from(admin.value("SHOW data_directory").await.unwrap().unwrap());
        let owner = data.metadata().unwrap().uid();
        for name in ["root.crt", "server.crt", "server.key"] {
            std::fs::copy(files.path().join(name), data.join(name)).unwrap();
            std::os::unix::fs::chown(data.join(name), Some(owner), None).unwrap();
        }
        std::fs::write(data.join("pg_hba.conf"), HOST_RULES).unwrap();
        primary.stop("-INT").await;
        primary.wait();

        let standby = primary.standby();
        let service = format!(
            "[other]\nport=1\n\n[shop]\n# a note\nhost=127.0.0.1\nport={port}\nuser=test\n"
        );
        write(files.path().join(".pg_service.conf"), &service);
        let passwords = format!("*:{}:*:*:wrong\n*:{port}:*:hashed:secret\n", standby.port);
        write(files.path().join(".pgpass"), &passwords);
        let listener = UnixListener::bind(files.path().join(".s.PGSQL.7")).unwrap();
        let forwarding = async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            }
        };
        Servers {
            primary,
            standby,
            frozen: std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
            down: free_port(),
            files,
            _socket: Runtime::real().spawn("socket", forwarding),
        }
    }

    /// Replaces the names in braces.
    fn fill(&self, text: &str) -> String {
        let frozen = self.frozen.local_addr().unwrap().port();
        let files = self.files.path().to_str().unwrap();
        let user = platform::user_name(platform::user_id()).unwrap();
        let mut text = text.replace("{files}", files).replace("{me}", &user);
        text = text.replace("{socket}", &files.replace('/', "%2F"));
        for (name, port) in [
            ("primary", self.primary.port),
            ("standby", self.standby.port),
            ("frozen", frozen),
            ("down", self.down),
        ] {
            text = text.replace(&format!("{{{name}}}"), &format!("127.0.0.1:{port}"));
            text = text.replace(&format!("{{{name}.port}}"), &port.to_string());
        }
        text
    }

    async fn port_reached(&self, url: &str) -> u16 {
        let session = session(&self.fill(url), &|_| None).await.unwrap();
        session.split(' ').next().unwrap().parse().unwrap()
    }
}

fn psql(url: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    let mut psql = Command::new(Postgres::reference_program("psql"));
    psql.env_clear().envs(variables.iter().copied());
    let output = psql.args(["-XAtw", "-c", SESSION, url]).output().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn url_reaches_what_psql_reaches() {
    let servers = Servers::start().await;
    let mut differences = Vec::new();
    for case in CASES.lines().filter(|line| line.starts_with(['+', '-'])) {
        let filled = servers.fill(&format!("{case} HOME={{files}} PGAPPNAME=app"));
        let mut words = filled.split(' ').skip(1);
        let url = format!("postgresql://{}", words.next().unwrap());
        let variables: Vec<_> = words.filter_map(|word| word.split_once('=')).collect();
        let variable = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        let expected = psql(&url, &variables);
        let found = session(&url, &variable).await;
        if found.as_ref().ok() != expected.as_ref().ok() || found.is_ok() != case.starts_with('+') {
            differences.push(format!("{case}\n  psql: {expected:?}\n  pyql: {found:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));

    // Here psql would stay with the standby, or wait for ever.
    let primary = servers.primary.port;
    let unattributed = "postgres://test@{standby},{primary}";
    assert_eq!(servers.port_reached(unattributed).await, primary);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "postgres://test@{},{{primary}}",
        silent.local_addr().unwrap()
    );
    assert_eq!(servers.port_reached(&url).await, primary);
    let began = Instant::now();
    assert_eq!(servers.port_reached(&url).await, primary);
    assert!(began.elapsed() < HOST_MAX, "a frozen host is tried last");

    let shuffled =
        "postgres://test@{primary},{standby}?load_balance_hosts=random&target_session_attrs=any";
    let mut ports = std::collections::BTreeSet::new();
    for _ in 0..100 {
        if ports.insert(servers.port_reached(shuffled).await) && ports.len() == 2 {
            return;
        }
    }
    panic!("only one host is chosen");
}

#[test]
fn stored_hosts_keep_their_form() {
    for (url, expected) in [
        ("ann@db1/shop", r#"[Tcp("db1")] [5432]"#),
        ("ann@a:1,[::1]", r#"[Tcp("a"), Tcp("::1")] [1, 5432]"#),
        ("ann@%2Frun:6/shop", r#"[Unix("/run")] [6]"#),
        ("ann@/shop?host=/run", r#"[Unix("/run")] []"#),
        ("ann@/shop?host=a&port=6", r#"[Tcp("a")] [6]"#),
        ("ann@/shop?hostaddr=127.0.0.1", "[] []"),
    ] {
        let address = Address::parse(&format!("postgres://{url}"), &|_| None);
        assert_eq!(address.unwrap().stored_hosts, expected);
    }
}

#[test]
fn options_of_tcp_replace_the_defaults() {
    let keep_alive = |query: &str| {
        let address = Address::parse(&format!("postgres://ann@db1?{query}"), &|_| None);
        let found = address.unwrap().keep_alive?;
        let times = [found.idle_seconds, found.interval_seconds];
        Some((times, found.count, found.user_timeout_milliseconds))
    };
    assert_eq!(keep_alive(""), Some(([5, 2], 2, 10_000)));
    assert_eq!(keep_alive("keepalives=0"), None);
    let all = "keepalives_idle=60&keepalives_interval=0&keepalives_count=9&tcp_user_timeout=250";
    assert_eq!(keep_alive(all), Some(([60, 0], 9, 250)));
}

#[test]
fn errors_show_no_password() {
    for url in [
        "ann:s3cret/x@db1/shop",
        "ann:/s3cret@db1/shop",
        "ann:12/s3cret@db1/shop",
        "ann:x@s3cret@db1/shop",
        "ann:s3cret%@db1/shop",
        "ann@db1?password=x&s3cret",
        "ann@db1?password=x&s3cret=y",
        "ann@db1?password=s3cret=",
    ] {
        let parsed = Address::parse(&format!("postgres://{url}"), &|_| None);
        let error = parsed.err().expect(url);
        assert!(!format!("{error:?}").contains("s3cret"), "{error:?}");
    }
}

#[test]
fn pgpass_at_home_needs_whole_lines() {
    let home = tempfile::tempdir().unwrap();
    let environment = |name: &str| (name == "HOME").then(|| home.path().display().to_string());
    for (text, expected) in [
        ("db1:*:*:ann:secret\n", Some("secret")),
        ("# no passwords yet\n", None),
        ("db2:5432:bob:secret\n", None),
    ] {
        write(home.path().join(".pgpass"), text);
        let address = Address::parse("postgres://ann@db1/shop", &environment).unwrap();
        let password = address.password(&address.hosts[0]);
        assert_eq!(password.as_deref(), expected.map(str::as_bytes), "{text}");
        assert!(address.is_password_implicit);
    }
}

#[test]
fn other_database_is_on_the_same_server() {
    for url in [
        "a:p?w@one",
        "a@one/b?",
        "a@one?dbname=b&",
        "a@x/b@c?host=one",
    ] {
        let url = with_database(&format!("postgres://{url}"), "c&host=two");
        let address = Address::parse(&url, &|_| None).unwrap();
        assert_eq!(address.hosts[0].name, "one");
        assert_eq!(address.database, "c&host=two");
    }
}
