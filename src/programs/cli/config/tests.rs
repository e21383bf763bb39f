//! The flags, variables and keys of earlier releases must keep working, unless the changelog replaces them.

use clap::CommandFactory;

use super::environment::RENAMED;
use super::*;
use crate::Arguments;

/// A line for each command, with the flags of its `--help`. A variable follows its flag.
const RELEASED_FLAGS: &str = include_str!("released-flags.txt");

fn check_flag(program: &Command, path: &str, flag: &str) {
    let words = path.split(' ').chain([flag]);
    let Err(error) = program.clone().try_get_matches_from(words) else {
        return;
    };
    // The parser looks for missing parts only after it has accepted the flag and its value.
    let is_incomplete = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument | ErrorKind::MissingSubcommand
    );
    assert!(is_incomplete, "{path} {flag}: {error}");
}

/// Fails unless a variable sets the flag with this name. Without a name, it sets a positional argument.
fn check_variable(command: &Command, flag: Option<&str>, variable: &str) {
    let renamed = RENAMED
        .into_iter()
        .find(|(_, original)| *original == variable);
    let name = renamed.map_or(variable, |(name, _)| name);
    let mut arguments = command.get_arguments();
    let reader = arguments.find(|argument| argument.get_env() == Some(OsStr::new(name)));
    let reader = reader.unwrap_or_else(|| panic!("{command} does not read {variable}"));
    assert_eq!(
        reader.get_long(),
        flag,
        "{variable} sets {reader} of {command}"
    );
}

#[test]
fn flags_variables_and_keys_of_earlier_releases_are_accepted() {
    let program = with_booleans(Arguments::command());
    // This hands the global flags down.
    let mut built = program.clone();
    built.build();
    for line in RELEASED_FLAGS.lines() {
        let (path, words) = line.split_once(':').unwrap();
        let command = path.split(' ').skip(1).fold(&built, |command, name| {
            command.find_subcommand(name).expect(path)
        });
        let mut flag = None;
        for word in words.split_whitespace() {
            if let Some(variable) = word.strip_prefix('$') {
                check_variable(command, flag, variable);
                continue;
            }
            check_flag(&program, path, word);
            flag = word.trim_start_matches('-').split('=').next();
            if reads_file(command) && !matches!(flag, Some("config" | "check-config")) {
                let is_key = flag.and_then(|name| setting(command, name)).is_some();
                assert!(is_key, "{path} has no key for {word}");
            }
        }
    }
}
