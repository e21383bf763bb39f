"""The shipped manifests and the output of the generators. As a program, checks them against
the schemas of Kubernetes. Its argument is the program pyql."""
import base64
import functools
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[3]
K8S = ROOT / "k8s"
VERSIONS = ["1.27", "1.32", "1.37"]
SEED = {
    "clusterid": "Cluster-Data1", "tag": "SiteA", "clustername": "data1", "tables": "ALL",
    "databases": "company", "dbtype": "mysql", "dbuser": "ann", "dbpassword": "-a: \"b\" #<id>",
    "dbport": "3306", "dbhost": "db.example", "token": "a.b.c", "port": "80",
    "pyqlclustersvc": "pyql-cluster-lb.default.svc.cluster.local",
}


def load(*paths):
    """The objects that `kubectl apply -f` finds in files and directories."""
    files = [file for it in paths for file in (sorted(it.glob("*.yaml")) if it.is_dir() else [it])]
    return [it for file in files for it in yaml.safe_load_all(file.read_text())]


def generate(program, directory, script, *arguments, **flags):
    """Runs a script of k8s/ in a directory, and returns the objects that it gives to kubectl."""
    with tempfile.TemporaryDirectory() as tools:
        Path(tools, "pyql").symlink_to(program)
        Path(tools, "kubectl").write_text('#!/bin/sh\n[ "$1 $2 $3 $4" = "apply -f - --server-side" ] && cat\n')
        Path(tools, "kubectl").chmod(0o755)
        words = [word for name, value in flags.items() for word in (f"--{name}", value)]
        ran = subprocess.run([K8S / script, *arguments, *words], cwd=directory, text=True, capture_output=True,
                             env={**os.environ, "PATH": f"{tools}:{os.environ['PATH']}"})
    if ran.returncode:
        raise ValueError(ran.stderr)
    return list(yaml.safe_load_all(ran.stdout))


def fails(error, work, *arguments, **flags):
    try:
        work(*arguments, **flags)
    except error:
        return True
    return False


def generated(program, directory):
    run = functools.partial(generate, program, directory)
    assert run("init_config/generate_pvs.py", "3") == load(K8S / "init_config/1-pyql-cluster-pv.yaml")
    [empty] = load(K8S / "init_config/2-pyql-cluster-auth.yaml")
    assert run("init_config/create_admin_secret.sh", "abc") == [{**empty, "data": {"PYQL_CLUSTER_INIT_ADMIN_PW": "YWJj"}}]
    seed = functools.partial(run, "pyql-rest/generate-pyql-rest.py", **SEED)
    for wrong in [{"tag": "../a"}, {"tag": "a" * 30}]:
        assert fails(ValueError, seed, **wrong) and not os.listdir(directory), wrong
    assert "a,b" in [it.get("data", {}).get("DB_NAMES") for it in seed(databases="a,b")]
    applied, written = seed(), load(directory)
    secret = next(it for it in applied if it["metadata"]["name"] == "pyql-rest-seed-db-secrets-cluster-data1-sitea")
    assert base64.b64decode(secret["data"]["DB_PASSWORD"]).decode() == SEED["dbpassword"]
    assert all(it["kind"] != "Secret" for it in written) and all(it["kind"] != "StatefulSet" for it in applied)
    assert (len(applied), len(os.listdir(directory))) == (8, 8)
    # The nodes may read the StatefulSet of the replicas, and not that of the seed.
    [role], [binding] = ([it for it in written if it["kind"] == kind] for kind in ["Role", "RoleBinding"])
    [annotated] = [it["metadata"]["name"] for it in written if it["metadata"].get("annotations") == {"pyql/remove-on-scale-down": "true"}]
    assert annotated == "pyql-rest-replica-ss-cluster-data1"
    assert role["rules"] == [{"apiGroups": ["apps"], "resources": ["statefulsets"], "resourceNames": [annotated], "verbs": ["get"]}]
    assert binding["subjects"] == [{"kind": "ServiceAccount", "name": "pyql-cluster", "namespace": "default"}]
    assert fails(ValueError, seed, dbtype="postgres", **{"max-replicas": "4"})
    seed(**{"max-replicas": "4"})
    [scaler] = [it["spec"] for it in load(directory) if it["kind"] == "HorizontalPodAutoscaler"]
    assert (scaler["scaleTargetRef"]["name"], scaler["minReplicas"], scaler["maxReplicas"]) == (annotated, 2, 4)
    # Values that look like numbers must remain texts.
    applied += seed(dbtype="sqlite3", clusterid="1", clustername="2")
    return applied + load(directory) + run("pyql-rest/generate_pvs.py", "1") + run("join_config/create_secret_join_token.sh", "a")


def check(program):
    from kubernetes_validate import utils
    # It would read all definitions again for each object.
    utils.schema_contents = functools.cache(utils.schema_contents)
    with tempfile.TemporaryDirectory() as directory:
        objects = load(K8S, K8S / "init_config", K8S / "recover") + generated(program, Path(directory))
    single = load(*(K8S / f"pyql-cluster-{it}.yaml" for it in ["statefulSet", "service", "extservice"]))
    single[0]["spec"]["replicas"] = 1
    assert load(K8S / "init") == single, "init/ may differ only in the number of pods"
    single[0]["spec"]["template"]["spec"]["misspelt"] = 1
    for version in VERSIONS:
        assert fails(utils.ValidationError, utils.validate, single[0], version, strict=True)
        for it in objects:
            assert utils.validate(it, version, strict=True) == version


if __name__ == "__main__":
    check(sys.argv[1])
