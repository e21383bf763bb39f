"""The transparency test on PostgreSQL. `postgres.rs` starts the servers, and judges the failures.

    compare.py files SOURCE
        prints the paths of the regression files
    compare.py run PYQL DIRECT_PORT TWIN_PORT SOURCE_PORT NAME=SCRIPT...
        prints a line of JSON for each script, which lists the failed checks and what each has found

The twin is a second database that is used directly. What differs between the two, such as the time, is not compared.
"""

import contextlib
import json
import pathlib
import re
import sys
import time
import traceback

import answers
import databases
from embedded import ComparisonWithEmbedded
from other_servers import ComparisonOnOtherServer, has_superuser, is_on_other_server
from proxy import Proxy
from regression import scheduled


def files(source):
    directory = pathlib.Path(source) / "src/test/regress"
    for name in scheduled(directory):
        if name != answers.SETUP:
            print(directory / f"sql/{name}.sql")


def approvals(text):
    """The flags such as --allow-extension=postgis that a script asks for in its comments."""
    return re.findall(r"--allow-\w+=[\w,]+", text)


def failures(program, ports, name, path):
    is_superuser = has_superuser(name)
    direct, = databases.create_anew(ports[0], is_superuser, "shop")
    twin, = databases.create_anew(ports[1], is_superuser, "shop")
    source, mirror = databases.create_anew(ports[2], is_superuser, "shop", "mirror")
    kind = ComparisonWithEmbedded if answers.is_regression_file(name) else answers.Comparison
    comparison = (ComparisonOnOtherServer if is_on_other_server(name) else kind)(name, path)
    comparison.run_before(direct, twin, source)
    with contextlib.closing(Proxy(program, source, mirror, approvals(comparison.script.text))) as proxy:
        if problem := proxy.start():
            yield "join", problem
            return
        yield from comparison.failures(direct, twin, proxy)
        if proxy.trouble():
            return
        if problem := proxy.release():
            yield "release", problem
            return
    yield from databases.failures(proxy.recomputed, *(url.replace("//admin:", "//test:") for url in (direct, twin, source, mirror)))


def run(program, *arguments):
    ports, scripts = arguments[:3], arguments[3:]
    for name, path in (script.split("=", 1) for script in scripts):
        found, began = [], time.monotonic()
        try:
            for failure in failures(program, ports, name, pathlib.Path(path)):
                found.append(failure)
        except Exception:
            found.append(("exception", traceback.format_exc()))
        print(f"{name}: {time.monotonic() - began:.1f} s", file=sys.stderr, flush=True)
        print(json.dumps([[text.encode(errors="replace").decode() for text in failure] for failure in found]), flush=True)


if __name__ == "__main__":
    {"files": files, "run": run}[sys.argv[1]](*sys.argv[2:])
