//! Reads variables under the names that the original gave them, and warns of `PYQL_…` variables that no
//! command reads, which are usually misspelled.

use clap::{Arg, Command};

use super::most_similar;
use crate::original;

const PREFIX: &str = "PYQL_";

/// The prefixes of the test suite's variables, which the processes under test inherit.
const TEST_PREFIXES: [&str; 4] = [
    "PYQL_TEST_",
    "PYQL_PROGRAM",
    "PYQL_PREVIOUS",
    "PYQL_DIFFERENTIAL",
];

/// The variables that have another name in the original, each with that name.
pub(super) const RENAMED: [(&str, &str); 1] = [("PYQL_DATABASE", "PYQL_CLUSTER_NAME")];

/// Lets each flag read the original's name of its variable, if only that name is set.
pub(crate) fn with_original_variables(command: Command) -> Command {
    let is_set = |name| std::env::var_os(name).is_some();
    let command = command.mut_subcommands(with_original_variables);
    command.mut_args(|flag| {
        let mut renamed = RENAMED.into_iter();
        match renamed.find(|(name, _)| variable(&flag) == Some(name)) {
            Some((name, original_name)) if !is_set(name) && is_set(original_name) => {
                flag.env(original_name)
            }
            _ => flag,
        }
    })
}

/// Logs the names of unknown variables, but not their values.
pub(crate) fn warn_of_unknown_variables(program: &Command) {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for warning in warnings(program, &names.into_iter().collect::<Vec<_>>()) {
        tracing::warn!("{warning}");
    }
}

/// The variables of all commands count as known, because the container image sets them for all.
fn warnings(program: &Command, names: &[String]) -> Vec<String> {
    let flags = all_flags(program);
    let mut known: Vec<_> = flags.iter().filter_map(|flag| variable(flag)).collect();
    known.extend(original::VARIABLES);
    known.extend(RENAMED.into_iter().flat_map(<[&str; 2]>::from));
    let unknown = names.iter().filter(|name| {
        !known.contains(&name.as_str())
            && !TEST_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            && !is_service_link(name, names)
    });
    let warning = |name: &String| {
        let suffix = name.strip_prefix(PREFIX)?;
        let long = suffix.to_lowercase().replace('_', "-");
        let suggestion = match flags
            .iter()
            .find(|flag| flag.get_long() == Some(long.as_str()))
        {
            Some(flag) => Some(variable(flag).map_or(format!("the flag --{long}"), str::to_owned)),
            None => most_similar(
                suffix,
                known.iter().filter_map(|name| name.strip_prefix(PREFIX)),
            )
            .map(|similar| format!("{PREFIX}{similar}")),
        };
        let advice = suggestion
            .map(|suggestion| format!("; did you mean {suggestion}?"))
            .unwrap_or_default();
        Some(format!(
            "ignoring unknown environment variable {name}{advice}"
        ))
    };
    unknown.filter_map(warning).collect()
}

fn variable(flag: &Arg) -> Option<&str> {
    flag.get_env()?.to_str()
}

fn all_flags(command: &Command) -> Vec<&Arg> {
    let below = command.get_subcommands().flat_map(all_flags);
    command.get_arguments().chain(below).collect()
}

/// Whether Kubernetes has set a variable for a Service, such as `PYQL_LB_PORT_80_TCP` for `pyql-lb`.
fn is_service_link(name: &str, names: &[String]) -> bool {
    let services = names
        .iter()
        .filter_map(|name| name.strip_suffix("_SERVICE_HOST"));
    services
        .filter_map(|service| name.strip_prefix(service))
        .any(|rest| rest.starts_with("_SERVICE_") || rest.starts_with("_PORT"))
}
