//! Reads the TOML file, and turns its keys into flags.

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::path::Path;

use clap::{Arg, ArgMatches, Command};
use pyql_base::text_file::{TextFile, TextFileError};
use toml::{Spanned, Value};

use super::{is_given, is_list, is_switch, key, most_similar, setting, settings};
use crate::quantities::boolean;

/// The keys of a proxy's file that apply to its release. `force` is left out, because it would accept
/// the loss of writes there.
const RELEASE_KEYS: [&str; 5] = ["db", "mirror", "data", "accept", "log-format"];

/// The valid values of each key, as they would be written on the command line.
#[derive(Default)]
pub(super) struct ConfigFile(BTreeMap<String, Vec<String>>);

impl ConfigFile {
    /// Fails unless `command` accepts all keys and values. The error never quotes a line, which
    /// might contain a secret.
    pub(super) fn read(path: &Path, command: &Command) -> Result<ConfigFile, TextFileError> {
        let text = TextFile::read(path)?;
        let table: BTreeMap<Spanned<String>, Value> =
            toml::from_str(text.text()?).map_err(|error| {
                let offset = error.span().map_or(0, |span| span.start);
                text.error_at(offset, error.message())
            })?;
        let mut file = ConfigFile::default();
        for (key, value) in table {
            let wrong = |reason: String| text.error_at(key.span().start, reason);
            let key = key.get_ref();
            let Some(flag) = setting(command, key) else {
                return Err(wrong(unknown_key(key, &value, command)));
            };
            let values = match value {
                Value::Array(values) if is_list(flag) => values,
                value => vec![value],
            };
            let values: Result<_, _> = values
                .into_iter()
                .map(|value| checked(flag, value))
                .collect();
            let values =
                values.map_err(|reason| wrong(format!("invalid value for \"{key}\": {reason}")))?;
            file.0.insert(key.clone(), values);
        }
        Ok(file)
    }

    /// The part of a proxy's file that `pyql release` with the `given` flags uses.
    pub(super) fn for_release(mut self, given: &ArgMatches) -> ConfigFile {
        self.0.retain(|key, _| RELEASE_KEYS.contains(&key.as_str()));
        // The file describes the proxy's databases, and --db may name a copy.
        if let (Some(sources), Some(mut named)) = (self.0.get("db"), given.get_many::<String>("db"))
            && !named.any(|url| sources.contains(url))
        {
            self.0.remove("mirror");
        }
        self
    }

    pub(super) fn has(&self, flag: &Arg) -> bool {
        key(flag).is_some_and(|key| self.0.contains_key(key))
    }

    /// The settings that no flag or variable in `given` overrides, as flags.
    pub(super) fn flags(&self, command: &Command, given: &ArgMatches) -> Vec<OsString> {
        let mut flags = Vec::new();
        for (key, flag) in settings(command) {
            let others = settings(command).map(|setting| setting.1);
            let alternatives: Vec<_> = others
                .filter(|other| replaces(command, flag, other) || replaces(command, other, flag))
                .collect();
            if is_given(flag, given)
                || alternatives
                    .iter()
                    .any(|alternative| is_given(alternative, given))
            {
                continue;
            }
            for value in self.0.get(key).into_iter().flatten() {
                // clap would see a conflict between `init = false` and `join`.
                let is_off = is_switch(flag) && boolean(value) == Ok(false);
                if !(is_off && alternatives.iter().any(|alternative| self.has(alternative))) {
                    flags.push(format!("--{key}={value}").into());
                }
            }
        }
        flags
    }
}

/// Whether a flag is used instead of another: `--init` instead of `--join`, or `--password-file`
/// instead of `--password`.
fn replaces(command: &Command, flag: &Arg, other: &Arg) -> bool {
    flag.get_id().as_str().strip_suffix("_file") == Some(other.get_id().as_str())
        || command.get_arg_conflicts_with(flag).contains(&other)
}

fn unknown_key(key: &str, value: &Value, command: &Command) -> String {
    if value.is_table() {
        return format!("unknown section [{key}]; the file has no sections");
    }
    let normalized = key.to_lowercase().replace('_', "-");
    match most_similar(&normalized, settings(command).map(|setting| setting.0)) {
        Some(known) => format!("unknown key \"{key}\"; did you mean \"{known}\"?"),
        None => format!("unknown key \"{key}\"; the keys are the flags that --help lists"),
    }
}

/// Returns a value as text, if the flag's parser accepts it.
fn checked(flag: &Arg, value: Value) -> Result<String, String> {
    let text = match value {
        Value::String(text) => text,
        Value::Integer(number) => number.to_string(),
        Value::Boolean(is_on) if is_switch(flag) => is_on.to_string(),
        other => return Err(format!("unexpected {}", other.type_str())),
    };
    let alone = Arg::new("value").value_parser(flag.get_value_parser().clone());
    let parsed =
        Command::new("pyql")
            .arg(alone)
            .try_get_matches_from(["pyql", "--", text.as_str()]);
    let Err(error) = parsed else {
        return Ok(text);
    };
    let choices = flag.get_possible_values();
    let choices: Vec<_> = choices.iter().map(|choice| choice.get_name()).collect();
    Err(match error.source() {
        Some(reason) => reason.to_string(),
        None if choices.is_empty() => "it must not be empty".to_owned(),
        None => format!("expected one of {}", choices.join(", ")),
    })
}
