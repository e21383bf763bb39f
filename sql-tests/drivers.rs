//! Tests of Python drivers against the real program, in a virtual environment
//! that is created here.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::cluster::Sandbox;

/// The drivers that the tests use, and their modules.
const DRIVERS: &[&str] = &[
    "psycopg[binary]>=3.2,<4",
    "asyncpg>=0.30,<1",
    "sqlalchemy>=2,<3",
    "django>=5,<6",
    "alembic>=1.13,<2",
    "kubernetes-validate>=1.37,<1.38",
];
const MODULES: &str = "import psycopg, asyncpg, sqlalchemy, django, alembic, kubernetes_validate";

/// Runs all tests of a script. Returns the output if one fails.
pub(crate) fn run(sandbox: &Sandbox, script: &str) -> Result<(), String> {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("sql-tests/drivers");
    let python = python()?;
    let port = sandbox.pg.to_string();
    let mut command = Command::new(python);
    command.arg(scripts.join(script)).arg(port);
    // Keeps Python from creating files beside the scripts.
    finish(command.env("PYTHONDONTWRITEBYTECODE", "1"))
}

/// The interpreter of the environment, in which the drivers are installed.
pub(crate) fn python() -> Result<PathBuf, String> {
    static INSTALLING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _alone = INSTALLING.lock();
    let place = Path::new(env!("CARGO_TARGET_TMPDIR")).join("drivers");
    let python = place.join("bin/python");
    let installed = |python: &Path| {
        let check = Command::new(python).args(["-c", MODULES]).output();
        check.is_ok_and(|output| output.status.success())
    };
    if !installed(&python) {
        finish(Command::new("python3").args(["-m", "venv"]).arg(&place))?;
        let install = ["-m", "pip", "install", "--quiet"];
        finish(Command::new(&python).args(install).args(DRIVERS))?;
    }
    Ok(python)
}

fn finish(command: &mut Command) -> Result<(), String> {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().map_err(|error| error.to_string())?;
    if status.success() {
        return Ok(());
    }
    let (out, err) = (
        String::from_utf8_lossy(&stdout),
        String::from_utf8_lossy(&stderr),
    );
    Err(format!("{status}\n{out}{err}"))
}
