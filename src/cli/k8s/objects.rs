//! Objects of Kubernetes as YAML.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The label `app` of the objects for nodes, and of those for endpoints.
pub(super) const NODES: &str = "pyql-cluster";
pub(super) const ENDPOINTS: &str = "pyql-rest";

/// The storage class of replicas with a side-car.
pub(super) const REPLICA_CLASS: &str = "pyql-rest-pv-manual-sc";

/// One or more objects, and what becomes of them.
pub(super) struct Manifest {
    pub(super) text: String,
    /// The name of its file, without the extension, if it is written to one.
    pub(super) file: Option<String>,
    pub(super) is_applied: bool,
}

impl Manifest {
    pub(super) fn written_to(self, file: &str) -> Manifest {
        Manifest {
            file: Some(file.to_owned()),
            ..self
        }
    }
}

fn applied(text: String) -> Manifest {
    Manifest {
        text,
        file: None,
        is_applied: true,
    }
}

/// Replaces each `<name>`, in this order. The values must be valid YAML at their places.
pub(super) fn fill(template: &str, values: &[(&str, &str)]) -> String {
    values
        .iter()
        .fold(template.to_owned(), |text, (name, value)| {
            text.replace(&format!("<{name}>"), value)
        })
}

pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

pub(super) fn volume(app: &str, name: &str, class: &str) -> Manifest {
    applied(fill(
        include_str!("volume.yaml"),
        &[("app", app), ("name", name), ("class", class)],
    ))
}

pub(super) fn config_map(name: &str, data: &[(&str, &str)]) -> Manifest {
    with_data("ConfigMap", ENDPOINTS, name, data, quoted).written_to(name)
}

pub(super) fn secret(app: &str, name: &str, data: &[(&str, &str)]) -> Manifest {
    with_data("Secret", app, name, data, |it| quoted(&STANDARD.encode(it)))
}

fn with_data(
    kind: &str,
    app: &str,
    name: &str,
    data: &[(&str, &str)],
    encode: fn(&str) -> String,
) -> Manifest {
    let mut text = format!(
        "apiVersion: v1\nkind: {kind}\nmetadata:\n  name: {name}\n  labels: {{app: {app}}}\ndata:\n"
    );
    text.extend(
        data.iter()
            .map(|(key, value)| format!("  {key}: {}\n", encode(value))),
    );
    applied(text)
}
