"""screenshot.py PROGRAM DIRECTORY: kills a node as README does, and saves the console as DIRECTORY/console.png."""

import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile

import psycopg

from browser import Browser
from servers import PROGRAM, until

# The sandbox also has the database company.
DATABASES = ["billing", "inventory", "orders"]
REPLICAS = 3 * (len(DATABASES) + 1)
SIZE = (1280, 1040)

with contextlib.ExitStack() as stack:
    directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
    log = directory / "log"
    command = [PROGRAM, "sandbox", "--nodes=3", f"--data={directory}/sandbox"]
    sandbox = stack.enter_context(subprocess.Popen(command, stdout=stack.enter_context(log.open("w"))))
    stack.callback(sandbox.terminate)
    until("the sandbox", lambda: "is ready" in log.read_text())

    with psycopg.connect("postgresql://demo:demo1234@127.0.0.1:5433/pyql", autocommit=True) as demo:
        for name in DATABASES:
            demo.execute(f"CREATE DATABASE {name}")
        in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'"
        until("the replicas", lambda: demo.execute(in_sync).fetchone() == (REPLICAS,))

    page = Browser()
    stack.callback(page.driver.quit)
    page.resize(SIZE)
    page.sign_in("http://127.0.0.1:8081", "admin", "abcd1234")
    os.kill(int((directory / "sandbox/node1.pid").read_text()), signal.SIGKILL)
    page.sees(f"{REPLICAS * 2 // 3} of {REPLICAS}")
    page.sees(f"continue with fewer replicas in {len(DATABASES) + 1} databases")
    page.sees("Unreachable", "table")
    page.loses("Jobs")
    page.driver.save_screenshot(pathlib.Path(sys.argv[2]) / "console.png")
