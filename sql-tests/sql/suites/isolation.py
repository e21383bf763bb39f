"""Runs PostgreSQL's isolation suite on PostgreSQL and on pyql, and compares each permutation.

    isolation.py SOURCE PYQL_URL POSTGRES_URL

Fails if too few permutations have the same results, or on an anomaly: if serializable transactions have
committed with results that they have in no serial order on PostgreSQL.
"""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import pathlib
import re
import sys
import time

from psycopg.pq import TransactionStatus

from server import Session, create_anew

DATABASE = "isolation"

# The least share of the permutations whose steps must have PostgreSQL's results.
SHARE_MIN = 0.65

# The number of permutations that are tried of one specification. They are evenly spaced.
PERMUTATIONS_MAX = 40

# The seconds after which a waiting step counts as stuck, if nothing else can go on. Deadlocks are found sooner.
STUCK_AFTER = 3

# The seconds after which a step counts as waiting even if it shows no lock.
SILENT_MAX = 2

# These test how rows are stored, or need functions in C.
LEFT_OUT = """deadlock-parallel freeze-the-dead horizons index-only-scan inplace-inval insert-conflict-specconflict intra-grant-inplace
    intra-grant-inplace-db reindex-concurrently-toast stats temp-schema-cleanup vacuum-no-cleanup-lock""".split()


class Specification:
    """See `src/test/isolation/README` in PostgreSQL's source."""

    def __init__(self, path):
        # For the whole, with the key None, and for each session.
        self.setup, self.teardown = {None: []}, {None: []}
        self.steps, self.permutations = {}, []
        found = re.findall(r'#.*|\([^)]*\)|\{((?s:.*?))\}|"([^"]*)"|(\w+)', path.read_text())
        words, session = iter(filter(None, map("".join, found))), None
        for word in words:
            if word == "session":
                session = next(words)
                self.setup[session], self.teardown[session] = [], []
            elif word in ("setup", "teardown"):
                getattr(self, word)[session].append(next(words))
            elif word == "step":
                name = next(words)
                self.steps[name] = (session, next(words))
            elif word == "permutation":
                self.permutations.append([])
            else:
                self.permutations[-1].append(word)
        self.sessions = list(filter(None, self.setup))
        self.permutations = self.permutations or list(interleavings([self.steps_of(it, self.steps) for it in self.sessions]))

    def steps_of(self, session, names):
        return [it for it in names if self.steps[it][0] == session]

    def is_serializable(self, permutation):
        """Whether each session runs one serializable transaction, or nothing."""
        texts = (" ".join(self.setup[it] + [self.steps[name][1] for name in self.steps_of(it, permutation)]).lower()
                 for it in self.sessions if self.steps_of(it, permutation))
        return all("serializable" in it and len(re.findall(r"\b(?:commit|rollback|abort)\b", it)) == 1 for it in texts)


def interleavings(queues):
    if not any(queues):
        yield []
    for at, queue in enumerate(queues):
        if queue:
            for rest in interleavings([*queues[:at], queue[1:], *queues[at + 1:]]):
                yield [queue[0], *rest]


@dataclasses.dataclass
class Outcome:
    # For each step its SQLSTATE, command tag and sorted rows.
    steps: list
    # The rows of all tables at the end.
    tables: dict


class Stuck(Exception):
    """A permutation cannot be set up, or cannot go on."""


