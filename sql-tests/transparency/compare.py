"""The steps of the transparency test that talk to the databases. `postgres.rs` runs them.

    compare.py files SOURCE                                prints the paths of the regression files
    compare.py before NAME SCRIPT DIRECT TWIN SOURCE       runs what precedes the proxy, and prints where the rest begins
    compare.py answers NAME SCRIPT OFFSET DIRECT TWIN PROXY
    compare.py databases DIRECT TWIN SOURCE MIRROR

The last two print each failure as a line of JSON, with the name of the check and what was found.
"""

import json
import pathlib
import sys

import answers
import databases
from regression import scheduled


def files(source):
    directory = pathlib.Path(source) / "src/test/regress"
    for name in scheduled(directory):
        if name != answers.SETUP:
            print(directory / f"sql/{name}.sql")


def before(*arguments):
    print(answers.run_before(*arguments))


def report(failures):
    for check, detail in failures:
        print(json.dumps([check.encode(errors="replace").decode(), detail.encode(errors="replace").decode()]), flush=True)


STEPS = {
    "files": files,
    "before": before,
    "answers": lambda *arguments: report(answers.failures(*arguments)),
    "databases": lambda *arguments: report(databases.failures(*arguments)),
}

if __name__ == "__main__":
    STEPS[sys.argv[1]](*sys.argv[2:])
