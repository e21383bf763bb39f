"""Runs PostgreSQL's regression suite on PostgreSQL and on pyql, statement by statement.

    regression.py SOURCE PYQL_URL POSTGRES_URL REFERENCE_URL

Fails if too few statements have the same answer, or if the statements with wrong answers are not
those in `wrong_answers.txt`. With PYQL_TEST_UPDATE=1 it rewrites that list, and still reports the
changes. All users must be superusers with the same name.

PostgreSQL runs the suite three times. The first run has all statements, and the second only those that
are not left out. It gives the expected answers, and what differs between the two is not compared. The
third keeps step with pyql, and takes back what pyql refuses. An answer is wrong only if it differs from
that one too, and so is not a consequence of a refusal.

The suite and POSTGRES_URL are of version 15, but pyql follows the later version at REFERENCE_URL. That
server also keeps step with pyql. An answer that only the later version gives is neither wrong nor counted as the same.
"""

import collections
import dataclasses
import hashlib
import os
import pathlib
import re
import sys

from psycopg.pq import TransactionStatus

from scripts import Script, assign, outside_parentheses, substituted
from server import Answer, Session, create_anew

DATABASE = "regression"

# The least share of the statements that must have PostgreSQL's answer.
SHARE_MIN = 0.87

# The statements that cannot be taken back by a savepoint.
CONTROL = re.compile(
    r"(?is)(begin|start|commit|end|rollback|abort|savepoint|release|prepare\s+transaction|drop database)\b"
    r"|(re)?set\s+(\w+\s+)?transaction(?!_timeout)|copy\b.*\bfreeze")


def settings(name):
    lines = (pathlib.Path(__file__).parent / name).read_text().splitlines()
    return [line.split(" ", 1) for line in lines if line and line[0] != "#"]


LEFT_OUT = settings("left_out.txt")
SKIPPED_FILES = " ".join(text for word, text in LEFT_OUT if word == "files").split()
TREATMENTS = [(word, re.compile(text, re.I | re.S)) for word, text in LEFT_OUT if word != "files"]


@dataclasses.dataclass
class Step:
    sql: str
    # The command of psql, without its backslash.
    command: str
    inputs: list = dataclasses.field(default_factory=list)
    # `count`, or a word of `left_out.txt`.
    treatment: str = "count"
    expected: Answer = None
    status: int = None
    is_volatile: bool = False


class Client:
    """A session with psql's variables. It also stands in for the server's files."""

    def __init__(self, session, directory):
        self.session, self.directory, self.files = session, directory, {}

    @staticmethod
    def on_new_database(url, directory):
        create_anew(url, DATABASE)
        return Client(Session(url, DATABASE), directory)

    def begin_file(self):
        self.session.reconnect()
        self.variables = {"abs_srcdir": str(self.directory), "abs_builddir": "/absent", "libdir": "/absent", "dlsuffix": ".so"}

    def obey(self, command):
        if re.match(r"c\b", command):
            self.session.reconnect()
        elif command.startswith("set "):
            assign(command, self.variables)

    def run(self, step, keeps=None):
        sql, inputs = substituted(step.sql, self.variables), step.inputs
        copy = re.match(r"(?is)(copy\b.*\b)(from|to)\s+'(/[^']*)'(.*)", sql)
        if copy:
            is_read, path = copy[2].lower() == "from", pathlib.Path(copy[3])
            sql = copy[1] + ("FROM STDIN" if is_read else "TO STDOUT") + copy[4]
            inputs = [path.read_text() if path.is_file() else self.files.get(path, "")]
        answer = self.session.run(sql, inputs) if keeps is None else self.session.try_out(sql, inputs, keeps)
        if copy and not is_read:
            self.files[path] = "".join(row[0] for row in answer.rows)
        if step.command.startswith("gset") and len(answer.rows) == 1:
            names = (step.command[4:].strip() + it for it in answer.columns)
            self.variables.update(it for it in zip(names, answer.rows[0]) if it[1] is not None)
        return answer