class Runner:
    def __init__(self, url, specification):
        self.url, self.specification, self.sessions = url, specification, {}
        # By session, its id at the server and its last step.
        self.pids, self.running = {}, {}
        self.pool = concurrent.futures.ThreadPoolExecutor(len(specification.sessions))

    def close(self):
        """Ends the sessions, so that the next permutation has a new database."""
        for session in self.sessions.values():
            session.connection.cancel()
        for name in self.specification.sessions if self.sessions else []:
            self.sessions[None].run(f"SELECT pg_terminate_backend({self.pids[name]})")
        concurrent.futures.wait(self.running.values())
        for session in self.sessions.values():
            session.close()
        self.sessions = {}

    def outcome(self, permutation):
        """None if it got stuck."""
        if not self.sessions:
            create_anew(self.url, DATABASE)
            self.sessions = {it: Session(self.url, DATABASE) for it in self.specification.setup}
            self.pids = {name: it.run("SELECT pg_backend_pid()").rows[0][0] for name, it in self.sessions.items()}
        try:
            return self.run(permutation)
        except Stuck:
            self.close()
            return None

    def run(self, permutation):
        specification, control, self.running, answers = self.specification, self.sessions[None], {}, []
        if any(self.sessions[name].run(sql).state for name, setup in specification.setup.items() for sql in setup):
            raise Stuck
        for name in permutation:
            session, sql = specification.steps[name]
            self.finish(session)
            answers.append(self.pool.submit(self.sessions[session].run, sql))
            self.running = {session: answers[-1], **{key: it for key, it in self.running.items() if key != session}}
            for waiting in [*self.running] * 2:
                self.settle(waiting)
        for name in specification.sessions:
            self.finish(name)
        for name in specification.sessions:
            for sql in specification.teardown[name]:
                self.sessions[name].run(sql)
            self.sessions[name].assume(TransactionStatus.IDLE)
        control.run("SET lock_timeout = '1s'")
        names = control.run("SELECT quote_ident(tablename) FROM pg_tables WHERE schemaname = 'public'").rows
        tables = {name: sorted(control.run(f"TABLE {name}").rows, key=repr) for (name,) in names}
        if any(control.run(sql).state for sql in specification.teardown[None]):
            self.close()
        steps = [(it.state, it.tag, sorted(it.rows, key=repr)) for it in (answer.result() for answer in answers)]
        return Outcome(steps, tables)

    def settle(self, session):
        """Returns when the step of a session has ended or waits."""
        deadline = time.monotonic() + SILENT_MAX
        while concurrent.futures.wait([self.running[session]], 0.01).not_done and time.monotonic() < deadline:
            if self.sessions[None].run(f"SELECT pg_blocking_pids({self.pids[session]})").rows != [("{}",)]:
                return

    def finish(self, session):
        if session in self.running and concurrent.futures.wait([self.running[session]], STUCK_AFTER).not_done:
            raise Stuck


def has_serial_order(reference, permutation, outcome):
    specification = reference.specification
    results = {it: [] for it in specification.sessions}
    for name, result in zip(permutation, outcome.steps):
        results[specification.steps[name][0]].append(result)
    committed = [name for name, own in results.items() if not any(state for state, _, _ in own)]
    for order in itertools.permutations(committed):
        serial = reference.outcome([name for it in order for name in specification.steps_of(it, permutation)])
        if serial == Outcome([result for it in order for result in results[it]], outcome.tables):
            return True
    return False


def main(source, pyql, postgres):
    counted, agreed, failures = 0, 0, []
    for path in sorted(pathlib.Path(source, "src/test/isolation/specs").glob("*.spec")):
        if path.stem in LEFT_OUT:
            continue
        specification, before = Specification(path), (counted, agreed)
        stride = -(-len(specification.permutations) // PERMUTATIONS_MAX)
        with contextlib.closing(Runner(postgres, specification)) as reference, contextlib.closing(Runner(pyql, specification)) as tested:
            for permutation in specification.permutations[::stride]:
                if (expected := reference.outcome(permutation)) is None:
                    continue
                outcome = tested.outcome(permutation)
                counted, agreed = counted + 1, agreed + (outcome == expected)
                if outcome not in (None, expected) and specification.is_serializable(permutation):
                    if not has_serial_order(reference, permutation, outcome):
                        failures.append(f"an anomaly in {path.stem}: {' '.join(permutation)}\n{outcome}")
        print(f"{path.stem}: {agreed - before[1]} of {counted - before[0]}", flush=True)
    print(f"{agreed} of {counted} permutations have PostgreSQL's results")
    if agreed < SHARE_MIN * counted:
        failures.append(f"that is less than {SHARE_MIN:.0%}")
    sys.exit("\n\n".join(failures) or 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
