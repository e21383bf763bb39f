//! Client programs of PostgreSQL 17. For pg_dump and psql: a data cluster is
//! dumped and restored into another one, and a dump of that one must be the
//! same text. createdb and similar programs connect to the system database.

mod parallel;

use std::path::Path;
use std::process::{Command, Output};

use pyql_fixtures::Postgres;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::harness::grammar::expand;
use crate::harness::sandbox::Sandbox;

/// Tables with all kinds of columns, keys and defaults, and rows that need
/// escapes.
const TABLES: &str = include_str!("tables.sql");

/// Definitions of all kinds, with awkward names, constants, options and expressions.
const DEFINITIONS: &str = include_str!("definitions.txt");

/// The number of random definitions, and how many objects they must at least leave.
const STATEMENTS: usize = 300;
const OBJECTS_MIN: usize = 100;

/// Runs random definitions, of which some are refused. The dump of the others must be restored
/// without an error, and give the same dump again.
pub(crate) fn random_definitions(
    sandbox: &Sandbox,
    directory: &Path,
    seed: u64,
) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut script = format!("{}\\set ON_ERROR_STOP off\n", include_str!("base.sql"));
    for _ in 0..STATEMENTS {
        script += &format!("{};\n", expand(DEFINITIONS, "statement", &mut random));
    }
    let mut dumps = Vec::new();
    for database in ["defined", "restored"] {
        let path = directory.join(database);
        let text = dumps.last().unwrap_or(&script);
        std::fs::write(&path, text).map_err(|error| error.to_string())?;
        psql(
            sandbox,
            "company",
            &["-c", &format!("CREATE DATABASE {database}")],
        )?;
        psql(sandbox, database, &["-f", &path.to_string_lossy()])?;
        dumps.push(dump(sandbox, database, &[])?);
    }
    if dumps[0].matches("\nCREATE ").count() < OBJECTS_MIN {
        return Err("too few definitions were accepted".to_owned());
    }
    // The added lines tell if one dump ends early.
    let [first, second] = [0, 1].map(|at| dumps[at].lines().chain(["the end"]));
    match first.zip(second).find(|(was, is)| was != is) {
        Some((was, is)) => Err(format!("seed {seed}: {is}, was {was}")),
        None => Ok(()),
    }
}

/// Dumps and restores a data cluster. Returns the failures.
pub(crate) fn round_trips(sandbox: &Sandbox, directory: &Path) -> Vec<String> {
    let run = || -> Result<Vec<String>, String> {
        psql(sandbox, "company", &["-c", "CREATE DATABASE source"])?;
        psql(sandbox, "source", &["-c", TABLES])?;
        let first = dump(sandbox, "source", &[])?;
        let mut wrong = Vec::new();
        for (database, options) in [("by_copy", &[][..]), ("by_insert", &["--inserts"])] {
            let path = directory.join(database);
            let text = dump(sandbox, "source", options)?;
            std::fs::write(&path, text).map_err(|error| error.to_string())?;
            let create = format!("CREATE DATABASE {database}");
            psql(sandbox, "company", &["-c", &create])?;
            psql(sandbox, database, &["-f", &path.to_string_lossy()])?;
            let again = dump(sandbox, database, &[])?;
            let differ = first.lines().zip(again.lines()).find(|(a, b)| a != b);
            wrong.extend(differ.map(|(a, b)| format!("{database}: {b}, was {a}")));
        }
        Ok(wrong)
    };
    run().unwrap_or_else(|error| vec![error])
}

