"""What the scripts for all applications need."""

import concurrent.futures
import contextlib
import dataclasses
import json
import os
import pathlib
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request

# The time limit for an application to start or to answer, in seconds.
WAIT_MAX = 600

# The programs of the applications are beside the interpreter.
os.environ["PATH"] = os.path.dirname(sys.executable) + os.pathsep + os.environ["PATH"]


@dataclasses.dataclass
class Site:
    database: str
    directory: pathlib.Path
    # The number of this use, from 1.
    round: int

    def url(self, scheme="postgresql"):
        return "{0}://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{1}".format(scheme, self.database, **os.environ)


def run(*command, **options):
    """Returns the output of a command, and fails with it if the command does."""
    done = subprocess.run(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
    assert done.returncode == 0, f"{command}: {done.stdout[-4000:]}"
    return done.stdout


def at_once(work, count):
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        return list(pool.map(work, range(count)))


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


@contextlib.contextmanager
def serving(site, port, *command):
    """Runs a server, and yields a function for its JSON requests. Fails if it logs an error of the database."""
    def request(method, path, body=None, headers=None):
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", **(headers or {})}
        made = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, headers, method=method)
        try:
            return json.load(urllib.request.urlopen(made, timeout=WAIT_MAX))
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{method} {path}: {error.read()}\n{log.read_text()[-4000:]}") from None

    log = site.directory / "server.log"
    server = subprocess.Popen(command, stdout=log.open("w"), stderr=subprocess.STDOUT, cwd=site.directory)
    try:
        deadline = time.monotonic() + WAIT_MAX
        while not listens(port):
            assert server.poll() is None and time.monotonic() < deadline, log.read_text()[-4000:]
            time.sleep(0.2)
        yield request
    finally:
        server.kill()
        server.wait()
    errors = [line for line in log.read_text().splitlines() if "psycopg2.errors." in line]
    assert not errors, errors


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
