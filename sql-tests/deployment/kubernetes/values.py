"""Renders the chart with helm, and checks that each value reaches its objects."""
import re
import subprocess
import sys

import yaml
from kubernetes_validate import utils

from manifests import K8S, VERSIONS, fails

AFFINITY = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": {}}]}}
SPREAD = [{"maxSkew": 2, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}]
VOLUME = {"name": "ca", "secret": {"secretName": "ca"}}
MOUNT = {"name": "ca", "mountPath": "/etc/ca"}
OWN = {"affinity": AFFINITY, "extraVolumes": [VOLUME], "extraVolumeMounts": [MOUNT],
       "resources": {"limits": {"memory": "3Gi"}}, "env": {"PYQL_RETAINED_MAX": 2147483648}}

COORDINATOR = {"enabled": True, "database": "shop", "secretName": "owner"}


def render(**values):
    ran = subprocess.run(["helm", "template", "myrelease", K8S / "chart", "--values", "-"],
                         input=yaml.safe_dump(values), text=True, capture_output=True)
    if ran.returncode:
        raise ValueError(ran.stderr)
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(ran.stdout) if it}


objects = render(
    fullnameOverride="db", commonLabels={"team": "1"}, commonAnnotations={"owner": "ann"},
    podLabels={"tier": "data"}, podAnnotations={"mesh": "false"}, priorityClassName="high",
    podSecurityContext={"runAsUser": 1000660000, "fsGroup": None}, securityContext={"readOnlyRootFilesystem": False},
    storage={"ownedByRoot": True}, topologySpreadConstraints=SPREAD, extraEnvFrom=[{"secretRef": {"name": "more"}}],
    ingress={"enabled": True, "className": "nginx", "hosts": ["*.example"], "tls": [{"secretName": "web"}]},
    agents=[{"name": "shop", "database": "shop", "action": "follow", "secretName": "shop", **OWN}],
    coordinator={**COORDINATOR, "affinity": AFFINITY, "resources": OWN["resources"]}, **OWN)
assert "myrelease" not in str(objects)
for it in objects.values():
    utils.validate(it, VERSIONS[-1], strict=True)
    assert it["metadata"]["labels"]["team"] == "1" and it["metadata"]["annotations"] == {"owner": "ann"}, it

nodes, agent = (objects["StatefulSet", name]["spec"] for name in ["db", "db-shop"])
for workload in nodes, agent:
    metadata, pod = workload["template"]["metadata"], workload["template"]["spec"]
    [container] = pod["containers"]
    assert metadata["labels"] == {**workload["selector"]["matchLabels"], "team": "1", "tier": "data"}
    # Kubernetes refuses an upgrade that changes these.
    assert "team" not in str([workload["selector"], workload["volumeClaimTemplates"]])
    assert metadata["annotations"]["mesh"] == "false"
    assert (pod["priorityClassName"], pod["affinity"]) == ("high", AFFINITY)
    assert pod["securityContext"]["runAsUser"] == 1000660000 and "--owner=1000660000" in pod["initContainers"][0]["command"]
    assert pod["securityContext"]["runAsNonRoot"] and "fsGroup" not in pod["securityContext"]
    assert container["securityContext"]["readOnlyRootFilesystem"] is False
    assert container["resources"]["limits"] == {"memory": "3Gi"}
    assert VOLUME in pod["volumes"] and MOUNT in container["volumeMounts"]
assert nodes["template"]["spec"]["topologySpreadConstraints"] == SPREAD
assert {"secretRef": {"name": "more"}} in nodes["template"]["spec"]["containers"][0]["envFrom"]
assert {"name": "PYQL_RETAINED_MAX", "value": "2147483648"} in agent["template"]["spec"]["containers"][0]["env"]
assert agent["template"]["spec"]["containers"][0]["args"] == ["agent"]
[rule] = objects["Ingress", "db"]["spec"]["rules"]
assert rule["http"]["paths"][0]["backend"]["service"]["name"] == "db-lb"

coordinator = objects["Deployment", "db-coordinator"]["spec"]
metadata, pod = coordinator["template"]["metadata"], coordinator["template"]["spec"]
assert metadata["labels"] == {**coordinator["selector"]["matchLabels"], "team": "1", "tier": "data"}
assert metadata["annotations"]["mesh"] == "false" and (pod["priorityClassName"], pod["affinity"]) == ("high", AFFINITY)
assert pod["securityContext"] == nodes["template"]["spec"]["securityContext"]
[reader], [server] = pod["initContainers"], pod["containers"]
for container in reader, server:
    assert container["securityContext"] == nodes["template"]["spec"]["containers"][0]["securityContext"]
    assert container["resources"]["limits"] == {"memory": "3Gi"}
    assert {"name": "PYQL_PASSWORD", "valueFrom": {"secretKeyRef": {"name": "owner", "key": "PYQL_PASSWORD"}}} in container["env"]
assert "/etc/pyql/tls" not in str(pod) and {"name": "CLIENT_CONNECTIONS", "value": "host"} in server["env"]
selected = {(kind, name) for (kind, name), it in objects.items() if kind in ("Service", "NetworkPolicy")
            and (it["spec"].get("selector") or it["spec"]["podSelector"]["matchLabels"]).items() <= metadata["labels"].items()}
