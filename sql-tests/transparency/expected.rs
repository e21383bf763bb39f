//! Compares what a transparency test has found with `expected-failures.txt`.

use std::collections::BTreeSet;

const LIST: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/sql-tests/transparency/expected-failures.txt"
);

/// A check that has failed for a script or a case.
pub(super) struct Failure {
    /// Names the check in the list. It is the same in every run, and may have blanks.
    pub(super) check: String,
    /// What was found, for the test's output.
    pub(super) detail: String,
}

/// Describes the failures of a script or case that are not listed, and the listed failures that have
/// not occurred. The name has no blanks, and all of its checks must have run.
pub(super) fn unexpected(name: &str, failures: &[Failure]) -> Vec<String> {
    let list = std::fs::read_to_string(LIST).expect("the list can be read");
    compare(&list, name, failures)
}

fn compare(list: &str, name: &str, failures: &[Failure]) -> Vec<String> {
    let listed_for = |name: &str| -> BTreeSet<&str> {
        entries(list)
            .filter(|(names, _)| names.split(',').any(|listed| listed == name))
            .map(|(_, check)| check)
            .collect()
    };
    let listed = listed_for(name);
    // On another version of PostgreSQL, a script may also fail as it does on the reference version.
    let allowed = match name.split_once('/') {
        Some((version, script)) if version.parse::<u32>().is_ok() => &listed | &listed_for(script),
        _ => listed.clone(),
    };
    let new = failures
        .iter()
        .filter(|failure| !allowed.contains(failure.check.as_str()))
        .map(|Failure { check, detail }| format!("{name} {check}\n{detail}"));
    let gone = listed
        .iter()
        .filter(|check| failures.iter().all(|failure| failure.check != **check))
        .map(|check| format!("{name} {check}\nhas passed: remove it from expected-failures.txt"));
    new.chain(gone).collect()
}

/// Returns the names and the check of each line `NAME,NAME CHECK  # remark`.
fn entries(list: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = list.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| {
        let entry = line.split_once(" # ").map_or(line, |(entry, _)| entry);
        let (name, check) = entry.trim().split_once(' ')?;
        Some((name, check.trim()))
    })
}

#[test]
fn new_and_fixed_failures_are_reported() {
    let list = "# a cause\ndo,views source VIEW v  # a remark\nviews sync\n\nenums answer 1\n";
    let failures = ["source VIEW v", "answer 1"].map(|check| Failure {
        check: check.to_owned(),
        detail: "differs".to_owned(),
    });
    assert_eq!(
        compare(list, "views", &failures),
        [
            "views answer 1\ndiffers",
            "views sync\nhas passed: remove it from expected-failures.txt"
        ]
    );
    assert_eq!(
        compare(list, "14/views", &failures),
        ["14/views answer 1\ndiffers"]
    );
}
