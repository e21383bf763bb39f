//! The environment variables of the original pyql-cluster, as defaults of the flags of `pyql node`.

use std::net::ToSocketAddrs;

use clap::Command;

/// The original's variables that belong to no flag.
pub(super) const VARIABLES: [&str; 5] = [
    "PYQL_DEBUG",
    "PYQL_HOST",
    "PYQL_NODE",
    "PYQL_PORT",
    "PYQL_TYPE",
];

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Reads `PYQL_PORT`, which Kubernetes sets to a URL if there is a Service named pyql.
pub(super) fn port() -> Option<String> {
    variable("PYQL_PORT").filter(|port| !port.contains("://"))
}

/// Adds the defaults to the command `node`. The flags, their own variables and the configuration
/// file take precedence.
pub(super) fn with_defaults(node: Command) -> Command {
    node.mut_args(|flag| match default(flag.get_id().as_str()) {
        Some((_, value)) => flag.required(false).default_value(&*value.leak()),
        None => flag,
    })
}

/// The variable that has changed the default of a flag.
pub(super) fn origin(flag: &str) -> Option<&'static str> {
    default(flag).map(|(name, _)| name)
}

/// The variable that sets the default of a flag, and that default.
fn default(flag: &str) -> Option<(&'static str, String)> {
    let named = |name: &'static str| Some((name, variable(name)?));
    let action = variable("PYQL_CLUSTER_ACTION").unwrap_or_default();
    let is_container = matches!(variable("PYQL_TYPE").as_deref(), Some("K8S" | "DOCKER"));
    let host =
        || named("PYQL_NODE").or_else(|| Some(("PYQL_TYPE", is_container.then(own_address)??)));
    let public = |port: &str| host().map(|(name, _)| (name, format!("0.0.0.0:{port}")));
    match (flag, port()) {
        ("data", _) => named("PYQL_VOLUME_PATH"),
        ("init", _) if action == "init" => Some(("PYQL_CLUSTER_ACTION", "true".to_owned())),
        ("join", _) if action == "join" => named("PYQL_CLUSTER_SVC"),
        ("http", Some(port)) => {
            let address = public(&port).map_or(format!("127.0.0.1:{port}"), |parts| parts.1);
            Some(("PYQL_PORT", address))
        }
        ("http", None) => public("8080"),
        ("pg", _) => public("5433"),
        ("peer", _) => public("7433"),
        ("advertise", _) => host(),
        _ => None,
    }
}

/// The IPv4 address of the host's name.
fn own_address() -> Option<String> {
    let mut found = (variable("HOSTNAME")?, 0).to_socket_addrs().ok()?;
    found
        .find(|address| address.is_ipv4())
        .map(|address| address.ip().to_string())
}
