//! Reads from the Kubernetes API, with the service account of the pod.

use std::path::Path;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_endpoint::directory::failed;
use serde_json::Value as Json;

/// Where Kubernetes mounts the service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The time limit for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// The number of pods that a StatefulSet is to have.
pub(super) async fn wanted_pods(runtime: &Runtime, set: &str) -> Result<u64> {
    let found = get(runtime, "apis/apps/v1", &format!("statefulsets/{set}")).await?;
    found["spec"]["replicas"]
        .as_u64()
        .ok_or_else(|| unavailable("its answer has no number of replicas"))
}

/// The ordinals of the pods of a StatefulSet that have a volume, whether or not they are wanted.
pub(super) async fn claiming_pods(runtime: &Runtime, set: &str) -> Result<Vec<u64>> {
    let found = get(runtime, "api/v1", "persistentvolumeclaims").await?;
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

/// Reads a resource in the pod's namespace. The account's files are read each time, since they
/// change.
async fn get(runtime: &Runtime, api: &str, resource: &str) -> Result<Json> {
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
    let namespace = file("namespace")?;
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
        client
            .get(url)
            .bearer_auth(token)
            .send()
            .await?
            .error_for_status()?
            .json::<Json>()
            .await
    };
    asking
        .await
        .map_err(|error| unavailable(&error.to_string()))
}

fn unavailable(reason: &str) -> Error {
    Error::unavailable(format!("the Kubernetes API cannot be used: {reason}"))
}
