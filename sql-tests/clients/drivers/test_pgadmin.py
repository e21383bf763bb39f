"""Opens every node and tab of pgAdmin's tree, on pyql and on PostgreSQL, as its web page would.

The arguments are a password of the user `admin`, a database with `catalog/everything.sql`, and the two ports.
"""

import builtins
import importlib.util
import itertools
import json
import re
import sys
import tempfile
import time

import psycopg

import topics

PASSWORD, DATABASE = sys.argv[1:3]
OURS, THEIRS = map(int, sys.argv[3:5])

# Nodes with PostgreSQL's own objects, which are opened but not compared.
BUILT_IN = {"coll-catalog", "coll-cast", "coll-tablespace", "coll-language"}
# Properties that tell how PostgreSQL stores things, and the lists of types that only it has.
STORAGE = {"xmin", "tgqual", "indclass", "hastoasttable", "vacuum_table", "vacuum_toast", "current_value", "edit_types"}
# An option that the server of PostgreSQL 15.20 gives to columns by itself.
OWN_OPTION = "pg_attver"
# So many of the children of such a node are opened.
SAMPLE = 2

failed_statements = []
transactions = itertools.count(1)


def start():
    """Returns a client of pgAdmin's application, in the mode of the desktop program."""
    sys.path.insert(0, importlib.util.find_spec("pgadmin4").submodule_search_locations[0])
    builtins.SERVER_MODE = False
    import config

    config.DATA_DIR = directory.name
    for name in ["LOG_FILE", "SQLITE_PATH", "SESSION_DB_PATH", "STORAGE_DIR", "AZURE_CREDENTIAL_CACHE_DIR"]:
        setattr(config, name, f"{directory.name}/{name}")
    config.MASTER_PASSWORD_REQUIRED = config.USE_OS_SECRET_STORAGE = config.UPGRADE_CHECK_ENABLED = False
    config.CONSOLE_LOG_LEVEL = 100
    from pgAdmin4 import app

    app.config["WTF_CSRF_ENABLED"] = False
    app.PGADMIN_INT_KEY = ""
    client = app.test_client()
    client.get("/", follow_redirects=True)
    return client


def watch_statements():
    """Records the statements that fail, since pgAdmin hides some errors."""
    plain, waiting = psycopg.Cursor.execute, psycopg.AsyncCursor.execute

    def note(cursor, statement, error):
        failed_statements.append((cursor.connection.info.port, str(statement), error))

    def execute(cursor, statement, *rest, **named):
        try:
            return plain(cursor, statement, *rest, **named)
        except psycopg.Error as error:
            note(cursor, statement, error)
            raise

    async def execute_waiting(cursor, statement, *rest, **named):
        try:
            return await waiting(cursor, statement, *rest, **named)
        except psycopg.Error as error:
            note(cursor, statement, error)
            raise

    psycopg.Cursor.execute, psycopg.AsyncCursor.execute = execute, execute_waiting


class Server:
    def __init__(self, port):
        self.port, self.tabs, self.places, self.refused = port, {}, {}, {}
        fields = dict(name=str(port), host="127.0.0.1", port=port, db="postgres", username="admin", connect_now=False)
        self.id = self.ask("/browser/server/obj/1/", fields)["node"]["_id"]
        self.ask(f"/browser/server/connect/1/{self.id}", dict(password=PASSWORD))
        self.visit(("server",), "server", [1, self.id], is_compared=True)

    def ask(self, url, body=None):
        response = client.get(url) if body is None else client.post(url, json=body)
        assert response.status_code == 200, f"{url}: {response.text}"
        return json.loads(response.text)

    def open(self, path, tab, kind, ids, end=""):
        response = client.get(f"/browser/{kind}/{tab}/{'/'.join(map(str, ids))}{end}")
        if response.status_code == 200:
            return json.loads(response.text)
        # Not every kind of node has every tab.
        if response.status_code not in (404, 405) and "Unimplemented method" not in response.text:
            self.refused[path, tab] = response.text

    def visit(self, path, kind, ids, is_compared):
        if kind == "database":
            self.ask(f"/browser/database/connect/{'/'.join(map(str, ids))}", {})
        self.places[path] = ids
        for tab in ["obj", "sql", "stats", "dependency", "dependent"]:
            shown = self.open(path, tab, kind, ids)
            if is_compared:
                self.tabs[path, tab] = shown
        for child in (self.open(path, "children", kind, ids) or {}).get("data", []):
            if child["_type"].startswith("coll-"):
                self.visit_all(path, child["_type"], ids, is_compared and child["_type"] not in BUILT_IN)
            elif is_compared:
                self.visit(path + (child["label"],), child["_type"], ids + [child["_id"]], is_compared)

    def visit_all(self, path, collection, ids, is_compared):
        kind = collection.removeprefix("coll-")
        path += (kind,)
        # The system's views have no definition, so neither have their rules.
        if kind == "rule" and not is_compared:
            return
        for tab in ["obj", "stats"]:
            self.open(path, tab, kind, ids, "/")
        nodes = (self.open(path, "nodes", kind, ids, "/") or {}).get("data", [])
        for node in [it for it in nodes if is_wanted(kind, it["label"])][: None if is_compared else SAMPLE]:
            # The partitions of a partition are addressed through it alone.
            own = ids[:4] + ids[-1:] if kind == "partition" else ids
            self.visit(path + (node["label"],), node["_type"], own + [node["_id"]], is_compared)

    def result(self, transaction):
        deadline = time.monotonic() + 60
        while (answer := self.ask(f"/sqleditor/poll/{transaction}")["data"])["status"] == "Busy":
            assert time.monotonic() < deadline
            time.sleep(0.05)
        assert answer["status"] == "Success", answer
        return answer


