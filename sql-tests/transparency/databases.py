"""Creates the databases, and compares a released source and its mirror with the database that was used directly."""

import collections
import datetime
import contextlib
import difflib
import re
import subprocess

from server import Session

# The servers trust everybody, but the proxy takes the password from the URL.
PASSWORD = "transparent"

# The statements that remove what a user has created.
LEFTOVERS = """
    SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database WHERE oid >= 16384
    UNION ALL SELECT format('DROP TABLESPACE %I', spcname) FROM pg_tablespace WHERE oid >= 16384
    UNION ALL SELECT format('DROP OWNED BY %I', rolname) FROM pg_roles WHERE oid >= 16384
    UNION ALL SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE oid >= 16384"""

HEADER = re.compile(r"(?m)^-- Name: (.*); Type: (.*); Schema: (.*); Owner: .*\n")

RELATIONS = """
    SELECT format('%I.%I', nspname, relname), relkind FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'm', 'S') AND relispopulated AND nspname !~ '^(pg_|information_schema$)' ORDER BY 1"""

LARGE_OBJECTS = "SELECT oid, md5(lo_get(oid)) FROM pg_largeobject_metadata"

ACCESS_TO_PUBLIC = """
    SELECT nspowner::regrole, unnest(coalesce(nspacl, acldefault('n', nspowner)))::text FROM pg_namespace WHERE nspname = 'public' ORDER BY 2"""

# The settings of a database or role must not change how values are printed.
SETTINGS = "RESET ROLE; SET search_path = ''; SET DateStyle = ISO; SET IntervalStyle = postgres; SET extra_float_digits = 1; SET bytea_output = hex"


def run(session, sql):
    answer = session.run(sql)
    assert not answer.state, (sql, answer.message)
    return answer.rows


