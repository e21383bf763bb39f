"""Checks a move of a published MySQL schema to PostgreSQL. It knows only the catalogs of the two servers.

    moved.py load MYSQL_URL DIRECTORY       creates the schema with the name of the database, and fills its empty tables
    moved.py compare MYSQL_URL POSTGRES_URL compares columns, keys and rows, violates each constraint, and alters each table
"""

import collections
import datetime
import decimal
import gzip
import pathlib
import re
import subprocess
import sys
import urllib.parse

import psycopg
import pymysql

SCRIPTS = {
    "cacti": ["cacti/conf_templates/cacti.sql"],
    "icinga": ["icinga2-ido-mysql/schema/mysql.sql"],
    "kamailio": ["kamailio/mysql/standard-create.sql", "kamailio/mysql/[!is]*-create.sql"],
    "zabbix": [f"zabbix-server-mysql/{part}.sql.gz" for part in ("schema", "images", "data")],
    "zoneminder": ["zoneminder/db/zm_create.sql", "zoneminder/db/triggers.sql"],
}

# These lines choose a database, or read another file.
SKIPPED = re.compile(rb"^(CREATE DATABASE|USE|source) .*$", re.MULTILINE)

Column = collections.namedtuple("Column", "name type declared is_nullable default length collation extra")

COLUMNS = """SELECT column_name, data_type, column_type, is_nullable = 'YES', nullif(column_default, 'NULL'), character_maximum_length,
    coalesce(collation_name, ''), lower(extra) FROM information_schema.columns
    WHERE table_schema = database() AND table_name = %s ORDER BY ordinal_position"""

KEYS = """SELECT index_name = 'PRIMARY', group_concat(column_name ORDER BY seq_in_index) FROM information_schema.statistics
    WHERE table_schema = database() AND table_name = %s AND non_unique = 0 GROUP BY index_name"""

REFERENCES = """SELECT group_concat(column_name ORDER BY ordinal_position), referenced_table_name, lower(delete_rule)
    FROM information_schema.key_column_usage JOIN information_schema.referential_constraints
        USING (constraint_schema, constraint_name, table_name, referenced_table_name)
    WHERE table_schema = database() AND table_name = %s GROUP BY constraint_name, referenced_table_name, delete_rule"""

MOVED_COLUMNS = """SELECT attname, NOT attnotnull, atthasdef OR attidentity <> '' FROM pg_attribute
    WHERE attrelid = %s::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""

MOVED_KEYS = """SELECT contype, (SELECT string_agg(attname, ',' ORDER BY array_position(conkey, attnum)) FROM pg_attribute
        WHERE attrelid = conrelid AND attnum = ANY (conkey)), (SELECT relname FROM pg_class WHERE oid = confrelid), confdeltype
    FROM pg_constraint WHERE conrelid = %s::regclass"""

ACTIONS = {"r": "restrict", "a": "no action", "c": "cascade", "n": "set null"}

TEXTS = ("char", "varchar", "tinytext", "text", "mediumtext", "longtext")


def quote(name):
    return f'"{name}"'


class Source:
    def __init__(self, url):
        self.url = urllib.parse.urlparse(url)
        self.name = self.url.path[1:]
        self.connection = pymysql.connect(host="127.0.0.1", port=self.url.port, user="root", database=self.name, autocommit=True)
        self.run("SET sql_mode = 'ANSI_QUOTES,STRICT_ALL_TABLES', time_zone = '+00:00'")

    def run(self, sql, *values):
        with self.connection.cursor() as cursor:
            cursor.execute(sql, values or None)
            return cursor.fetchall()

    def tables(self):
        return [name for name, kind in self.run("SHOW FULL TABLES") if kind == "BASE TABLE"]

    def columns(self, table):
        return [Column(*row) for row in self.run(COLUMNS, table)]


def sample(column, number):
    if column.type in ("enum", "set"):
        labels = re.findall(r"'((?:[^']|'')*)'", column.declared)
        return labels[number % len(labels)]
    if column.type in ("date", "datetime", "timestamp"):
        return f"2024-01-0{number}"
    if column.type == "time":
        return f"0{number}:00"
    if column.type in TEXTS and column.length > 4:
        return f"{number}Aé'\\"
    return number


def load(source, directory):
    paths = [path for pattern in SCRIPTS[source.name] for path in sorted(pathlib.Path(directory).glob(pattern))]
    script = b"\n".join((gzip.open if path.suffix == ".gz" else open)(path, "rb").read() for path in paths)
    client = ["mariadb", "--no-defaults", "--default-character-set=utf8mb4", "-h127.0.0.1", f"-P{source.url.port}", "-uapp", source.name]
    subprocess.run(client, input=b"SET sql_mode = '';\n" + SKIPPED.sub(b"", script), check=True)

    # A child can only be filled after its parents.
    for _ in range(3):
        for table in source.tables():
            columns = [column for column in source.columns(table) if "generated" not in column.extra]
            if source.run(f"SELECT 1 FROM {quote(table)} LIMIT 1"):
                continue
            insert = f"INSERT INTO {quote(table)} ({', '.join(quote(c.name) for c in columns)}) VALUES ({', '.join(['%s'] * len(columns))})"
            for number in (1, 2, 3):
                try:
                    source.run(insert, *(sample(column, number) for column in columns))
                except (pymysql.IntegrityError, pymysql.DataError):
                    pass


def plain(value):
    """A value without what only its driver or its server's type adds."""
    if isinstance(value, str) and value.startswith("0000-00-00"):
        return None
    if isinstance(value, datetime.datetime):
        return value.replace(tzinfo=None)
    if isinstance(value, datetime.time):
        return datetime.timedelta(hours=value.hour, minutes=value.minute, seconds=value.second)
    if isinstance(value, float):
        return decimal.Decimal(f"{value:.6g}")
    return value


