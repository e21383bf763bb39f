"""Gives servers equal CPU quotas, so that a few cores can stand for several machines. Needs root, and cgroup v1 or v2."""
import contextlib, os, time
from pathlib import Path

# A server that has used its quota pauses for the rest of this period.
PERIOD_MICROS = 20_000


def with_descendants(process):
    parents = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            parents[int(path.parent.name)] = int(path.read_text().rsplit(")", 1)[1].split()[1])
    found = [process]
    for parent in found:
        found += [child for child, it in parents.items() if it == parent]
    return found


@contextlib.contextmanager
def limited(cores, *processes):
    """Within the block, these process ids and their descendants together get this fraction of a core."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    own = {name: path for _, names, path in lines for name in names.split(",")}
    quota = int(cores * PERIOD_MICROS)
    if "cpu" in own:
        root, settings = Path("/sys/fs/cgroup/cpu"), {"cpu.cfs_period_us": PERIOD_MICROS, "cpu.cfs_quota_us": quota}
    else:
        root, settings = Path("/sys/fs/cgroup"), {"cpu.max": f"{quota} {PERIOD_MICROS}"}
    home = root / own.get("cpu", own.get("")).lstrip("/")
    home = home if home.exists() else root
    # In v2, a group with processes cannot have children with quotas.
    group = (home if "cpu" in own else root) / f"pyql-bench-{os.getpid()}-{time.monotonic_ns()}"

    def move(members, to):
        for member in members:
            with contextlib.suppress(ProcessLookupError):
                (to / "cgroup.procs").write_text(str(member))

    group.mkdir()
    try:
        for name, value in settings.items():
            (group / name).write_text(str(value))
        for process in processes:
            move(with_descendants(process), group)
        yield
    finally:
        while members := (group / "cgroup.procs").read_text().split():
            move(members, home)
        group.rmdir()
