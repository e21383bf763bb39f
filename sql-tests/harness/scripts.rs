//! Makes each script in a directory a test of its own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Defines a test for each listed script, which passes the script's path to an async function, and a
/// test that fails if the list is incomplete. The directory is relative to `sql-tests`.
macro_rules! scripts {
    (#![$attribute:meta] $run:path, $directory:expr, $extension:literal: $($name:ident)*) => {
        fn run_named(name: &str) {
            $crate::harness::run_test($run(&$crate::harness::scripts::path($directory, name, $extension)));
        }

        $(
            #[test]
            #[$attribute]
            fn $name() {
                run_named(stringify!($name));
            }
        )*

        #[test]
        fn every_script_is_listed() {
            $crate::harness::scripts::assert_listed($directory, $extension, &[$(stringify!($name)),*]);
        }
    };
    ($run:path, $($rest:tt)*) => {
        $crate::harness::scripts::scripts! { #![cfg(test)] $run, $($rest)* }
    };
}
pub(crate) use scripts;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/sql-tests");

/// Returns the path of the script of a test. The test of `do.sql` is named `r#do`.
pub(crate) fn path(directory: &str, test: &str, extension: &str) -> PathBuf {
    let name = test.trim_start_matches("r#");
    format!("{ROOT}/{directory}/{name}.{extension}").into()
}

/// Returns the scripts in a directory and its subdirectories.
pub(crate) fn find(directory: impl AsRef<Path>, extension: &str) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    for entry in Path::new(ROOT)
        .join(directory)
        .read_dir()
        .expect("the directory can be read")
    {
        let path = entry.expect("an entry can be read").path();
        if path.is_dir() {
            found.extend(find(path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            found.insert(path);
        }
    }
    found
}

#[track_caller]
pub(crate) fn assert_listed(directory: &str, extension: &str, tests: &[&str]) {
    let mut unlisted = find(directory, extension);
    for test in tests {
        unlisted.remove(&path(directory, test, extension));
    }
    assert!(
        unlisted.is_empty(),
        "add these scripts to the list: {unlisted:?}"
    );
}
