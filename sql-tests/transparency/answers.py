"""Runs a script through the proxy and directly, in step, and compares the answers.

Each statement goes to the proxy first, so that the direct databases get only what pyql has accepted. The
replicas take turns, and a query runs on each of them. psql's commands that describe objects are left out.
"""

import collections
import contextlib
import fcntl
import os
import pathlib
import re

from psycopg.pq import TransactionStatus

from proxy import PROXIES
from regression import CONTROL, Client, Step, agree, statement_id, treatment
from scripts import Script, outside_parentheses, substituted
from server import Answer, Session

# The regression file that creates the tables of all others.
SETUP = "test_setup"

ROOT = pathlib.Path(__file__).parents[2]

REFUSALS = pathlib.Path(__file__).parent / "refusals.txt"

# `refusals.txt` is that of one proxy. Three proxies also refuse these statements.
REFUSED_BY_THREE_PROXIES = ("CREATE DATABASE ",)

# The errors that depend on whether a statement is in a transaction block.
OF_BLOCKS = ("25001", "25P01", "2D000")

ROLES = "SELECT oid, quote_ident(rolname), quote_literal(rolname) FROM pg_roles WHERE rolname !~ '^(pg_|pyql)'"

OTHER_DATABASES = "SELECT format('DROP DATABASE %I', datname) FROM pg_database WHERE oid >= 16384 AND datname NOT IN ('shop', 'mirror')"


class Rows:
    """The rows that follow a statement. They are taken from the script once, when a server asks for them."""

    def __init__(self, script):
        self.script, self.taken = script, []

    def __iter__(self):
        yield from self.taken
        while True:
            self.taken.append(self.script.take_rows())
            yield self.taken[-1]


def is_regression_file(name):
    return name.startswith("regress/")


def load(name, path):
    """Reads a script. A regression file runs alone, after the part of the setup that it mentions."""
    script = Script(path)
    if not is_regression_file(name):
        script.text = re.sub(r"(?m)^\\i (\S+)$", lambda included: (ROOT / included[1]).read_text(), script.text)
        return script
    needed, kept = set(re.findall(r"\w+", script.text.lower())), []
    for sql, command in reversed(list(Script(path.with_stem(SETUP)))):
        subject = re.match(r"(?i)(?:create \w+|insert into|copy) (\w+)", sql)
        if command or subject and subject[1].lower() in needed:
            needed.update(re.findall(r"\w+", sql.lower()))
            kept.append(f"\\{command}" if command else sql)
    script.text = "\n".join([*reversed(kept), script.text])
    return script


def connect(url, path, variables):
    client = Client(Session(url, None), path.parent.parent)
    client.begin_file()
    client.variables |= {"DBNAME": client.session.connection.info.dbname, **variables}
    return client


def steps(script, clients):
    """Yields the statements of a script, and lets the clients obey the commands between them."""
    is_skipping, variables = False, clients[0].variables
    for sql, command in script:
        if re.match(r"(if|endif)\b", command):
            is_skipping = command != "endif" and substituted(command, variables).split()[1] not in ("t", "true")
        if is_skipping:
            continue
        if command == "quit":
            return
        if command.startswith("copy ") and " PROGRAM " not in command:
            sql, command = command, ""
        if sql:
            yield Step(sql, command, Rows(script))
        else:
            for client in clients:
                client.obey("c" if command.startswith("connect") else command)


def generated(step, answer):
    """The statements that \\gexec takes from an answer."""
    return [Step(value, "") for row in answer.rows for value in row if value] if step.command == "gexec" else []


def prepared(session):
    return [gid for (gid,) in session.run("SELECT quote_literal(gid) FROM pg_prepared_xacts").rows]


def describe(answer):
    if answer.state:
        return f"{answer.state} {answer.message}"
    return f"{answer.tag} {answer.columns} {answer.rows!s:.600} {[text for _, text in answer.notices] or ''!s:.300}"


