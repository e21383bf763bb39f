//! `pyql backup` and `pyql restore`. `sql/objects` tries them with all kinds of objects
//! and engines.

pub(crate) mod archive;
mod clocks;
mod clones;
mod guide;
mod hostile;
mod in_place;
mod losses;
mod mistakes;
pub(crate) mod old;
mod outages;
pub(crate) mod own_dump;
mod pinned;
mod point_in_time;
pub(crate) mod proxy;
mod stores;
mod unlogged;

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_postgres::Client;

use crate::clients::dump::dump;
use crate::harness::group::{Group, PASSWORD};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, logs};

/// Objects whose state a restore could lose.
pub(crate) const BANK: &str = include_str!("bank.sql");

/// Runs the program as a user, in a directory of its own.
pub(crate) struct Tool {
    variables: Vec<(&'static str, String)>,
    directory: Arc<tempfile::TempDir>,
}

impl Tool {
    pub(crate) fn new(node: &Sandbox, user: &str, password: &str) -> Tool {
        let directory = Arc::new(crate::directory());
        let variables = Vec::new();
        Tool {
            variables,
            directory,
        }
        .on(node, user, password)
    }

    /// The admin of a proxy, in a directory.
    pub(crate) fn of_proxy(directory: &Arc<tempfile::TempDir>, proxy: &Proxied) -> Tool {
        let tool = Tool {
            variables: Vec::new(),
            directory: directory.clone(),
        };
        tool.at(proxy.rest.clone(), "admin", PASSWORD)
    }

    /// The same directory with another node or user.
    pub(crate) fn on(&self, node: &Sandbox, user: &str, password: &str) -> Tool {
        self.at(node.url(), user, password)
    }

    fn at(&self, url: String, user: &str, password: &str) -> Tool {
        let variables = vec![
            ("PYQL", crate::program().to_owned()),
            ("PYQL_URL", url),
            ("PYQL_USER", user.to_owned()),
            ("PYQL_PASSWORD", password.to_owned()),
        ];
        let directory = self.directory.clone();
        Tool {
            variables,
            directory,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A shell command that begins with the program, which is `$PYQL` in the rest.
    pub(crate) fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec \"$PYQL\" {arguments}")]);
        command
            .envs(self.variables.clone())
            .current_dir(self.directory.path());
        command
    }

    /// Returns all that it prints, standard output last.
    pub(crate) fn run(&self, arguments: &str) -> Result<String, String> {
        let output = tokio::task::block_in_place(|| self.command(arguments).output());
        let output = output.expect("there is a shell");
        let printed =
            String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(printed)
        }
    }

    #[track_caller]
    pub(crate) fn says(&self, arguments: &str, expected: &str) -> String {
        match self.run(arguments) {
            Ok(printed) if printed.contains(expected) => printed,
            other => panic!("{arguments}: {other:?}, without {expected:?}\n{}", logs()),
        }
    }

    #[track_caller]
    pub(crate) fn fails(&self, arguments: &str, expected: &str) -> String {
        match self.run(arguments) {
            Err(printed) if printed.contains(expected) => printed,
            other => panic!("{arguments}: {other:?}, without {expected:?}\n{}", logs()),
        }
    }

    /// Backs up `company`, and returns the name of the backup.
    #[track_caller]
    pub(crate) fn backup(&self, store: &str) -> String {
        let printed = self.says(
            &format!("backup --database company --to {store}"),
            "backed up",
        );
        printed
            .lines()
            .last()
            .expect("it has said something")
            .to_owned()
    }
}

async fn demo(node: &Sandbox, database: &str) -> Client {
    let login = node.client_as("demo", "demo1234", database).await;
    login.expect("the user can log in")
}

async fn admin(sandbox: &Sandbox, database: &str) -> Client {
    let login = sandbox.client_as("admin", "abcd1234", database).await;
    login.expect("the admin can log in")
}

fn dumped(node: &Sandbox, database: &str) -> String {
    dump(node, database, &[]).expect("it can be dumped")
}

async fn databases(client: &Client) -> String {
    answer(
        client,
        "SELECT name FROM pyql.clusters WHERE name <> 'pyql' ORDER BY 1",
    )
    .await
}

/// Moves money until it is stopped. A restore in place may make a transfer fail with 40001.
async fn transfer(client: Client, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) {
        let answer = answer(&client, "CALL transfer()").await;
        assert!(
            ["", "40001", "40P01"].contains(&answer.as_str()),
            "{answer}"
        );
    }
}

