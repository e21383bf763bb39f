//! The binary of `cargo install --git`, which reads no configuration from the repository.

use std::process::Command;

use super::docs::run_script;
use crate::harness::directory;
use crate::harness::query::{answer, run};
use crate::harness::sandbox::Sandbox;

#[tokio::test]
#[ignore = "run by ./test all"]
async fn binary_installed_from_git_is_complete_nightly() {
    let home = directory();
    let url = concat!("file://", env!("CARGO_MANIFEST_DIR"));
    let installed = Command::new(env!("CARGO"))
        .args(["install", "--locked", "--debug", "--git", url, "--root"])
        .arg(home.path())
        .current_dir(home.path())
        .env_remove("LIBSQLITE3_FLAGS")
        .status();
    assert!(installed.expect("Cargo starts").success());
    let program = home.path().join("bin/pyql").display().to_string();

    run_script("walk", &["docs/tutorials/quickstart.md", &program]);

    let use_installed = format!("exec '{program}' \"$@\"");
    let sandbox = Sandbox::after(&use_installed, &home.path().join("data"));
    let client = sandbox.client().await;
    let fill = "CREATE TABLE t (id int PRIMARY KEY, parity int);
                INSERT INTO t SELECT n, n % 2 FROM generate_series(1, 5000) n";
    run(&client, fill).await;

    // Only a sample can tell that half of the rows are odd.
    let plan = answer(&client, "EXPLAIN SELECT * FROM t WHERE parity = 1").await;
    let estimate = plan.split("rows=").nth(1).and_then(|rest| rest.get(..4));
    let estimate = estimate.and_then(|digits| digits.parse::<u32>().ok());
    assert!(matches!(estimate, Some(2000..3000)), "{plan}");

    // SQLite's default allows 32,766 values.
    let branches: String = (0..17_000)
        .map(|n| format!("WHEN {n} THEN -{n} "))
        .collect();
    let negate = format!("SELECT CASE id {branches} END FROM t WHERE id = 7");
    assert_eq!(answer(&client, &negate).await, "-7");
}
