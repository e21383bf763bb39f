//! The StatefulSet that runs `pyql agent`, with its Service and its NetworkPolicy, and for
//! replicas the nodes' permission to read it.

use pyql_node::endpoint_pods::REMOVE_ON_SCALE_DOWN;
use serde_json::{Value as Json, json};

use super::objects::{ENDPOINTS, NODES, VOLUME_SIZE};

/// The user and group of the image.
const USER_ID: u32 = 900;

/// The settings that differ between the StatefulSets of one data cluster.
pub(super) struct PodSet<'a> {
    pub(super) name: &'a str,
    pub(super) replicas: u32,
    /// `init` or `join`.
    pub(super) action: &'a str,
    /// The names of the ConfigMap and the Secret with the settings of the database.
    pub(super) config: &'a str,
    pub(super) secret: &'a str,
    /// The name of the volume claim, and its storage class.
    pub(super) claim: &'a str,
    pub(super) class: &'a str,
    /// Whether each pod runs a MariaDB of its own. Only such pods leave their data cluster when
    /// they are scaled away.
    pub(super) has_sidecar: bool,
}

/// The endpoints of a data cluster in one StatefulSet.
pub(super) struct Workload<'a> {
    pub(super) set: PodSet<'a>,
    pub(super) cluster_id: &'a str,
    pub(super) cluster_name: &'a str,
    pub(super) image: &'a str,
    pub(super) port: u16,
    /// The namespace of the nodes; `None` if it is that of the StatefulSet.
    pub(super) node_namespace: Option<&'a str>,
}