/// Administration of data clusters and users. Connects to the system database
/// by its own name, and by the names that programs use by default.
pub(crate) fn administration(sandbox: &Sandbox) -> Vec<String> {
    let run = || -> Result<Vec<String>, String> {
        finish(program(sandbox, "createdb").arg("shop"))?;
        let listed = finish(program(sandbox, "psql").args(["-X", "-l"]))?;
        finish(program(sandbox, "dropdb").arg("shop"))?;
        let mut wrong = Vec::new();
        if !listed.contains("shop") || !listed.contains("company") {
            wrong.push(format!("psql -l: {listed}"));
        }
        let admin = |statement: &str| {
            let mut psql = program(sandbox, "psql");
            psql.args([
                "-X", "-A", "-t", "-U", "admin", "-d", "pyql", "-c", statement,
            ]);
            finish(psql.env("PGPASSWORD", "abcd1234"))
        };
        let shown = "SELECT current_database(), count(*), bool_and(datname <> '') FROM pg_database";
        let cases = [
            ("CREATE USER ann PASSWORD 'abcd1234'", Ok("CREATE ROLE")),
            ("SELECT name FROM pyql.users WHERE name = 'ann'", Ok("ann")),
            (shown, Ok("pyql|2|t")),
            ("SELECT sum(g) FROM generate_series(1, 10) AS g", Ok("55")),
            (
                "COPY (SELECT name FROM pyql.clusters) TO STDOUT",
                Ok("pyql\ncompany"),
            ),
            (
                "SELECT cluster, count(*) FROM pyql.replicas GROUP BY 1",
                Ok("company|3"),
            ),
            (
                "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1; COMMIT",
                Ok("BEGIN\n1\nCOMMIT"),
            ),
            ("EXPLAIN SELECT 1", Ok("System relations, in memory")),
            (
                "CREATE TABLE t (a int)",
                Err("database of the system itself"),
            ),
            (
                "CREATE TABLE t AS SELECT 1",
                Err("database of the system itself"),
            ),
            (
                "INSERT INTO t VALUES (1)",
                Err("relation \"t\" does not exist"),
            ),
            ("UPDATE pyql.users SET name = 'x'", Err("ERROR")),
            // An admin administers the data clusters of all users.
            ("CREATE DATABASE ledger OWNER ann", Ok("CREATE DATABASE")),
            ("GRANT CONNECT ON DATABASE ledger TO demo", Ok("GRANT")),
            ("DROP USER ann", Err("owner of database")),
            ("DROP DATABASE \"ann/ledger\"", Ok("DROP DATABASE")),
            ("DROP DATABASE ledger", Err("does not exist")),
            ("DROP USER ann", Ok("DROP ROLE")),
        ];
        for (statement, expected) in cases {
            match (admin(statement), expected) {
                (Ok(said), Ok(wanted)) if said.trim() == wanted => {}
                (Err(said), Err(wanted)) if said.contains(wanted) => {}
                (said, wanted) => wrong.push(format!("{statement}: {said:?}, not {wanted:?}")),
            }
        }
        Ok(wrong)
    };
    run().unwrap_or_else(|error| vec![error])
}

/// Dumps a data cluster, without the lines that contain a random token.
pub(crate) fn dump(sandbox: &Sandbox, database: &str, options: &[&str]) -> Result<String, String> {
    let text = finish(program(sandbox, "pg_dump").args(options).arg(database))?;
    let lines = text.lines().filter(|line| !line.contains("restrict "));
    Ok(lines.map(|line| format!("{line}\n")).collect())
}

fn psql(sandbox: &Sandbox, database: &str, options: &[&str]) -> Result<String, String> {
    let quiet = ["-X", "-q", "-v", "ON_ERROR_STOP=1", "-d", database];
    finish(program(sandbox, "psql").args(quiet).args(options))
}

fn program(sandbox: &Sandbox, name: &str) -> Command {
    let mut command = Command::new(Postgres::reference_program(name));
    let port = sandbox.pg.to_string();
    command.args(["-h", "127.0.0.1", "-p", &port, "-U", "demo"]);
    command.env("PGPASSWORD", "demo1234");
    command
}

fn finish(command: &mut Command) -> Result<String, String> {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().map_err(|error| error.to_string())?;
    if status.success() {
        Ok(String::from_utf8_lossy(&stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&stderr).into_owned())
    }
}