def read(path, client, functions_in_c):
    """Yields the steps of a file, each with its answer in the first run."""
    script, is_skipping = Script(path), False
    client.begin_file()
    for sql, command in script:
        if re.match(r"(if|endif)\b", command):
            is_skipping = command != "endif" and substituted(command, client.variables).split()[1] not in ("t", "true")
        if command == "quit" and not is_skipping:
            return
        if command.startswith("copy "):
            sql, command = command, ""
        if is_skipping or not sql:
            client.obey("" if is_skipping else command)
            yield Step("", "" if is_skipping else command)
            continue
        waiting = [Step(sql, command)]
        while waiting:
            step = waiting.pop(0)
            step.treatment = treatment(substituted(step.sql, client.variables), functions_in_c)
            inputs = LazyInputs(script)
            if not re.match(r"(?i)explain\b", step.sql):
                step.expected = client.run(dataclasses.replace(step, inputs=inputs))
            step.inputs = inputs.taken
            if step.command == "gexec":
                waiting += [Step(value, "") for row in step.expected.rows for value in row if value]
            yield step


class LazyInputs:
    """The rows that follow a statement. They are taken from its script when the server asks for them."""

    def __init__(self, script):
        self.script, self.taken = script, []

    def __iter__(self):
        while True:
            self.taken.append(self.script.take_rows())
            yield self.taken[-1]


def treatment(sql, functions_in_c):
    found = next((word for word, pattern in TREATMENTS if pattern.search(sql)), "count")
    created = re.match(r"(?is)create (?:or replace )?function (\w+).*\blanguage\s+'?(c|internal)\b", sql)
    if created:
        functions_in_c.add(created[1].lower())
    return "skip" if functions_in_c.intersection(re.findall(r"(\w+)\s*\(", sql.lower())) else found


def statements(steps, *clients):
    """Yields the steps of a file that are to be run, and runs the commands between them."""
    for client in clients:
        client.begin_file()
    for step in steps:
        if not step.sql:
            for client in clients:
                client.obey(step.command)
        elif step.treatment != "skip":
            yield step


def scheduled(directory):
    """The names of the files that are not left out, in the order in which PostgreSQL runs them."""
    schedule = re.findall(r"(?m)^test: (.*)", (directory / "parallel_schedule").read_text())
    return [it for it in " ".join(schedule).split() if it not in SKIPPED_FILES]


def expectations(directory, url):
    client, functions_in_c = Client.on_new_database(url, directory), set()
    files = {name: list(read(directory / f"sql/{name}.sql", client, functions_in_c)) for name in scheduled(directory)}
    client = Client.on_new_database(url, directory)
    for steps in files.values():
        for step in statements(steps, client):
            first, step.expected = step.expected, client.run(step)
            step.status = client.session.status
            step.is_volatile = (collections.Counter(first.rows), first.notices) != (collections.Counter(step.expected.rows), step.expected.notices)
            if first.state != step.expected.state:
                step.treatment = "run"
    return files


def agree(step, expected, answer):
    if expected.state or answer.state:
        return expected.state == answer.state
    if step.is_volatile:
        return len(expected.columns) == len(answer.columns)
    counts_rows = re.match("INSERT|UPDATE|DELETE|MERGE|COPY|MOVE|COMMIT|ROLLBACK", expected.tag)
    raised = sorted(text for function, text in expected.notices if function == "exec_stmt_raise")
    others = {text for function, text in expected.notices if function != "exec_stmt_raise"}
    return (
        same_rows(step.sql, expected, answer.rows)
        and (not counts_rows or expected.tag == answer.tag)
        and (not raised or raised == sorted(text for _, text in answer.notices if text not in others)))


def same_rows(sql, expected, rows):
    """Rows may have any order as far as ORDER BY leaves it open, and LIMIT may then choose others."""
    if rows == expected.rows:
        return True
    outer = outside_parentheses(sql)
    keys = sort_keys(outer, expected.columns) if "order by " in outer else []
    if keys is None or [[row[it] for it in keys] for row in rows] != [[row[it] for it in keys] for row in expected.rows]:
        return False
    is_limited = re.search(r" (limit|offset|fetch (first|next)) ", outer)
    return bool(is_limited) or collections.Counter(rows) == collections.Counter(expected.rows)


