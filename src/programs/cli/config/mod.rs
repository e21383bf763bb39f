//! Combines flags, environment variables and the configuration file, in this order of precedence.
//!
//! clap's definitions are the only list of settings. A key of the file is the name of a flag, and
//! is appended to the command line unless that flag or its variable is set.

mod environment;
mod file;
#[cfg(test)]
mod tests;

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command};

use crate::original;
use crate::quantities::boolean;
pub(crate) use environment::{warn_of_unknown_variables, with_original_variables};
use file::ConfigFile;

/// The flags of the commands that can read a configuration file.
#[derive(Args)]
pub(crate) struct ConfigFlags {
    /// Reads settings from a TOML file whose keys are the names of these flags, such as
    /// require-tls = true. Flags override environment variables, which override the file
    #[arg(long, env = "PYQL_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Checks the configuration, prints each effective value with its origin, and exits. Secrets
    /// are hidden
    #[arg(long)]
    pub(crate) check_config: bool,
}

/// The settings from all sources.
pub(crate) struct Settings {
    pub(crate) matches: ArgMatches,
    /// The text to print for `--check-config`, and otherwise empty.
    pub(crate) report: String,
}

/// Lets every switch that a variable or the file can turn on take a value, as in
/// `--require-tls=off`.
pub(crate) fn with_booleans(command: Command) -> Command {
    let has_file = reads_file(&command);
    command.mut_subcommands(with_booleans).mut_args(|flag| {
        if is_switch(&flag) && (flag.get_env().is_some() || has_file && key(&flag).is_some()) {
            flag.value_parser(boolean)
                .num_args(0..=1)
                .require_equals(true)
                .value_name("BOOL")
                .hide_default_value(true)
        } else {
            flag
        }
    })
}

/// Parses a command line, together with the environment and the file that either names.
pub(crate) fn parse(program: &Command, mut words: Vec<OsString>) -> Result<Settings, clap::Error> {
    // The file may have the required flags. Other errors come again in the second pass.
    let mut lenient = program.clone().ignore_errors(true);
    let given = lenient.try_get_matches_from_mut(&words)?;
    let configurable = given.subcommand().and_then(|(name, given)| {
        let command = lenient.find_subcommand(name)?;
        reads_file(command).then_some((command, given))
    });
    let mut file = ConfigFile::default();
    if let Some((command, given)) = configurable {
        file = read_file(&lenient, command, given)?;
        words.extend(file.flags(command, given));
    }
    let matches = program.clone().try_get_matches_from(words);
    let matches = matches.map_err(without_url)?;
    let report = match (configurable, matches.subcommand()) {
        (Some((command, given)), Some((_, effective)))
            if matches!(
                effective.try_get_one::<bool>("check_config"),
                Ok(Some(&true))
            ) =>
        {
            report(command, given, effective, &file)
        }
        _ => String::new(),
    };
    Ok(Settings { matches, report })
}

/// Shortens a URL that has no flag before it, since it may contain a password.
fn without_url(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(word)) = error.get(kind)
            && let Some((scheme, _)) = word.split_once("://")
        {
            let shown = format!("{scheme}://…");
            error.insert(kind, ContextValue::String(shown));
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

/// Reads the file that the `given` flags of a command name, if they name one.
fn read_file(
    program: &Command,
    command: &Command,
    given: &ArgMatches,
) -> Result<ConfigFile, clap::Error> {
    let Some(path) = given.get_one::<PathBuf>("config") else {
        return Ok(ConfigFile::default());
    };
    let read = match (command.get_name(), program.find_subcommand("proxy")) {
        // A release through the nodes needs no file, and PYQL_CONFIG may name that of a node.
        ("release", _) if given.contains_id("cluster") => Ok(ConfigFile::default()),
        ("release", Some(proxy)) => {
            ConfigFile::read(path, proxy).map(|file| file.for_release(given))
        }
        _ => ConfigFile::read(path, command),
    };
    read.map_err(|error| clap::Error::raw(ErrorKind::InvalidValue, format!("{error}\n")))
}

/// Lists the effective values as TOML. `given` has the values without the file.
fn report(
    command: &Command,
    given: &ArgMatches,
    effective: &ArgMatches,
    file: &ConfigFile,
) -> String {
    let mut set = String::new();
    let mut unset = String::new();
    for (key, flag) in settings(command) {
        let id = flag.get_id().as_str();
        let Some(value) = shown_value(flag, effective) else {
            unset += &format!("# {key} is not set\n");
            continue;
        };
        let mut origin = match (given.value_source(id), flag.get_env()) {
            (Some(ValueSource::CommandLine), _) => "flag".to_owned(),
            (Some(ValueSource::EnvVariable), Some(name)) => name.to_string_lossy().into_owned(),
            _ if is_given(flag, effective) => "file".to_owned(),
            _ => match original::origin(id) {
                Some(name) if command.get_name() == "node" => format!("default from {name}"),
                _ => "default".to_owned(),
            },
        };
        if is_given(flag, given) && file.has(flag) {
            origin += ", overrides the file";
        }
        set += &format!("{:<43} # {origin}\n", format!("{key} = {value}"));
    }
    format!("# The configuration is valid.\n{set}{unset}")
}

/// Formats the value of a flag as TOML, unless it is a secret.
fn shown_value(flag: &Arg, matches: &ArgMatches) -> Option<String> {
    let id = flag.get_id().as_str();
    if is_switch(flag) {
        return Some(matches.get_flag(id).to_string());
    }
    let values = matches.get_raw(id)?.map(|value| {
        let value = value.to_string_lossy();
        // Any URL can contain a password.
        let is_secret = flag.is_hide_env_values_set() || value.contains(':') && value.contains('@');
        match value.parse::<i64>() {
            _ if is_secret => "\"<hidden>\"".to_owned(),
            Ok(number) if number.to_string() == value => number.to_string(),
            _ => serde_json::Value::from(value).to_string(),
        }
    });
    let values = values.into_iter().collect::<Vec<_>>().join(", ");
    Some(if is_list(flag) {
        format!("[{values}]")
    } else {
        values
    })
}

fn reads_file(command: &Command) -> bool {
    command
        .get_arguments()
        .any(|argument| argument.get_id() == "config")
}

/// The flags that the file can set, each with its key.
fn settings(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    command
        .get_arguments()
        .filter_map(|flag| Some((key(flag)?, flag)))
}

/// The key that sets a flag in the file.
fn key(flag: &Arg) -> Option<&str> {
    flag.get_long()
        .filter(|name| !["config", "check-config", "help", "member"].contains(name))
}

/// The flag that a key sets.
fn setting<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    settings(command).find_map(|(key, flag)| (key == name).then_some(flag))
}

fn is_switch(flag: &Arg) -> bool {
    matches!(flag.get_action(), ArgAction::SetTrue)
}

fn is_list(flag: &Arg) -> bool {
    matches!(flag.get_action(), ArgAction::Append)
}

/// Whether the value of a flag comes from the command line or from its variable.
fn is_given(flag: &Arg, matches: &ArgMatches) -> bool {
    let source = matches.value_source(flag.get_id().as_str());
    source.is_some_and(|source| source != ValueSource::DefaultValue)
}

/// The known name that clap would suggest for an unknown name.
fn most_similar<'a>(unknown: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    let parser =
        PossibleValuesParser::new(known.map(|name| -> &'static str { name.to_owned().leak() }));
    match parser.parse_ref(&Command::new("pyql"), None, OsStr::new(unknown)) {
        Ok(same) => Some(same),
        Err(error) => error
            .get(ContextKind::SuggestedValue)
            .map(ToString::to_string),
    }
}
