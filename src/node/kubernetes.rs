//! Reads from the Kubernetes API, with the service account of the pod.

use std::path::Path;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_endpoint::directory::failed;
use reqwest::StatusCode;
use serde_json::Value as Json;

/// Where Kubernetes mounts the service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The time limit for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Splits an address such as `pyql-2.pyql.default.svc:80` into the StatefulSet, the ordinal and
/// the rest.
pub(super) fn split_pod_address(address: &str) -> Option<(&str, u64, &str)> {
    let (name, domain) = address.split_once('.')?;
    let (set, ordinal) = name.rsplit_once('-')?;
    Some((set, ordinal.parse().ok()?, domain))
}

/// Reads a StatefulSet. The arguments and the result are as for [`get`].
pub(super) async fn stateful_set(
    runtime: &Runtime,
    namespace: Option<&str>,
    set: &str,
) -> Result<Option<Json>> {
    let resource = format!("statefulsets/{set}");
    get(runtime, "apis/apps/v1", namespace, &resource).await
}

/// The number of pods that a StatefulSet is to have.
pub(super) fn pod_count(set: &Json) -> Result<u64> {
    set["spec"]["replicas"]
        .as_u64()
        .ok_or_else(|| unavailable("its answer has no number of replicas"))
}

/// The number of pods that a StatefulSet in the pod's namespace is to have.
pub(super) async fn wanted_pods(runtime: &Runtime, set: &str) -> Result<u64> {
    let found = stateful_set(runtime, None, set).await?;
    let hidden = || unavailable(&format!("StatefulSet {set} is missing, or may not be read"));
    pod_count(&found.ok_or_else(hidden)?)
}

/// The ordinals of the pods of a StatefulSet that have a volume, whether or not they are wanted.
pub(super) async fn claiming_pods(runtime: &Runtime, set: &str) -> Result<Vec<u64>> {
    let found = get(runtime, "api/v1", None, "persistentvolumeclaims").await?;
    let found = found.ok_or_else(|| unavailable("the volume claims may not be listed"))?;
    let ordinal = |claim: &Json| {
        let (name, ordinal) = claim["metadata"]["name"].as_str()?.rsplit_once('-')?;
        name.strip_suffix(set)?.strip_suffix('-')?;
        ordinal.parse().ok()
    };
    let claims = found["items"]
        .as_array()
        .ok_or_else(|| unavailable("its answer has no list of claims"))?;
    Ok(claims.iter().filter_map(ordinal).collect())
}

/// Reads a resource, by default in the pod's namespace. Returns `None` if it does not exist, or
/// the account may not read it. The account's files are read each time, since they change.
async fn get(
    runtime: &Runtime,
    api: &str,
    namespace: Option<&str>,
    resource: &str,
) -> Result<Option<Json>> {
    let file = |name: &str| {
        let path = Path::new(ACCOUNT).join(name);
        let read = runtime
            .disk()
            .read(&path)
            .map_err(|error| failed("read", &path, &error));
        read.map(|it| String::from_utf8_lossy(&it).trim().to_owned())
    };
    let variable =
        |name: &str| std::env::var(name).map_err(|_| unavailable(&format!("{name} is not set")));
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    let namespace = namespace.map_or_else(|| file("namespace"), |it| Ok(it.to_owned()))?;
    let token = file("token")?;
    let roots = file("ca.crt")?;
    let url = format!("https://{host}:{port}/{api}/namespaces/{namespace}/{resource}");
    // This fails if another part of the process has chosen a provider.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let asking = async {
        let roots = reqwest::Certificate::from_pem_bundle(roots.as_bytes())?;
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only(roots)
            .timeout(ANSWER_MAX)
            .build()?;
        let answer = client.get(url).bearer_auth(token).send().await?;
        match answer.status() {
            StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => Ok(None),
            _ => answer.error_for_status()?.json::<Json>().await.map(Some),
        }
    };
    asking
        .await
        .map_err(|error| unavailable(&error.to_string()))
}

fn unavailable(reason: &str) -> Error {
    Error::unavailable(format!("the Kubernetes API cannot be used: {reason}"))
}
