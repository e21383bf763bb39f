"""Runs a script on another version of PostgreSQL than pyql reports, or as a user who is no superuser.

The answers of such a server differ from pyql's in many details. So a statement is left out if the server lacks
it or denies it, and all others must only succeed or fail alike. The databases are compared as usual.
"""

import re

from psycopg.pq import TransactionStatus

from answers import Comparison, describe
from regression import CONTROL

# The errors for unknown syntax, functions, objects and features, and for missing privileges.
LACKING = ("42601", "42883", "42704", "42703", "42P01", "0A000", "58P01", "42501")

# PostgreSQL 14 has no unlogged sequences, and answers this statement with "is not a table".
PERSISTENCE = re.compile(r"ALTER SEQUENCE \S+ SET (UN)?LOGGED")

# PostgreSQL 14 accepts these statements, which pyql refuses as later versions do: it opens a CONSTANT
# cursor variable, and drops a column that a view reads from a function's result, which breaks the view.
ONLY_IN_14 = re.compile(
    r"DO \$\$DECLARE c CONSTANT refcursor; BEGIN OPEN|ALTER (TABLE crate|TYPE size) DROP "
)


def is_on_other_server(name):
    return name.split("/")[0] in ("14", "15", "18")


def has_superuser(name):
    """Before version 15, no other user may set `session_replication_role`."""
    return not is_on_other_server(name) or name.startswith("14/")


class ComparisonOnOtherServer(Comparison):
    def check(self, step, key):
        if not CONTROL.match(step.sql) and self.twin.session.status != TransactionStatus.INERROR:
            tried = self.twin.run(step, False)
            if tried.state in LACKING or tried.state == "42809" and PERSISTENCE.match(step.sql):
                return tried, None
            if self.name.startswith("14/") and ONLY_IN_14.match(step.sql):
                return tried, None
        expected, _, answer = self.run(step, self.replicas[int(key, 16) % len(self.replicas)])
        if self.is_refusal(expected, answer) or bool(expected.state) == bool(answer.state):
            return expected, None
        return expected, f"{step.sql}\n  directly: {describe(expected)}\n  through the proxy: {describe(answer)}"