def create_anew(port, is_superuser, *names):
    """Removes what the last script has left on a server. Returns the URLs of new databases of the user `admin`."""
    url = f"postgres://test@127.0.0.1:{port}/postgres"
    with contextlib.closing(Session(url, None)) as server:
        # On a slow machine, an ANALYZE in the background can deadlock with a script's DROP.
        run(server, "ALTER SYSTEM SET autovacuum = off")
        run(server, "SELECT pg_reload_conf()")
        run(server, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename <> 'test'")
        for gid, name in run(server, "SELECT quote_literal(gid), database FROM pg_prepared_xacts"):
            with contextlib.closing(Session(url, name)) as inside:
                run(inside, f"ROLLBACK PREPARED {gid}")
        for (sql,) in run(server, LEFTOVERS):
            run(server, sql)
        privileges = "SUPERUSER" if is_superuser else "CREATEROLE; GRANT SET ON PARAMETER session_replication_role, temp_file_limit TO admin"
        run(server, f"CREATE USER admin {privileges}; CREATE USER postgres")
        strategy = "STRATEGY FILE_COPY" if server.connection.info.server_version >= 150000 else ""
        for name in names:
            run(server, f"CREATE DATABASE {name} OWNER admin {strategy}")
    return [f"postgres://admin:{PASSWORD}@127.0.0.1:{port}/{name}" for name in names]


def schema(url):
    """Returns the lines of the dump by object. All owners count as one object, and so do all privileges."""
    dumped = subprocess.run(["pg_dump", "--schema-only", url], capture_output=True, text=True, errors="replace")
    objects = collections.defaultdict(list)
    if dumped.returncode:
        objects["dump"].append(dumped.stderr)
    _, *parts = HEADER.split(dumped.stdout)
    for name, kind, namespace, text in zip(*[iter(parts)] * 4):
        key = "privileges" if kind.endswith("ACL") else f"{kind} {name}" if namespace in ("-", "public") else f"{kind} {namespace}.{name}"
        # pyql does not know the names that PostgreSQL 18 chooses for NOT NULL constraints; see docs/reference/alter-table.md.
        text = re.sub(r" CONSTRAINT \w+_not_null\d* NOT NULL", " NOT NULL", text) if kind == "TABLE" else text
        # DETACH CONCURRENTLY labels a constant with the collation of the key. No SQL does: it would be printed in parentheses.
        text = re.sub(r"(?<=[=<>] )('[^']*'::text) COLLATE [\w.\"-]+", r"\1", text) if kind == "TABLE" else text
        for line in text.splitlines():
            if re.fullmatch(r"ALTER .* OWNER TO .*;", line):
                objects["owners"] += [] if line.endswith(" admin;") else [line]
            elif line and not re.match(r"--|\\unrestrict |SET default_table", line):
                objects[key].append(line)
    return objects


def schema_differences(direct, twin, replicas):
    """Names each object that differs."""
    for key in sorted(set(direct).union(*replicas.values())):
        wrong = []
        for replica, dumped in replicas.items():
            if direct[key] == twin[key] != dumped[key]:
                difference = "\n".join(list(difflib.unified_diff(direct[key], dumped[key], "direct", replica, n=1, lineterm=""))[1:40])
                wrong.append((replica, difference))
        if wrong:
            yield f"{'both' if wrong[1:] else wrong[0][0]} {key}", "\n".join(difference for _, difference in wrong)


def rows(answer, columns):
    """The rows with only these columns, in any order."""
    if answer.state or not set(columns) <= set(answer.columns):
        return collections.Counter([answer.message or f"the columns {answer.columns}"])
    positions = [answer.columns.index(column) for column in columns]
    return collections.Counter(tuple(row[position] for position in positions) for row in answer.rows)


def has_current_time(answer, column):
    """Whether a column has a time from the clock, in any zone. Two runs can get the same one if it is rounded."""
    days = tuple(f"{datetime.date.today() + datetime.timedelta(days)} " for days in (-1, 0, 1))
    return any(str(value).startswith(days) for value, in rows(answer, [column]))


def row_differences(sessions, what, query):
    direct, twin, source, mirror = (session.run(query) for session in sessions)
    assert not direct.state, direct
    stable = [column for column in direct.columns if rows(direct, [column]) == rows(twin, [column]) and not has_current_time(direct, column)]
    # The replicas must also agree on the values that are different in each run.
    is_source_right = rows(source, stable) == rows(direct, stable)
    of_mirror = rows(source, direct.columns) if is_source_right else rows(direct, stable)
    comparisons = [
        ("source", rows(direct, stable), rows(source, stable)),
        ("mirror", of_mirror, rows(mirror, direct.columns if is_source_right else stable))]
    for replica, expected, found in comparisons:
        if expected != found and len(direct.rows) == len(twin.rows):
            yield f"{replica} {what}", f"lacks {list(expected - found)!s:.400}\nhas {list(found - expected)!s:.400}"


def sequence_differences(sessions, name):
    """A sequence may be ahead, but never behind. The numbers that a session has only cached do not count."""
    query = f"""
        SELECT (last_value::numeric + is_called::int * seqincrement) * sign(seqincrement)::int, seqcycle, (seqcache - 1) * abs(seqincrement)
        FROM {name} AS state, pg_sequence WHERE seqrelid = state.tableoid"""
    direct, twin, source, mirror = (session.run(query) for session in sessions)
    (expected, cycles, cached), = direct.rows
    for replica, found in (("source", source), ("mirror", mirror)):
        if found.state or cycles == "f" and direct.rows == twin.rows and int(found.rows[0][0]) < int(expected) - int(cached):
            yield f"{replica} sequence {name.removeprefix('public.')}", f"continues at {found.message or found.rows[0][0]}, not at {expected}"


def recomputed_differences(sessions, names):
    """The mirror's materialized views that the release has named must have the rows of a refresh."""
    for name in names:
        for session in sessions[:2]:
            run(session, f"SET search_path TO DEFAULT; REFRESH MATERIALIZED VIEW {name}; {SETTINGS}")
        yield from row_differences([*sessions[:2], sessions[0], sessions[3]], f"rows {name}", f"TABLE {name if '.' in name else 'public.' + name}")


def failures(recomputed, *urls):
    direct, twin, source, mirror = (schema(url) for url in urls)
    assert "dump" not in direct, direct["dump"]
    sessions = [Session(url, None) for url in urls]
    for session in sessions:
        run(session, SETTINGS)

    # pg_dump 14 prints equal privileges on `public` differently, depending on whether initdb has created that schema.
    if len({tuple(run(session, ACCESS_TO_PUBLIC)) for session in sessions}) == 1:
        for dumped in (direct, twin, source, mirror):
            dumped["privileges"] = [line for line in dumped["privileges"] if " ON SCHEMA public " not in line]
    yield from schema_differences(direct, twin, {"source": source, "mirror": mirror})

    for name, kind in run(sessions[0], RELATIONS):
        if kind == "S":
            yield from sequence_differences(sessions, name)
        else:
            flat = name.removeprefix("public.")
            found = row_differences(sessions, f"rows {flat}", f"SELECT * FROM ONLY {name}")
            yield from (failure for failure in found if flat not in recomputed or failure[0].startswith("source"))
    yield from recomputed_differences(sessions, recomputed)
    yield from row_differences(sessions, "large objects", LARGE_OBJECTS)
    for session in sessions:
        session.close()
