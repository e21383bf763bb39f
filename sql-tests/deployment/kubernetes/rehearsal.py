"""Follows docs/guides/kubernetes.md with containers while a client writes: start, growth, a seed and its
replicas, an upgrade, losses, and shrinking. Its argument is the program pyql, which must run on Debian 12."""
import base64
import contextlib
import copy
import functools
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from manifests import K8S, ROOT, SEED, generate, load
from pods import HTTP, NETWORK, Cluster, docker, within

SET, PASSWORD = "pyql-cluster", "aVerySecretAdminPassword"
REPLICAS = "pyql-rest-replica-ss-cluster-data1"
# The default for the nodes of a data cluster.
VOTERS = 3


def build_image(program):
    subprocess.run([ROOT / "sql-tests/deployment/containers/base-images", "debian:bookworm-slim", "mariadb:10.11"], check=True)
    subprocess.run([ROOT / "sql-tests/deployment/containers/image-of", program, NETWORK], check=True)


def rest(pod, user, path, body=None):
    login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
    request = urllib.request.Request(f"http://{pod.address}:{pod.port('http')}{path}", None if body is None else json.dumps(body).encode(),
                                     {"Authentication": f"Basic {login}"})
    with HTTP.open(request, timeout=20) as answer:
        return json.load(answer)


def sql(pod, statement):
    login = f"host={pod.address} port={pod.port('postgresql')} user=aNewUser dbname=data1"
    return subprocess.check_output(["psql", "-XAtqc", statement, login], text=True, timeout=60,
                                   env={**os.environ, "PGPASSWORD": PASSWORD}).split()


