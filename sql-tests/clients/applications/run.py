"""Runs published applications on the server that the variables PGHOST, PGPORT, PGUSER and PGPASSWORD name.

    run.py NAME...

Each application is migrated and used. Its database is then dumped and restored into another one,
where the application is used again and must find what it has written. If the variable LEADER names a
node, that node gets the leadership before each step.
"""

import importlib
import os
import pathlib
import sys
import tempfile
import time

from common import WAIT_MAX, Site, run


def move_leader(site):
    deadline = time.monotonic() + WAIT_MAX
    while node := os.environ.get("LEADER"):
        try:
            return run("psql", "-Xc", f"CALL pyql.move_leader({node})", site.database)
        except AssertionError:
            # A new database may still lack its member on that node.
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def dump(site):
    run("pg_dump", "--jobs=4", "--format=directory", "--file", site.directory / "dump", site.database)


def restore(site):
    run("pg_restore", "--jobs=4", "--exit-on-error", "--dbname", site.database, site.directory / "dump")


def exercise(name):
    application = importlib.import_module(f"with_{name}")
    with tempfile.TemporaryDirectory() as directory:
        first, second = (Site(f"{name}_{it}", pathlib.Path(directory), it) for it in (1, 2))
        for site in (first, second):
            run("createdb", "--maintenance-db", os.environ["PGDATABASE"], site.database)
        for step, site in [(application.install, first), (application.use, first), (dump, first), (restore, second), (application.use, second)]:
            move_leader(site)
            step(site)


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        exercise(argument)