def sort_keys(outer, columns):
    """The positions of the columns that ORDER BY names. None if it has other expressions."""
    clause = re.split(r" (?:limit|offset|fetch|for|;)(?: |$)", outer.rpartition("order by ")[2])[0]
    keys = [re.sub(r" (asc|desc|nulls|using|collate)\b.*", "", it).rpartition(" . ")[2] for it in clause.split(" , ")]
    if all(it.isdigit() and int(it) <= len(columns) or columns.count(it) == 1 for it in keys):
        return [int(it) - 1 if it.isdigit() else columns.index(it) for it in keys]
    return None


def run_in_step(step, tested, mirrors):
    """Returns the answers of pyql and of the PostgreSQL servers that have only what pyql has accepted."""
    status = tested.session.status
    is_direct = (
        CONTROL.match(step.sql) or " ; " in outside_parentheses(step.sql)
        or step.expected.state in ("25001", "25P01", "2D000") or status == TransactionStatus.INERROR)
    is_bad_definition = step.expected.state and re.match(r"(?is)(create|alter|drop|grant|revoke|comment|truncate)\b(?!.*concurrently)", step.sql)
    keeps = None
    if not is_direct and status == TransactionStatus.INTRANS and not step.expected.state:
        keeps = True
    elif not is_direct and status == TransactionStatus.IDLE and is_bad_definition:
        keeps = False
    answer = tested.run(step, keeps)
    if answer.state and re.match(r"(?i)prepare\s+transaction", step.sql):
        mirrored = [it.session.run("ROLLBACK") for it in mirrors]
    else:
        mirrored = [it.run(step, False if not is_direct and (answer.state or keeps is False) else None) for it in mirrors]
    for client in (tested, *mirrors):
        client.session.assume(step.status)
    return answer, mirrored


def statement_id(sql, occurrence):
    """Identifies a statement within its file, also after other statements were added to the file."""
    return hashlib.sha256(f"{occurrence} {sql}".encode(errors="replace")).hexdigest()[:10]


def changes_of_wrong_answers(wrong):
    """Compares descriptions of wrong answers, keyed by file and statement id, with the list."""
    listed = {tuple(it) for it in settings("wrong_answers.txt")}
    if os.environ.get("PYQL_TEST_UPDATE"):
        path = pathlib.Path(__file__).parent / "wrong_answers.txt"
        head = [line for line in path.read_text().splitlines() if line.startswith("#")]
        path.write_text("\n".join(head + [" ".join(key) for key in wrong]) + "\n")
    new = [f"{' '.join(key)} has a wrong answer: {text}" for key, text in wrong.items() if key not in listed]
    return new + [f"{' '.join(key)} is no longer wrong: remove it from wrong_answers.txt" for key in sorted(listed - wrong.keys())]


def main(source, pyql, postgres, reference):
    directory = pathlib.Path(source) / "src/test/regress"
    files = expectations(directory, postgres)
    tested, *mirrors = (Client.on_new_database(it, directory) for it in (pyql, postgres, reference))
    counted, agreed, failures, wrong = 0, 0, [], {}
    for name, steps in files.items():
        occurrences = collections.Counter()
        for step in statements(steps, tested, *mirrors):
            occurrences[step.sql] += 1
            answer, mirrored = run_in_step(step, tested, mirrors)
            if (answer.state or "").startswith(("08", "XX")) and answer.state != step.expected.state:
                failures.append(f"{name}: {step.sql}\n{answer.message}")
            if step.treatment == "count":
                is_same = agree(step, step.expected, answer)
                counted, agreed = counted + 1, agreed + is_same
                if not (is_same or answer.state or any(agree(step, it, answer) for it in mirrored)):
                    wrong[name, statement_id(step.sql, occurrences[step.sql])] = (
                        f"{step.sql}\n    {answer.rows!s:.300}, not {mirrored[-1].message or mirrored[-1].rows!s:.300}")
    failures += changes_of_wrong_answers(wrong)
    print(f"{agreed} of {counted} statements have PostgreSQL's answer, and {len(wrong)} have a wrong answer")
    if agreed < SHARE_MIN * counted:
        failures.append(f"that is less than {SHARE_MIN:.0%}")
    sys.exit("\n\n".join(failures) or 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