class Rehearsal:
    def __init__(self, program, directory):
        self.cluster, self.directory = Cluster(directory), directory
        self.generate = functools.partial(generate, program, directory)
        self.numbers, self.acknowledged = itertools.count(), []

    def pod(self, ordinal):
        return self.cluster.pods[f"{SET}-{ordinal}"]

    def ids(self):
        """The ids of the nodes, in the order of their pods."""
        return [it["id"] for it in sorted(rest(self.pod(0), "admin", "/pyql/status")["nodes"], key=lambda it: it["address"])]

    def is_whole(self, databases=0):
        count = len(self.cluster.pods_of(SET))
        try:
            status = rest(self.pod(0), "admin", "/pyql/status")
        except OSError:
            return False
        states = (["leader"] + 4 * ["follower"] + count * ["learner"])[:count]
        return (sorted(it["state"] for it in status["nodes"]) == sorted(states)
                and [it["state"] for it in status["replicas"]] == (min(count, VOTERS) + databases) * ["in_sync"])

    def write(self, stop, errors):
        """Sends each insert once, to the pods that are ready in turn."""
        while not stop.wait(0.1):
            number, pods = next(self.numbers), self.cluster.pods_of(SET)
            if pods and (pod := pods[number % len(pods)]).passes():
                try:
                    rest(pod, "aNewUser", "/cluster/data1/table/written/insert", {"number": number})
                    self.acknowledged.append(str(number))
                except Exception as error:
                    errors.append(f"{pod.name}: {error} {error.read() if hasattr(error, 'read') else ''}")

    @contextlib.contextmanager
    def step(self, name, may_fail=False, databases=0):
        stop, errors, began, before = threading.Event(), [], time.monotonic(), len(self.acknowledged)
        writer = threading.Thread(target=self.write, args=(stop, errors))
        writer.start()
        try:
            yield
            within(name, lambda: self.is_whole(databases) and len(self.acknowledged) > before)
        finally:
            stop.set()
            writer.join()
        print(f"{name}: {time.monotonic() - began:.0f} s, {len(self.acknowledged) - before} writes, "
              f"{len(errors)} errors, nodes {self.ids()}", flush=True)
        assert may_fail or not errors, errors
        for pod in self.cluster.pods_of(SET):
            found = sql(pod, "SELECT number FROM written")
            assert set(found) >= set(self.acknowledged) and len(set(found)) == len(found), pod.name

    def start(self):
        self.cluster.apply(load(K8S / "init_config") + self.generate("init_config/create_admin_secret.sh", PASSWORD))
        self.cluster.apply(load(K8S))
        assert sorted(self.ids()) == [1, 2, 3], "three pods that start together form one group"
        for pod in self.cluster.pods_of(SET):
            pod.delete(graceful=False)
        self.cluster.erase("*")
        self.cluster.apply(load(K8S / "init"))
        rest(self.pod(0), "admin", "/auth/user/register", {"username": "aNewUser", "email": "new@example.com", "password": PASSWORD})
        rest(self.pod(0), "aNewUser", "/cluster/data1/create", {})
        sql(self.pod(0), "CREATE TABLE written (id serial PRIMARY KEY, number int)")
        with self.step("from one pod to three"):
            token = rest(self.pod(0), "admin", "/auth/token/join")["join"]
            self.cluster.apply(self.generate("join_config/create_secret_join_token.sh", token) + load(K8S))

    def restarts(self):
        ids, template = self.ids(), copy.deepcopy(self.pod(0).template)
        template["spec"]["containers"][0]["image"] = "pyql:next"
        with self.step("a rolling upgrade"):
            self.cluster.reconcile(SET, template=template)
        with self.step("a killed pod", may_fail=True):
            self.pod(1).delete(graceful=False)
            self.cluster.reconcile(SET)
        with self.step("a pod is replaced while another is down", may_fail=True):
            self.pod(0).delete(graceful=False)
            time.sleep(1)
            needed = self.pod(2)
            stopping = threading.Thread(target=needed.delete)
            stopping.start()
            within("it waits", lambda: "does not stop yet" in needed.logs())
            sql(self.pod(1), "DELETE FROM written WHERE number < 0")
            self.cluster.start(f"{SET}-0")
            stopping.join()
            self.cluster.reconcile(SET)
        with self.step("to no pod and back"):
            self.cluster.reconcile(SET, replicas=0)
            self.cluster.reconcile(SET, replicas=3)
        assert self.ids() == ids, "a restart removes nobody"
        with self.step("the first pod loses its disk while all are down", may_fail=True):
            for pod in self.cluster.pods_of(SET):
                pod.delete(graceful=False)
            self.cluster.erase(f"*-{SET}-0")
            self.cluster.objects["StatefulSet", SET]["spec"]["replicas"] = 1
            first = self.cluster.start(f"{SET}-0")
            within("it waits", lambda: "may have data" in first.logs())
            assert first.passes("startupProbe") and first.passes("livenessProbe") and not first.passes()
            self.cluster.reconcile(SET, replicas=3)
        assert self.ids() == [4, *ids[1:]]

    def scaling(self):
        with self.step("to four pods"):
            self.cluster.reconcile(SET, replicas=4)
        with self.step("to one pod at once"):
            self.cluster.reconcile(SET, replicas=1)
        with self.step("to three pods with their old volumes"):
            self.cluster.reconcile(SET, replicas=3)
        with self.step("a dead pod is scaled away", may_fail=True):
            self.pod(2).delete(graceful=False)
            self.cluster.reconcile(SET, replicas=2)
        with self.step("it returns and does not know"):
            self.cluster.reconcile(SET, replicas=3)
        assert self.ids()[2] == 8

    def endpoints(self):
        script = self.directory / "tables.sql"
        script.write_text("CREATE TABLE brought (id int PRIMARY KEY); INSERT INTO brought VALUES (7);"
                          "CREATE TABLE written (id int AUTO_INCREMENT PRIMARY KEY, number int);")
        # A seed needs a data cluster without tables, so writes fail until it has brought its own.
        sql(self.pod(0), "DROP TABLE written")
        self.acknowledged.clear()
        database = docker("run", "--detach", "--label", NETWORK, "--network", NETWORK, "--network-alias", SEED["dbhost"],
                          "--env=MYSQL_DATABASE=company", "--env=MYSQL_USER=ann", f"--env=MYSQL_PASSWORD={PASSWORD}",
                          f"--env=MYSQL_ROOT_PASSWORD={PASSWORD}", f"--volume={script}:/docker-entrypoint-initdb.d/1.sql", "mariadb:10.11")
        flags = SEED | {"dbpassword": PASSWORD, "token": rest(self.pod(0), "aNewUser", "/auth/token/join")["join"]}
        self.cluster.apply(self.generate("pyql-rest/generate-pyql-rest.py", **flags))
        with self.step("a seed", may_fail=True, databases=1):
            self.cluster.apply(load(self.directory / "pyql-rest-cluster-seed-ss-init-cluster-data1-sitea.yaml"))
        with self.step("replicas with side-cars", databases=3):
            self.cluster.apply(load(self.directory / "pyql-rest-replica-ss-cluster-data1.yaml"))
        with self.step("the seed returns with init, and with join", databases=3):
            seed = "pyql-rest-seed-ss-cluster-data1-sitea-0"
            self.cluster.pods[seed].delete()
            again = self.cluster.start(seed)
            within(seed, lambda: "It joined" in again.logs())
            self.cluster.apply(load(self.directory / "pyql-rest-cluster-seed-ss-join-cluster-data1-sitea.yaml"))
        with self.step("all nodes and agents stop, and start again", may_fail=True, databases=3):
            owners = sorted({name.rpartition("-")[0] for name in self.cluster.pods})
            for pod in list(self.cluster.pods.values()):
                pod.delete(graceful=False)
            with ThreadPoolExecutor() as controllers:
                list(controllers.map(self.cluster.reconcile, owners))
        query = "SELECT id FROM brought; SELECT count(*) FROM written"
        sidecar = self.cluster.pods["pyql-rest-replica-ss-cluster-data1-1"].containers[1][1]
        for container, user, name in [(database, "ann", "company"), (sidecar, "pyql", "pyql_rest_data1_replica")]:
            found = docker("exec", container, "mariadb", f"-u{user}", f"-p{PASSWORD}", "-Ne", query, name)
            assert found.split() == sql(self.pod(0), query), found

    def scaling_of_replicas(self):
        def ids():
            return sql(self.pod(0), "SELECT id FROM pyql.replicas ORDER BY id")

        before, template = ids(), copy.deepcopy(self.cluster.pods[f"{REPLICAS}-0"].template)
        template["spec"]["containers"][0]["image"] = "pyql:next"
        with self.step("a replica is evicted, and all are upgraded", databases=3):
            self.cluster.pods[f"{REPLICAS}-1"].delete()
            reads = self.cluster.reads[REPLICAS]
            within("the leader asks twice", lambda: self.cluster.reads[REPLICAS] >= reads + 2)
            self.cluster.reconcile(REPLICAS, template=template)
        assert ids() == before, "a restart removes no replica"
        with self.step("to three replicas", databases=4):
            self.cluster.reconcile(REPLICAS, replicas=3)
        with self.step("to one replica, while another is dead", databases=2):
            self.cluster.pods[f"{REPLICAS}-2"].delete(graceful=False)
            self.cluster.reconcile(REPLICAS, replicas=1)
        assert set(ids()) < set(before)
        with self.step("to no replica", databases=1):
            self.cluster.reconcile(REPLICAS, replicas=0)
        with self.step("to two replicas with their old volumes", databases=3):
            self.cluster.reconcile(REPLICAS, replicas=2)
        query = "SELECT count(*) FROM written"
        for pod in self.cluster.pods_of(REPLICAS):
            found = docker("exec", pod.containers[1][1], "mariadb", "-upyql", f"-p{PASSWORD}", "-Ne",
                           f"{query}; SHOW TABLES LIKE '%kept%'", "pyql_rest_data1_replica")
            assert found.split() == sql(self.pod(0), query), found


def main(program):
    if not shutil.which("docker") or subprocess.run(["docker", "info"], capture_output=True).returncode:
        return print("LEFT OUT: the rehearsal of Kubernetes, since no Docker engine answers")
    with tempfile.TemporaryDirectory() as directory:
        build_image(program)
        rehearsal = Rehearsal(program, Path(directory))
        try:
            rehearsal.start()
            rehearsal.restarts()
            rehearsal.scaling()
            rehearsal.endpoints()
            rehearsal.scaling_of_replicas()
        except BaseException:
            print(*(pod.logs() for pod in rehearsal.cluster.pods.values()), sep="\n")
            raise
        finally:
            rehearsal.cluster.close()


if __name__ == "__main__":
    main(os.path.abspath(sys.argv[1]))