def is_wanted(kind, label):
    if kind == "database":
        return label == DATABASE
    if kind == "role":
        return label.startswith("ev_")
    return (kind, label) not in [("schema", "extras"), ("schema", "pyql"), ("extension", "pyql"), ("extension", "plpgsql")]


def same(what, ours, theirs):
    different = [key for key in sorted({*ours, *theirs}) if ours.get(key) != theirs.get(key)]
    lines = [f"{key}\n  pyql:       {ours.get(key)!r}\n  PostgreSQL: {theirs.get(key)!r}" for key in different]
    assert not lines, "\n".join([what] + lines)


def tabs(server, tab, shown):
    """The contents of a tab for the objects within the database."""
    inside = [(path, it) for (path, name), it in server.tabs.items() if name == tab and len(path) > 3]
    return {path: shown(it) for path, it in inside if it is not None}


def trees():
    same("nodes", *({path: True for path, _ in it.tabs} for it in servers))
    assert len(servers[0].places) > 150
    ours, theirs = (it.refused for it in servers)
    same("refused tabs", {key: it for key, it in ours.items() if key not in theirs}, {})


def without_own_option(sql):
    option = rf"\n\nALTER [^\n]*\n    ALTER COLUMN [^\n]*\n    SET \({OWN_OPTION}=\d+\);"
    # In the SQL of a table, a blank line follows a column's comment only if that has options.
    before_statistics = rf"(?<=';){option}\n(?=\nALTER [^\n]*\n    ALTER COLUMN [^\n]* SET STATISTICS)"
    is_table = str(sql).startswith("-- Table:")
    return re.sub(f"{before_statistics}|{option}" if is_table else option, "", str(sql))


def definitions():
    same("SQL", *(tabs(it, "sql", without_own_option) for it in servers))


def without_oids(value):
    if isinstance(value, dict):
        return {key: without_oids(it) for key, it in value.items() if key not in STORAGE}
    if isinstance(value, list):
        if len(value) == 1 and isinstance(value[0], dict) and value[0].get("name") == OWN_OPTION:
            return None
        return [without_oids(it) for it in value]
    return "oid" if str(value).isdigit() and int(value) >= 9000 else value


def count_rows(port):
    """pyql estimates rows when asked, and PostgreSQL only after ANALYZE."""
    with psycopg.connect(host="127.0.0.1", port=port, user="admin", password=PASSWORD, dbname=DATABASE) as connection:
        connection.execute("ANALYZE customer, shop.sale, reading")


def with_row_counts(tab):
    """An empty table keeps the estimate -1 here."""
    return {key: max(int(it or 0), 0) if key in ("reltuples", "rows_cnt") else it for key, it in without_oids(tab).items()}


def properties():
    ours, theirs = (tabs(it, "obj", with_row_counts) for it in servers)
    same("properties", *({(*path, key): it for path, all in side.items() for key, it in all.items()} for side in (ours, theirs)))


def related(rows):
    """Keys have the oids of their indexes here, and pgAdmin finds defaults only in PostgreSQL's own format."""
    kinds = dict.fromkeys(["primary_key", "unique_constraint", "partition_index"], "index")
    rows = [it for it in rows if not (it["type"] == "function" and "(" in it["name"])]
    return sorted({(kinds.get(it["type"], it["type"]), it["name"], it.get("field", "")) for it in rows})