assert selected == {("Service", "db-coordinator"), ("NetworkPolicy", "db-coordinator")}

assert ("StatefulSet", "myrelease-pyql") in render(nameOverride="pyql")
for wrong in [{"podLabels": {"app": "x"}}, {"ingress": {"enabled": True}}, {"fullnameOverride": "a.b"}]:
    assert fails(ValueError, render, **wrong), wrong

# The binary accepts the flags and variables of each proxy's pod.
PROXY = {"secretName": "shop", "args": ["--read-connections=40"]}
proxies = render(proxy=PROXY)["StatefulSet", "myrelease"]
utils.validate(proxies, VERSIONS[-1], strict=True)
[container] = proxies["spec"]["template"]["spec"]["containers"]
assert {"secretRef": {"name": "shop"}} in container["envFrom"]
for pod in ["myrelease-0", "myrelease-2"]:
    known = {"$(POD)": pod, "$(NAMESPACE)": "default", "$(PYQL_PORT)": "80"}
    variables = {it["name"]: re.sub(r"\$\(\w+\)", lambda name: known[name[0]], it.get("value", "")) for it in container["env"]}
    subprocess.run([sys.argv[1], *container["args"], "--check-config"], env=variables | {"PYQL_DB": "postgres://app@db1/shop"},
                   check=True, stdout=subprocess.DEVNULL)
assert fails(ValueError, render, proxy=PROXY, autoscaling={"enabled": True})

assert all("coordinator" not in name for _, name in render()), "the coordinator is opt-in"
chosen = render(tls={"secretName": "tls", "required": True}, coordinator={
    **COORDINATOR, "replicas": 0, "image": "postgres:18", "args": ["--server-option=fetch_size=5000"],
    "settings": {"work_mem": 1048576, "jit": False}, "service": {"type": "NodePort", "annotations": {"internal": "yes"}}})
coordinator, service = (chosen[kind, "myrelease-coordinator"] for kind in ["Deployment", "Service"])
utils.validate(coordinator, VERSIONS[0], strict=True)
[reader], [server] = (coordinator["spec"]["template"]["spec"][it] for it in ["initContainers", "containers"])
assert (coordinator["spec"]["replicas"], server["image"]) == (0, "postgres:18")
assert (service["spec"]["type"], service["metadata"]["annotations"]) == ("NodePort", {"internal": "yes"})
assert reader["args"] == ["--database=shop", "--nodes=myrelease-lb.default.svc:5432", "--tls-ca=/etc/pyql/tls/ca.crt",
                          "--server-option=fetch_size=5000"]
assert {"--work_mem=1048576", "--jit=false", "--ssl=on"} < set(server["args"])
assert {"name": "CLIENT_CONNECTIONS", "value": "hostssl"} in server["env"]
# The binary accepts these flags, and asks for the login next.
assert "the user is missing" in subprocess.run([sys.argv[1], "shard", *reader["args"]], env={}, text=True, capture_output=True).stderr
for wrong in [{"coordinator": {**COORDINATOR, "database": ""}}, {"coordinator": {**COORDINATOR, "secretName": ""}}, {"proxy": PROXY},
              {"agents": [{"name": "coordinator", "database": "a", "action": "join", "secretName": "a"}]}]:
    assert fails(ValueError, render, **{"coordinator": COORDINATOR, **wrong}), wrong

AUTOSCALER, ON = "HorizontalPodAutoscaler", {"enabled": True, "maxReplicas": 8}
READERS = {"name": "readers", "database": "shop", "action": "join", "secretName": "token", "autoscaling": ON}
assert all(kind != AUTOSCALER for kind, _ in objects), "autoscaling is opt-in"
objects = render(fullnameOverride="pyql-cluster", replicas=5, autoscaling=ON, agents=[READERS])
for name, least in [("pyql-cluster", 5), ("pyql-cluster-readers", 2)]:
    utils.validate(objects[AUTOSCALER, name], VERSIONS[-1], strict=True)
    spec = objects[AUTOSCALER, name]["spec"]
    assert (spec["scaleTargetRef"]["name"], spec["minReplicas"], spec["maxReplicas"]) == (name, least, 8)
    assert objects["StatefulSet", name]["spec"]["replicas"] == least
    assert name in objects["Role", "pyql-cluster"]["rules"][0]["resourceNames"]
assert objects["StatefulSet", "pyql-cluster-readers"]["metadata"]["annotations"] == {"pyql/remove-on-scale-down": "true"}
for wrong in [{"replicas": 2}, {"replicas": 8}, {"resources": None}, {"agents": [{**READERS, "action": "init"}]}]:
    assert fails(ValueError, render, autoscaling=ON, **wrong), wrong
settings, generated = yaml.safe_load_all(subprocess.check_output([sys.argv[1], *"k8s generate-autoscaler --min 5 --max 8 --print".split()]))
assert generated == objects[AUTOSCALER, "pyql-cluster"]
assert settings["data"]["PYQL_MAX_VOTERS"] == objects["ConfigMap", "pyql-cluster-config"]["data"]["PYQL_MAX_VOTERS"] == "5"