class Comparison:
    def __init__(self, source, target, table):
        self.source, self.target, self.table, self.name = source, target, table, quote(table)
        self.columns = source.columns(table)
        self.keys = [(is_primary, names.split(",")) for is_primary, names in source.run(KEYS, table)]
        self.references = source.run(REFERENCES, table)
        self.rows = [row for row, in target.execute(f"SELECT ctid::text FROM {self.name} LIMIT 2")]

    def definitions(self):
        moved = self.target.execute(MOVED_COLUMNS, [self.name]).fetchall()
        if [column.name for column in self.columns] != [row[0] for row in moved]:
            yield f"has the columns {moved}"
        for column, (_, is_nullable, has_default) in zip(self.columns, moved):
            # NULL takes the place of the zero date.
            if "0000-00-00" in str(column.default):
                continue
            if is_nullable != column.is_nullable:
                yield f"{column.name} has another NOT NULL"
            if not has_default and (column.default is not None or "auto_increment" in column.extra):
                yield f"{column.name} lacks its default"
        keys = self.target.execute(MOVED_KEYS, [self.name]).fetchall()
        if [",".join(names) for is_primary, names in self.keys if is_primary] != [key[1] for key in keys if key[0] == "p"]:
            yield "has another primary key"
        if sorted(self.references) != sorted((names, parent, ACTIONS[action]) for kind, names, parent, action in keys if kind == "f"):
            yield "has other foreign keys"

    def contents(self):
        select = f"SELECT * FROM {self.name}"
        had, has = (collections.Counter(tuple(map(plain, row)) for row in rows) for rows in (self.source.run(select), self.target.execute(select)))
        if had != has:
            yield f"lacks {str(list(had - has)[:1]):.300}, and has {str(list(has - had)[:1]):.300}"

    def error_of(self, *statements):
        """Runs statements, undoes them, and returns their error."""
        try:
            with self.target.transaction(force_rollback=True):
                for statement in statements:
                    self.target.execute(statement)
        except psycopg.Error as error:
            return error
        return None

    def update(self, assignments):
        return f"UPDATE {self.name} SET {assignments} WHERE ctid = '{self.rows[0]}'"

    def violations(self):
        """Yields assignments to a row that MySQL refuses."""
        for column in self.columns:
            name = quote(column.name)
            if not column.is_nullable and "0000-00-00" not in str(column.default):
                yield f"{name} = NULL"
            if column.type in ("char", "varchar"):
                yield f"{name} = repeat('x', {column.length + 1})"
            if "unsigned" in column.declared:
                yield f"{name} = -1"
            if column.type in ("enum", "set"):
                yield f"{name} = 'no such label'"
        for names, _, _ in self.references:
            yield ", ".join(f"{quote(name)} = '32000'" for name in names.split(","))
        for _, names in self.keys if len(self.rows) > 1 else []:
            other = f"FROM {self.name} WHERE ctid = '{self.rows[1]}'"
            listed = ", ".join(map(quote, names))
            if None not in self.target.execute(f"SELECT {listed} {other}").fetchone():
                caseless = [column.name for column in self.columns if column.type in TEXTS and column.collation.endswith("_ci")]
                values = (f"upper({quote(name)}::text COLLATE \"C\")" if name in caseless else quote(name) for name in names)
                yield f"({listed}) = (SELECT {', '.join(values)} {other})"

    def constraints(self):
        for assignments in self.violations() if self.rows else []:
            error = self.error_of(self.update(assignments))
            if error is None or error.sqlstate[:2] not in ("22", "23", "42") or error.sqlstate in ("42601", "42703"):
                yield f"does not refuse {assignments}: {error}"

    def migrations(self):
        alter = f"ALTER TABLE {self.name}"
        in_keys = {name for _, names in self.keys for name in names} | {name for key in self.references for name in key[0].split(",")}
        others = [column for column in self.columns if column.name not in in_keys and not column.extra]
        statements = [f"{alter} ADD added int"]
        # The application's own triggers name columns, as they do in MySQL.
        if not self.source.run("SHOW TRIGGERS WHERE \"Table\" = %s", self.table):
            renamed = [column for column in self.columns if "on update" not in column.extra and column not in others[-1:]]
            statements += [f"{alter} RENAME {quote(column.name)} TO {quote(column.name[:50] + '_2')}" for column in renamed]
            statements += [f"{alter} DROP {quote(column.name)}" for column in others[-1:]]
        trials = [[*statements, *(self.update("added = 1") for _ in self.rows[:1])]]
        for column in [column for column in others if column.type == "varchar"][:1] if self.rows else []:
            name, length = quote(column.name), column.length + 10
            widened = f"UPDATE {self.name} SET {name} = repeat('x', {length}) WHERE ctid = (SELECT min(ctid) FROM {self.name})"
            trials.append([f"{alter} ALTER {name} TYPE varchar({length})", widened])
        for trial in trials:
            if error := self.error_of(*trial):
                yield f"cannot be altered: {error}"


def compare(source, url):
    with psycopg.connect(url, autocommit=True, options="-c TimeZone=UTC") as target:
        wrong, filled = [], 0
        for table in source.tables():
            comparison = Comparison(source, target, table)
            filled += bool(comparison.rows)
            for check in (comparison.definitions, comparison.contents, comparison.constraints, comparison.migrations):
                wrong += [f"{table} {finding}" for finding in check()]
    assert filled > len(source.tables()) / 2, f"only {filled} tables have rows"
    assert not wrong, "\n".join([f"{len(wrong)} findings", *wrong[:40]])


if __name__ == "__main__":
    step, mysql, argument = sys.argv[1:]
    {"load": load, "compare": compare}[step](Source(mysql), argument)
