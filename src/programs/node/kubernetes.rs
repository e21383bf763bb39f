//! Reads from the Kubernetes API, with the service account of the pod.

use std::net::IpAddr;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_endpoint::directory::failed;
use pyql_rpc::joining::cause;
use reqwest::StatusCode;
use serde_json::Value as Json;

/// Where Kubernetes mounts the service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The label with the zone of a machine.
const ZONE: &str = "topology.kubernetes.io/zone";

/// The timeout for an answer.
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

/// The ordinals of the pods that a StatefulSet is to have.
pub(super) fn wanted_in(set: &Json) -> Result<Range<u64>> {
    let count = set["spec"]["replicas"].as_u64();
    let count = count.ok_or_else(|| unavailable("its answer has no number of replicas"))?;
    let first = set["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    Ok(first..first.saturating_add(count))
}

/// The ordinals of the pods that a StatefulSet in the pod's namespace is to have.
pub(super) async fn wanted_pods(runtime: &Runtime, set: &str) -> Result<Range<u64>> {
    let found = stateful_set(runtime, None, set).await?;
    let hidden = || unavailable(&format!("StatefulSet {set} is missing, or may not be read"));
    wanted_in(&found.ok_or_else(hidden)?)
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

/// The IP address of a pod, if it has one and may be read.
pub(super) async fn pod_ip(runtime: &Runtime, pod: &str) -> Result<Option<IpAddr>> {
    let found = get(runtime, "api/v1", None, &format!("pods/{pod}")).await?;
    Ok(found.and_then(|pod| pod["status"]["podIP"].as_str()?.parse().ok()))
}

/// The zone of the machine on which a pod runs; `None` if it has none.
pub(super) async fn pod_zone(runtime: &Runtime, pod: &str) -> Result<Option<String>> {
    let zone = |object: &Json| {
        object["metadata"]["labels"][ZONE]
            .as_str()
            .map(str::to_owned)
    };
    let pod = get(runtime, "api/v1", None, &format!("pods/{pod}")).await?;
    let pod = pod.ok_or_else(|| unavailable("the pod may not be read"))?;
    // Newer versions of Kubernetes copy the label to the pod.
    let (None, Some(machine)) = (zone(&pod), pod["spec"]["nodeName"].as_str()) else {
        return Ok(zone(&pod));
    };
    let machine = get_path(runtime, &format!("api/v1/nodes/{machine}")).await?;
    Ok(zone(&machine.ok_or_else(|| {
        unavailable("the pod's node may not be read")
    })?))
}

/// Reads a resource, by default in the pod's namespace. Returns `None` if it does not exist, or
/// the account may not read it. The account's files are read each time, since they change.
async fn get(
    runtime: &Runtime,
    api: &str,
    namespace: Option<&str>,
    resource: &str,
) -> Result<Option<Json>> {
    let namespace = match namespace {
        Some(given) => given.to_owned(),
        None => account_file(runtime, "namespace")?,
    };
    get_path(runtime, &format!("{api}/namespaces/{namespace}/{resource}")).await
}

fn account_file(runtime: &Runtime, name: &str) -> Result<String> {
    let path = Path::new(ACCOUNT).join(name);
    let read = runtime.disk().read(&path);
    let bytes = read.map_err(|error| failed("read", &path, &error))?;
    Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
}

async fn get_path(runtime: &Runtime, path: &str) -> Result<Option<Json>> {
    let variable =
        |name: &str| std::env::var(name).map_err(|_| unavailable(&format!("{name} is not set")));
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    let token = account_file(runtime, "token")?;
    let roots = account_file(runtime, "ca.crt")?;
    let url = format!("https://{host}:{port}/{path}");
    pyql_base::tls::install_provider();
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
        .map_err(|error| unavailable(&cause(&error).to_string()))
}

fn unavailable(reason: &str) -> Error {
    Error::unavailable(format!("the Kubernetes API cannot be used: {reason}"))
}
