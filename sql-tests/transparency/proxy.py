"""Runs `pyql proxy` in front of a source and a mirror."""

import contextlib
import os
import pathlib
import re
import subprocess
import tempfile
import time
import urllib.parse

from server import Session

# The time limit of a start, of filling the mirror, and of the release, in seconds.
WAIT_MAX = 90

# The pause between two looks at a condition, in seconds.
PAUSE = 0.05

# What the log says about a replica that has failed, even if it was repaired at once, and about a panic.
TROUBLE = re.compile(r"(?m)^.*(out of sync|quarantined|\(XX001\)|panicked).*$")


def wait_until(condition):
    deadline = time.monotonic() + WAIT_MAX
    while not condition() and time.monotonic() < deadline:
        time.sleep(PAUSE)


class Proxy:
    def __init__(self, program, source, mirror):
        self.program, self.source, self.process = program, urllib.parse.urlsplit(source), None
        self.directory = tempfile.TemporaryDirectory()
        self.log = pathlib.Path(self.directory.name) / "log"
        self.flags = [f"--db={source}", f"--mirror={mirror}", f"--data={self.directory.name}/data"]
        # The flags with which the owner has accepted what the first check names.
        self.consent = []

    def said(self):
        return self.log.read_text(errors="replace")

    def start(self):
        """Returns when both replicas are in sync, or describes what has prevented that."""
        addresses = dict.fromkeys(["PYQL_PG", "PYQL_HTTP", "PYQL_PEER"], "127.0.0.1:0")
        command = [self.program, "proxy", "--yes", "--admin-password", self.source.password, *self.flags, *self.consent]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, env=os.environ | addresses, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until(lambda: "not highly available" in self.said() or self.process.poll() is not None)
        if not (ready := re.search(r"  psql postgres://\w+@(\S+)", self.said())):
            if not self.consent and (asked := re.search(r"To accept that, add: (.*)", self.said())):
                self.consent = asked[1].split()
                return self.start()
            return self.said()
        self.url = f"postgres://{self.source.username}:{self.source.password}@{ready[1]}"
        with contextlib.closing(Session(self.url, None)) as session:
            def replicas():
                return session.run("SELECT id, state, reason FROM pyql.replicas ORDER BY id").rows

            def is_in_sync():
                return [state for _, state, _ in replicas()] == ["in_sync"] * 2

            wait_until(lambda: is_in_sync() or self.trouble())
            if self.trouble() or not is_in_sync():
                return f"{replicas()}\n{self.said()}"
            self.replicas = [replica for replica, _, _ in replicas()]
        return None

    def trouble(self):
        return "\n".join(match[0] for match in TROUBLE.finditer(self.said()))

    def out_of_sync(self):
        """Describes the replicas that are not in sync, or have been repaired."""
        with contextlib.closing(Session(self.url, None)) as session:
            answer = session.run("SELECT id, state, reason FROM pyql.replicas ORDER BY id")
        is_sound = [row[:2] for row in answer.rows] == [(replica, "in_sync") for replica in self.replicas]
        return self.trouble() or ("" if is_sound else f"{answer.message or answer.rows}")

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def release(self):
        """Describes a failure."""
        self.kill()
        released = subprocess.run([self.program, "release", *self.flags], capture_output=True, text=True, errors="replace", timeout=WAIT_MAX)
        return released.returncode and f"exit status {released.returncode}\n{released.stdout}{released.stderr}"

    def close(self):
        self.kill()
        self.directory.cleanup()
