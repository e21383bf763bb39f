//! Objects of Kubernetes as YAML.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value as Json, json};

/// The label `app` of the objects for nodes, and of those for endpoints.
pub(super) const NODES: &str = "pyql-cluster";
pub(super) const ENDPOINTS: &str = "pyql-rest";

/// The storage class of replicas with a side-car.
pub(super) const REPLICA_CLASS: &str = "pyql-rest-pv-manual-sc";

/// The capacity of volumes and of the claims on them.
pub(super) const VOLUME_SIZE: &str = "20Gi";

/// The default for the use of CPUs at which an autoscaler aims, in percent of the requests.
pub(super) const CPU_PERCENT: u16 = 70;

/// One or more Kubernetes objects, and whether they are applied or written to a file.
pub(super) struct Manifest {
    pub(super) objects: Vec<Json>,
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

fn applied(object: Json) -> Manifest {
    Manifest {
        objects: vec![object],
        file: None,
        is_applied: true,
    }
}

pub(super) fn volume(app: &str, name: &str, class: &str) -> Manifest {
    applied(json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name, "labels": {"type": "local", "app": app}},
        "spec": {
            "storageClassName": class,
            "capacity": {"storage": VOLUME_SIZE},
            "accessModes": ["ReadWriteOnce"],
            "hostPath": {"path": format!("/mnt/{name}"), "type": "DirectoryOrCreate"},
        },
    }))
}

/// A HorizontalPodAutoscaler for the StatefulSet with this name. Each pod that comes or goes moves
/// data, so it changes one pod at a time, and waits until the copies no longer look like load.
pub(super) fn autoscaler(app: &str, name: &str, [min, max]: [u16; 2], cpu_percent: u16) -> Json {
    let one_pod = |seconds: u32| {
        json!({
            "stabilizationWindowSeconds": seconds,
            "policies": [{"type": "Pods", "value": 1, "periodSeconds": seconds}],
        })
    };
    let target = json!({"type": "Utilization", "averageUtilization": cpu_percent});
    json!({
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": name, "labels": {"app": app}},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name},
            "minReplicas": min,
            "maxReplicas": max,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
            "behavior": {"scaleUp": one_pod(180), "scaleDown": one_pod(900)},
        },
    })
}

pub(super) fn config_map(name: &str, data: &[(&str, &str)]) -> Manifest {
    with_data("ConfigMap", ENDPOINTS, name, data, str::to_owned).written_to(name)
}

pub(super) fn secret(app: &str, name: &str, data: &[(&str, &str)]) -> Manifest {
    with_data("Secret", app, name, data, |value| STANDARD.encode(value))
}

pub(super) fn with_data(
    kind: &str,
    app: &str,
    name: &str,
    data: &[(&str, &str)],
    encode: fn(&str) -> String,
) -> Manifest {
    let data: Map<String, Json> = data
        .iter()
        .map(|&(key, value)| (key.to_owned(), encode(value).into()))
        .collect();
    applied(json!({
        "apiVersion": "v1",
        "kind": kind,
        "metadata": {"name": name, "labels": {"app": app}},
        "data": data,
    }))
}

/// Returns a YAML document for each object.
pub(super) fn yaml(objects: &[Json]) -> String {
    let documents: Vec<_> = objects.iter().map(WithIntegers).collect();
    serde_saphyr::to_string_multiple(&documents).expect("YAML can express all JSON")
}

/// Serializes numbers as integers. With its feature `arbitrary_precision`, serde_json would
/// present them to other formats as structs.
struct WithIntegers<'a>(&'a Json);

impl Serialize for WithIntegers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Json::Number(number) => number.as_i64().serialize(serializer),
            Json::Array(items) => serializer.collect_seq(items.iter().map(WithIntegers)),
            Json::Object(members) => serializer.collect_map(
                members
                    .iter()
                    .map(|(key, value)| (key, WithIntegers(value))),
            ),
            other => other.serialize(serializer),
        }
    }
}