/// Whether the tables agree with each other and with the sequence.
async fn is_consistent(client: &Client) -> String {
    let sums = "SELECT (SELECT sum(balance) FROM accounts), \
        (SELECT balance FROM accounts WHERE id = 2) = 100 + count(*), \
        count(*) = (SELECT count(*) FROM audit), \
        max(id) <= (SELECT last_value FROM transfers_id_seq) FROM transfers";
    answer(client, sums).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn backup_under_load_is_restored_through_any_node() {
    let group = Group::start(2).await;
    let node = &group.nodes[1];
    let stop = Arc::new(AtomicBool::new(false));
    let tool = Tool::new(node, "demo", "demo1234");
    let company = node.client().await;
    run(&company, BANK).await;
    run(&company, "ALTER DATABASE company SET work_mem = '64MB'").await;
    let load = tokio::spawn(transfer(group.nodes[0].client().await, stop.clone()));
    becomes(&company, "SELECT count(*) > 10 FROM transfers", "t").await;
    let count = async |client| {
        answer(client, "SELECT count(*) FROM transfers")
            .await
            .parse::<u32>()
            .ok()
    };
    let acknowledged = count(&company).await;
    tool.backup("here");
    tool.says("restore --from here --database copy", "copy has the state");
    let copy = demo(node, "copy").await;
    assert_eq!(is_consistent(&copy).await, "200 t t t");
    assert!(acknowledged.is_some() && count(&copy).await >= acknowledged);
    assert_eq!(answer(&copy, "SHOW work_mem; TABLE stale").await, "64MB 0");
    tool.fails("restore --from here --database company", "already exists");
    tool.says(
        "restore --from here --database company --replace",
        "has the state",
    );
    stop.store(true, Ordering::Relaxed);
    load.await.expect("no transfer fails");
    assert_eq!(is_consistent(&company).await, "200 t t t");

    run(
        &company,
        "DROP TABLE audit CASCADE; CREATE TABLE later (a serial)",
    )
    .await;
    let piped =
        "backup --database copy --to - | $PYQL restore --from - --database company --replace";
    tool.says(piped, "has the state");
    assert_eq!(dumped(node, "company"), dumped(node, "copy"));
    for client in [&company, &copy] {
        run(
            client,
            "CALL transfer(); REFRESH MATERIALIZED VIEW stale; CREATE TABLE later (a serial)",
        )
        .await;
        assert_eq!(is_consistent(client).await, "200 t t t");
        assert_eq!(answer(client, "DELETE FROM accounts").await, "23503");
    }
    group.is_whole().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn backups_and_restores_respect_privileges() {
    let first = Sandbox::start();
    let users = "CREATE USER ann PASSWORD 'abcd1234'; CREATE USER ben PASSWORD 'abcd1234'";
    run(&admin(&first, "pyql").await, users).await;
    let company = first.client().await;
    let grants = "GRANT CONNECT ON DATABASE company TO ann, ben; GRANT CREATE ON SCHEMA public TO ben; \
        GRANT SELECT ON ALL TABLES IN SCHEMA public TO ann";
    run(&company, grants).await;
    let ben = first.client_as("ben", "abcd1234", "company").await;
    let function = "CREATE FUNCTION me() RETURNS text SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user::text'";
    run(&ben.expect("he may connect"), function).await;

    let owner = Tool::new(&first, "demo", "demo1234");
    let ann = owner.on(&first, "ann", "abcd1234");
    let root = owner.on(&first, "admin", "abcd1234");
    let backup = "backup --database company --to here";
    owner
        .on(&first, "demo", "wrong")
        .fails(backup, "wrong user or password");
    owner
        .on(&first, "demo", "wrong")
        .fails(&format!("{backup} --every 1h"), "wrong user or password");
    root.fails(backup, "GRANT SHARE");
    ann.fails(backup, "permission denied for sequence");
    run(
        &company,
        "GRANT SELECT ON ALL SEQUENCES IN SCHEMA public TO ann",
    )
    .await;
    ann.backup("of_ann");
    run(&company, "ALTER TABLE stocks ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON stocks TO ann USING (qty > 0)").await;
    ann.fails(backup, "permission denied for table stocks");
    owner.backup("here");

    for (user, target, refusal) in [
        (&ann, "company --replace", "must be owner"),
        (&ann, "demo/other", "only admins"),
        (&ann, "own --at 2020-01-01", "only admins"),
        (&ann, "own", "must be member of role \"ben\""),
        (&root, "company --replace", "name it demo/company"),
        (&root, "own", "could run with the privileges of \"admin\""),
    ] {
        user.fails(&format!("restore --from here --database {target}"), refusal);
    }
    ann.says(
        "restore --from here --database own --no-owner",
        "access is not restored",
    );
    let own = first
        .client_as("ann", "abcd1234", "own")
        .await
        .expect("it is hers");
    assert_eq!(answer(&own, "SELECT me()").await, "ann");

    goes_to_another_group(&owner, &first, users).await;

    let renamed = "CREATE TABLE naming (o oid CHECK (o <> 'stocks'::text::regclass)); ALTER TABLE stocks RENAME TO shares";
    run(&company, renamed).await;
    run(&company, "CREATE EXTENSION citext SCHEMA pg_catalog").await;
    let told = owner.says(
        "--log-format json backup --database company --to renamed",
        "pyql::progress",
    );
    assert!(told.contains(r#""message":"backed up company"#), "{told}");
    owner.says("backup verify --from renamed", "intact");
    owner.fails("backup list --from nowhere", "does not exist");
}

/// Restores the backup in `here` where its users are missing, and then have other ids.
async fn goes_to_another_group(owner: &Tool, first: &Sandbox, users: &str) {
    let second = Sandbox::start();
    let root = owner.on(&second, "admin", "abcd1234");
    let restore = "restore --from here --database demo/";
    root.fails(
        &format!("{restore}same"),
        "roles that do not exist: \"ann\", \"ben\"",
    );
    root.says(&format!("{restore}bare --no-owner"), "left out");
    let bare = demo(&second, "bare").await;
    assert_eq!(
        answer(&bare, "SELECT me(), count(*) FROM pg_policies").await,
        "demo 0"
    );
    run(&admin(&second, "pyql").await, users).await;
    root.says(&format!("{restore}same"), "has the state");
    assert_eq!(dumped(&second, "same"), dumped(first, "company"));
    assert_eq!(
        answer(&demo(&second, "same").await, "SELECT me()").await,
        "ben"
    );
}
