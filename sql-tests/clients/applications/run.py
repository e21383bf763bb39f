"""Runs published applications on the server that the variables PGHOST, PGPORT, PGUSER and PGPASSWORD name.

    run.py NAME...

Each application is migrated and used. Its database is then dumped and restored into another one,
where the application is used again and must find what it has written.
"""

import importlib
import os
import pathlib
import sys
import tempfile

from common import Site, run


def exercise(name):
    application = importlib.import_module(f"with_{name}")
    with tempfile.TemporaryDirectory() as directory:
        first, second = (Site(f"{name}_{it}", pathlib.Path(directory), it) for it in (1, 2))
        for site in (first, second):
            run("createdb", "--maintenance-db", os.environ["PGDATABASE"], site.database)
        application.install(first)
        application.use(first)
        dump = first.directory / "dump"
        run("pg_dump", "--jobs=4", "--format=directory", "--file", dump, first.database)
        run("pg_restore", "--jobs=4", "--exit-on-error", "--dbname", second.database, dump)
        application.use(second)


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        exercise(argument)