def dependencies():
    ours, theirs = (tabs(it, "dependency", related) for it in servers)
    # For a key, pgAdmin shows what both it and its index depend on.
    for path in [it for it in ours if it[-2] == "constraints"]:
        ours[path] = [it for it in ours[path] if it in theirs[path] or it[2] != "auto"]
    same("dependencies", ours, theirs)


def dependents():
    # Extensions have fewer members here.
    own = lambda side: {path: it for path, it in side.items() if path[-2] != "extension"}
    ours, theirs = (own(tabs(it, "dependent", related)) for it in servers)
    # NOT NULL of a domain has no row in pg_constraint here.
    domain = ("server", "database", DATABASE, "schema", "public", "domain", "positive")
    theirs[domain].remove(("domain_constraints", "public.positive_not_null", "auto"))
    same("dependents", ours, theirs)


def dashboard():
    server = servers[0]
    database = server.places["server", "database", DATABASE][-1]
    charts = "session_stats,tps_stats,ti_stats,to_stats,bio_stats"
    for place in [server.id, f"{server.id}/{database}"]:
        counts = server.ask(f"/dashboard/dashboard_stats/{place}?chart_names={charts}")
        assert counts["session_stats"]["Total"] > 0 and counts["tps_stats"]["Commits"] > 0, counts
        [state] = server.ask(f"/dashboard/activity/{place}")
        assert any(it["client_addr"] == "127.0.0.1" for it in state["activity"]), state
        server.ask(f"/dashboard/locks/{place}")
        assert server.ask(f"/dashboard/prepared/{place}") == []
    assert any(it["name"] == "search_path" for it in server.ask(f"/dashboard/config/{server.id}"))
    for page in ["replication_stats", "replication_slots"]:
        assert server.ask(f"/dashboard/{page}/{server.id}") == []


def query_tool():
    def answers(server):
        group, own, database = server.places["server", "database", DATABASE]
        transaction, found = next(transactions), {}
        server.ask(f"/sqleditor/initialize/sqleditor/{transaction}/{group}/{own}/{database}", dict(dbname=DATABASE))
        for sql in [
            "SELECT * FROM customer ORDER BY id",
            "SELECT * FROM shop.turnover ORDER BY 1",
            "UPDATE shop.sale SET amount = amount + 1 WHERE code = 'CUP' RETURNING total",
            "CREATE TABLE made (id int PRIMARY KEY)",
            "DROP TABLE made",
        ]:
            server.ask(f"/sqleditor/query_tool/start/{transaction}", dict(sql=sql))
            answer = server.result(transaction)
            columns = [(it["name"], it.get("type_name"), it.get("is_editable")) for it in answer["colinfo"] or []]
            found[sql] = answer["result"], columns, answer["primary_keys"]
        for text in ["SELECT * FROM shop.", "SELECT * FROM customer c WHERE c.", "SELECT shop.sal"]:
            found[text] = sorted(server.ask(f"/sqleditor/autocomplete/{transaction}", [text, text])["data"]["result"])
        return found

    same("answers", *map(answers, servers))


def edited_rows():
    def rows(server):
        group, own, database, _, table = server.places["server", "database", DATABASE, "schema", "public", "table", "customer"]
        transaction = next(transactions)
        server.ask(f"/sqleditor/initialize/viewdata/{transaction}/3/table/{group}/{own}/{database}/{table}", {})
        server.ask(f"/sqleditor/view_data/start/{transaction}")
        server.result(transaction)
        change = dict(err=False, data=dict(feels="ok"), primary_keys=dict(id=2))
        saved = server.ask(f"/sqleditor/save/{transaction}", dict(updated={"1": change}, added={}, deleted={}))
        assert saved["data"]["status"], saved
        server.ask(f"/sqleditor/view_data/start/{transaction}")
        return dict(rows=server.result(transaction)["result"])

    same("rows", *map(rows, servers))


def statements():
    ours, theirs = ({text: error for port, text, error in failed_statements if port == it} for it in (OURS, THEIRS))
    failed = [f"{error}\n{text}" for text, error in ours.items() if text not in theirs]
    assert not failed, "\n\n".join(failed)


directory = tempfile.TemporaryDirectory()
count_rows(THEIRS)
watch_statements()
client = start()
servers = [Server(OURS), Server(THEIRS)]
topics.run([trees, definitions, properties, dependencies, dependents, dashboard, query_tool, edited_rows, statements])