class Comparison:
    def __init__(self, name, path):
        self.name, self.path, self.script = name, path, load(name, path)
        self.refused, self.variables = {}, {}

    def run_before(self, *urls):
        """Runs the first half of an `imported/` script directly in each database."""
        clients = direct, twin, _ = [connect(url, self.path, {}) for url in urls]
        # An answer that has an oid must differ in the twin.
        twin.session.run("CREATE TABLE oids (id serial PRIMARY KEY); DROP TABLE oids")
        for step in steps(self.script, clients) if self.name.startswith("imported/") else []:
            waiting = [step]
            while waiting:
                step = waiting.pop(0)
                waiting += generated(step, [client.run(step) for client in clients][0])
            is_idle = direct.session.status == TransactionStatus.IDLE
            if self.script.offset > len(self.script.text) / 2 and is_idle and not prepared(direct.session):
                break
        self.variables = direct.variables
        for client in clients:
            # The proxy gets only one database of its server, so the direct servers must not have more.
            for (sql,) in client.session.run(OTHER_DATABASES).rows:
                client.session.run(sql)
            client.session.close()

    def begin(self, direct, twin, proxy):
        # The scripts expect a superuser, and the role `postgres`, which an import carries only if it is used.
        with contextlib.closing(Session(proxy.url.replace("//admin:", "//pyql_admin:"), "pyql")) as admin:
            promoted = admin.run("ALTER USER admin SUPERUSER")
            assert not promoted.state, promoted
            admin.run("CREATE USER postgres")
        self.clients = self.direct, self.twin, self.proxy = [connect(url, self.path, self.variables) for url in (direct, twin, proxy.url)]
        self.replicas, self.urls, self.roles = proxy.replicas, (proxy.url, proxy.source.geturl()), set()
        self.map_roles()

    def map_roles(self):
        """Does what an operator does for the roles that a script creates: their privileges then reach the source."""
        with contextlib.closing(Session(self.urls[0], None)) as admin, contextlib.closing(Session(self.urls[1], None)) as source:
            roles = set(admin.run(ROLES).rows)
            for _, name, literal in sorted(roles - self.roles):
                # Both fail for a role that was imported.
                source.run(f"CREATE ROLE {name}")
                admin.run(f"CALL pyql.map_role({literal})")
        self.roles, self.has_new_roles = roles, False

    def run(self, step, replica):
        """Returns the answers of the direct database, of its twin, and of the proxy."""
        status = self.proxy.session.status
        if status != TransactionStatus.INERROR:
            chosen = self.proxy.session.run(f"SET pyql.replica = {replica}")
            assert not chosen.state, chosen
        answer = self.proxy.run(step)
        self.has_new_roles |= bool(re.search(r"(?i)\bcreate (role|user|group)\b|\badd_role\(", step.sql))
        # An open transaction may have the lock on the schema.
        if self.has_new_roles and self.proxy.session.status == TransactionStatus.IDLE:
            self.map_roles()
        answers = [self.follow(client, step, status, answer) for client in (self.direct, self.twin)]
        for client in (self.direct, self.twin):
            client.session.assume(self.proxy.session.status)
        return *answers, answer

    def follow(self, client, step, status, answer):
        """Runs a statement directly. If it has failed in the proxy, it must leave nothing here either."""
        if not answer.state or answer.state in OF_BLOCKS or status == TransactionStatus.INERROR:
            return client.run(step)
        # A routine may commit, which fails in a trial. The second run would then get later numbers from sequences.
        if re.match(r"(?i)(call|do)\b", step.sql) and answer.state != "0A000" and not is_regression_file(self.name):
            return client.run(step)
        if not CONTROL.match(step.sql) and " ; " not in outside_parentheses(step.sql):
            tried = client.run(step, False)
            if tried.state not in OF_BLOCKS:
                return tried
        return Answer() if answer.state == "0A000" else client.run(step)

    def is_refusal(self, expected, answer):
        return answer.state == "0A000" != expected.state

    def check(self, step, key):
        """Runs a statement. Returns the direct answer, and a description of a wrong one."""
        turn = int(key, 16) % len(self.replicas)
        for replica in self.replicas[turn:] + self.replicas[:turn]:
            expected, again, answer = self.run(step, replica)
            step.is_volatile = (collections.Counter(expected.rows), expected.notices) != (collections.Counter(again.rows), again.notices)
            # pyql has plans of its own.
            step.is_volatile |= bool(re.match(r"(?i)explain\b", step.sql))
            if self.is_refusal(expected, answer):
                self.refused[key] = f"{' '.join(step.sql.split()):.80} -- {answer.state} {' '.join(answer.message.split()):.160}"
                break
            has_names = answer.state or expected.columns == answer.columns or is_regression_file(self.name)
            if not (agree(step, expected, answer) and has_names) and (step.treatment == "count" or answer.state):
                return expected, f"{step.sql}\n  directly: {describe(expected)}\n  on replica {replica}: {describe(answer)}"
            if not (answer.columns and re.match(r"(?is)\(*(select\b.*\bfrom|table|with)\b", step.sql) and answer.tag.startswith("SELECT")):
                break
        return expected, None

    def finish(self):
        """Ends the sessions. The release needs all prepared transactions to have ended."""
        for client in self.clients:
            client.session.reconnect()
            for gid in prepared(client.session):
                client.session.run(f"ROLLBACK PREPARED {gid}")
            client.session.close()

    def failures(self, direct, twin, proxy):
        """Runs the rest of the script."""
        self.begin(direct, twin, proxy)
        occurrences, functions_in_c = collections.Counter(), set()
        for step in steps(self.script, self.clients):
            waiting = [step]
            while waiting:
                step = waiting.pop(0)
                occurrences[step.sql] += 1
                key = statement_id(step.sql, occurrences[step.sql])
                if is_regression_file(self.name):
                    step.treatment = treatment(substituted(step.sql, self.direct.variables), functions_in_c)
                if step.treatment == "skip":
                    continue
                expected, wrong = self.check(step, key)
                waiting += generated(step, expected)
                if wrong:
                    yield f"answer {key}", wrong
                if trouble := proxy.check():
                    yield "sync", f"after {step.sql}\n  {trouble}"
                    return
        self.finish()
        if trouble := proxy.await_sync():
            yield "sync", trouble
        if PROXIES > 1:
            self.refused = {key: text for key, text in self.refused.items() if not text.startswith(REFUSED_BY_THREE_PROXIES)}
        yield from changes_of_refusals(self.name, self.refused)


def changes_of_refusals(name, refused):
    """Compares the refused statements with `refusals.txt`, which PYQL_TEST_UPDATE=1 rewrites."""
    if os.environ.get("TRANSPARENCY_VERBOSE"):
        for key, text in refused.items():
            yield f"refusal {key}", text
        return
    found = {key: f"{name} {key} {text}" for key, text in refused.items()}
    with REFUSALS.open("r+", errors="replace") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        lines = file.read().splitlines()
        listed = {line.split()[1]: line for line in lines if line.startswith(f"{name} ")}
        if os.environ.get("PYQL_TEST_UPDATE"):
            kept = [line for line in lines if line not in listed.values()]
            file.seek(0)
            file.truncate()
            file.writelines(f"{line}\n" for line in sorted([*kept, *found.values()], key=lambda line: line.split()[0]))
    changes = [f"new: {line}" for key, line in found.items() if key not in listed]
    changes += [f"gone: {line}" for key, line in listed.items() if key not in found]
    if changes:
        yield "refusals", "\n".join([*changes, "If that is intended, PYQL_TEST_UPDATE=1 rewrites refusals.txt."])