impl Workload<'_> {
    pub(super) fn objects(&self) -> Vec<Json> {
        let PodSet {
            name, claim, class, ..
        } = self.set;
        let metadata = json!({"name": name, "labels": {"app": ENDPOINTS}});
        let selector = json!({"app": ENDPOINTS, "pyql-rest-set": name});
        let mut labels = selector.clone();
        labels["pyql-rest-cluster-id"] = self.cluster_id.into();
        labels["pyql-rest-cluster-name"] = self.cluster_name.into();
        let mut stateful_set = json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": metadata,
            "spec": {
                "replicas": self.set.replicas,
                "serviceName": name,
                "selector": {"matchLabels": selector},
                "template": {"metadata": {"labels": labels}, "spec": self.pod()},
                "volumeClaimTemplates": [{
                    "metadata": {"name": claim},
                    "spec": {
                        "storageClassName": class,
                        "accessModes": ["ReadWriteOnce"],
                        "resources": {"requests": {"storage": VOLUME_SIZE}},
                    },
                }],
            },
        });
        let service = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": metadata,
            "spec": {
                "clusterIP": "None",
                "publishNotReadyAddresses": true,
                "selector": selector,
                "ports": [{"name": "http", "port": self.port, "targetPort": "http"}],
            },
        });
        let nodes =
            json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": NODES}}});
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": metadata,
            "spec": {
                "podSelector": {"matchLabels": selector},
                "policyTypes": ["Ingress"],
                "ingress": [{"ports": [{"port": "http"}], "from": [nodes]}],
            },
        });
        let mut permission = Vec::new();
        if self.set.has_sidecar {
            stateful_set["metadata"]["annotations"] = json!({REMOVE_ON_SCALE_DOWN: "true"});
            permission.extend(self.permission(&metadata));
        }
        [vec![stateful_set, service, policy], permission].concat()
    }

    /// The Role and the RoleBinding with which the nodes read this StatefulSet, and no other.
    fn permission(&self, metadata: &Json) -> [Json; 2] {
        let name = self.set.name;
        let role = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "Role",
            "metadata": metadata,
            "rules": [{
                "apiGroups": ["apps"],
                "resources": ["statefulsets"],
                "resourceNames": [name],
                "verbs": ["get"],
            }],
        });
        let mut nodes = json!({"kind": "ServiceAccount", "name": NODES});
        if let Some(namespace) = self.node_namespace {
            nodes["namespace"] = namespace.into();
        }
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "RoleBinding",
            "metadata": metadata,
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name},
            "subjects": [nodes],
        });
        [role, binding]
    }

    fn pod(&self) -> Json {
        let mut containers = vec![self.endpoint()];
        containers.extend(self.set.has_sidecar.then(|| self.sidecar()));
        let other_hosts = json!({
            "weight": 100,
            "podAffinityTerm": {
                "topologyKey": "kubernetes.io/hostname",
                "labelSelector": {"matchLabels": {"pyql-rest-cluster-id": self.cluster_id}},
            },
        });
        json!({
            "automountServiceAccountToken": false,
            "terminationGracePeriodSeconds": 30,
            "enableServiceLinks": false,
            "affinity": {
                "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [other_hosts]},
            },
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": USER_ID,
                "runAsGroup": USER_ID,
                "seccompProfile": {"type": "RuntimeDefault"},
                "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}],
            },
            "initContainers": [self.own_volume()],
            "containers": containers,
            "volumes": [{"name": "tmp", "emptyDir": {}}],
        })
    }

    /// The container that hands the volume to the user. A directory of the host belongs to root,
    /// and `fsGroup` does not apply to it.
    fn own_volume(&self) -> Json {
        let mut security = unprivileged();
        security["runAsNonRoot"] = false.into();
        security["runAsUser"] = 0.into();
        security["capabilities"]["add"] = json!(["CHOWN", "DAC_OVERRIDE", "FOWNER"]);
        json!({
            "name": "own-volume",
            "image": self.image,
            "imagePullPolicy": "IfNotPresent",
            "command": [
                "install", "--directory", format!("--owner={USER_ID}"), format!("--group={USER_ID}"),
                "--mode=700", "/mnt/pyql-rest/data", "/mnt/pyql-rest/database",
            ],
            "securityContext": security,
            "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
            "volumeMounts": [{"name": self.set.claim, "mountPath": "/mnt/pyql-rest"}],
        })
    }

    fn endpoint(&self) -> Json {
        let field = |path: &str| json!({"fieldRef": {"fieldPath": path}});
        let address = format!("$(POD).{}.$(NAMESPACE).svc:$(PYQL_PORT)", self.set.name);
        json!({
            "name": "pyql-rest",
            "image": self.image,
            "imagePullPolicy": "IfNotPresent",
            "args": ["agent"],
            // The path of a SQLite file is relative to it.
            "workingDir": "/mnt/pyql-rest/database",
            "envFrom": [
                {"configMapRef": {"name": self.named("cluster-config")}},
                {"configMapRef": {"name": self.set.config}},
                {"secretRef": {"name": self.set.secret}},
            ],
            "env": [
                {"name": "POD", "valueFrom": field("metadata.name")},
                {"name": "NAMESPACE", "valueFrom": field("metadata.namespace")},
                {"name": "PYQL_HTTP", "value": "0.0.0.0:$(PYQL_PORT)"},
                {"name": "PYQL_ADVERTISE", "value": address},
                {"name": "PYQL_VOLUME_PATH", "value": "/mnt/pyql-rest/data"},
                {"name": "PYQL_CLUSTER_ACTION", "value": self.set.action},
            ],
            "ports": [{"name": "http", "containerPort": self.port}],
            "startupProbe": probe("/pyql/node", 2, 300),
            // It does not depend on other processes, since a restart would not bring them back.
            "livenessProbe": probe("/pyql/node", 10, 6),
            "readinessProbe": probe("/cluster/pyql/ready", 2, 2),
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
            "securityContext": unprivileged(),
            "volumeMounts": [
                {"name": self.set.claim, "mountPath": "/mnt/pyql-rest"},
                {"name": "tmp", "mountPath": "/tmp"},
            ],
        })
    }

    fn sidecar(&self) -> Json {
        json!({
            "name": "mysql",
            "image": "mariadb:10.11",
            "args": ["mariadbd", "--bind-address=127.0.0.1"],
            "envFrom": [
                {"configMapRef": {"name": self.named("replica-mysql-config")}},
                {"secretRef": {"name": self.named("replica-mysql-secrets")}},
            ],
            "resources": {"requests": {"cpu": "100m", "memory": "512Mi"}},
            "securityContext": unprivileged(),
            "volumeMounts": [
                {"name": self.set.claim, "mountPath": "/var/lib/mysql", "subPath": "database"},
                {"name": "tmp", "mountPath": "/tmp"},
                {"name": "tmp", "mountPath": "/run/mysqld"},
            ],
        })
    }

    /// The name of an object that all endpoints of the data cluster share.
    fn named(&self, what: &str) -> String {
        format!("pyql-rest-{what}-{}", self.cluster_id)
    }
}

fn probe(path: &str, period_seconds: u32, failures: u32) -> Json {
    json!({
        "httpGet": {"path": path, "port": "http"},
        "periodSeconds": period_seconds,
        "timeoutSeconds": 5,
        "failureThreshold": failures,
    })
}

fn unprivileged() -> Json {
    json!({
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"]},
    })
}
