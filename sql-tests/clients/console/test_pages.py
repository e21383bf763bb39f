"""The console in a headless Chromium."""

import os
import re
import sqlite3
import subprocess
import tempfile
import threading
import unittest
from urllib.parse import urlsplit

import psycopg
from selenium.webdriver.common.keys import Keys

from browser import DESKTOP, PHONE, Browser
from servers import OUTPUT, PASSWORD, PROGRAM, Server, basic, free_port, paste, start_group, start_node, start_sandbox, until

PAGES = ["Cluster", "Charts", "Transactions", "Statements", "Storage", "Query", "Tables", "Users", "Sharing", "Tokens"]


def setUpModule():
    Pages.page = Browser()
    unittest.addModuleCleanup(Pages.page.driver.quit)


class Pages(unittest.TestCase):
    """After each test, no request has left its origin and no script has failed."""

    def tearDown(self):
        self.page.shoot(self._testMethodName)
        requests = self.page.requests()
        self.assertTrue(requests)
        self.assertEqual([it for it in requests if urlsplit(it[0])[:2] != urlsplit(it[1])[:2]], [])
        self.assertEqual(self.page.complaints(), [])


class InASandbox(Pages):
    @classmethod
    def setUpClass(cls):
        cls.node = start_sandbox(cls.addClassCleanup)
        cls.url = cls.node.url

    def test_sessions(self):
        page = self.page
        page.open(self.url)
        page.find("[name=user]").clear()
        page.find("[name=user]").send_keys("demo", Keys.TAB, "wrong", Keys.ENTER)
        page.sees("Wrong user or password", "[role=alert]")
        page.press(PASSWORD, Keys.ENTER)
        page.sees("demo", ".who")
        self.assertEqual(page.run("return document.cookie"), "")
        page.driver.refresh()
        page.sees("demo", ".who")

        # The keyboard reaches the menu, and live updates leave the focus where it is.
        page.press(Keys.TAB * 8)
        page.poll()
        page.press(Keys.ENTER)
        page.sees("Query", "h1")
        page.find(".CodeMirror").click()
        page.press("SELECT 6 * 7", Keys.CONTROL, Keys.ENTER)
        page.sees("42", ".grid")

        page.run("return import('./lib/api.js').then((api) => api.signIn('demo', arguments[0], 0))", PASSWORD)
        page.sees("The session has expired")
        page.submit(user="demo", password=PASSWORD)
        page.sees("SELECT 6 * 7", ".CodeMirror")
        page.click("Sign out")
        page.sees("Sign in to pyql")
        self.assertIsNone(page.run("return localStorage.getItem('pyql.ticket')"))

    def test_the_editor_highlights_and_completes(self):
        page = self.page
        page.sign_in(self.url, "demo")
        # The names of the tables arrive only after the user has begun to type one.
        page.run("""
            const [send, held] = [window.fetch, Promise.withResolvers()];
            window.fetch = async (url, request) => {
              if (String(request?.body).includes("pg_attribute")) await held.promise;
              return send(url, request);
            };
            window.answerColumns = () => ((window.fetch = send), held.resolve())""")
        page.visit("Query")
        page.query("", "Explain")
        page.sees("Nothing to run")
        page.find(".CodeMirror").click()
        page.press("SELECT count(*) FROM employ")
        self.assertNotIn("employees", page.text(".CodeMirror-hints"))
        page.run("answerColumns()")
        page.sees("employees", ".CodeMirror-hint-active")
        page.press(Keys.TAB, " e WHERE e.posi")
        page.sees("e.position_id", ".CodeMirror-hint-active")
        page.sees("WHERE", ".cm-keyword")
        page.press(Keys.TAB, " = 1 AND positi")
        page.sees("position_id", ".CodeMirror-hint-active")

    def test_the_statements_that_cost_most_have_plans(self):
        page = self.page
        page.sign_in(self.url, "demo")
        page.visit("Statements")
        page.click("Record statements")
        page.loses("Record statements")
        self.node.run("SELECT count(*) FROM employees, generate_series(1, 300000) AS slow WHERE id = 1000", "demo", "company")
        page.click("Refresh")
        page.sees("slow", "tbody tr:first-child")
        page.click("Plan")
        page.sees("employees", ".output .card")
        page.sees("may not be the plan")
        for field in page.driver.find_elements("css selector", ".values input:not([name=path])"):
            field.send_keys("1000")
        page.click("Plan again")
        page.loses("may not be the plan")
        page.sees("1000", ".output .card")
        page.shoot("plan")

    def test_it_is_not_healthy_while_the_doctor_warns(self):
        page = self.page
        self.node.run("CALL pyql.pause_balancer(true)")
        self.addCleanup(self.node.run, "CALL pyql.pause_balancer(false)")
        page.sign_in(self.url, "demo")
        page.sees("Warning", ".state")
        page.loses("balancer")
        page.sign_in(self.url, "admin")
        page.sees("The balancer is paused")
        self.assertEqual(paste(self.addCleanup, page.text(".finding pre")).wait(), 0)
        page.loses("The balancer is paused")

    def test_the_policy_stops_other_origins_and_html_from_strings(self):
        page = self.page
        page.open(self.url)
        fetch = "return fetch(arguments[0], {mode: 'no-cors'}).then(() => 'sent', () => 'refused')"
        self.assertEqual(page.run(fetch, f"{self.url}/metrics"), "sent")
        self.assertEqual(page.run(fetch, "http://127.0.0.1:9999/"), "refused")
        write = "try { document.body.innerHTML = '<b>' } catch (error) { return error.name }"
        self.assertEqual(page.run(write), "TypeError")
        self.assertIn("connect-src", str(page.complaints()))

    def test_queries_and_tables(self):
        page = self.page
        page.sign_in(self.url, "demo")
        page.visit("Query")
        page.query("SELECT '<img src=x>' AS \"<b>\", 9007199254740993, NULL")
        page.sees("<img src=x>\t9007199254740993\tNULL", ".grid")
        page.query("SELECT 1;\nSELECT nme FROM employees")
        page.sees('Column "nme" does not exist', "[role=alert]")
        self.assertEqual(page.text("mark"), "nme")
        page.query("BEGIN; DELETE FROM stocks")
        page.sees("The open transaction was rolled back")
        page.query("SELECT name FROM employees", "Explain")
        page.sees("READ ON ONE REPLICA", ".route")
        self.assertEqual(page.text(".route").count("not asked"), 2)
        page.query("UPDATE employees SET name = 'x' WHERE id = 1000", "Explain")
        page.sees("Stored by 1 of 1 voter", ".route")
        self.assertEqual(page.text(".route .used").count("Replica"), 3)
        page.query("SELECT pg_sleep(600)")
        sleeping = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'console'"
        until("the statement", lambda: self.node.run(sleeping))
        page.click("Stop")
        until("its end", lambda: not self.node.run(sleeping))

        page.click("PYQL JSON")
        page.find("[name=table]").send_keys("employees")
        page.query(
            '{"select": ["employees.name", "positions.name"], "join": "positions", "where": {"employees.id": 1000}}'
        )
        page.sees("positions.name", ".grid th")
        [(name,)] = self.node.run("SELECT name FROM employees WHERE id = 1000", "demo", "company")
        page.sees(name, ".grid td")

        # The page must not call this function, which fits its arguments better than that of the catalog.
        trap = "CREATE FUNCTION col_description(oid, smallint) RETURNS text LANGUAGE sql AS $$ SELECT 'trapped' $$"
        self.node.run(trap, "demo", "company")
        page.visit("Tables")
        page.click("positions")
        page.sees("FOREIGN KEY (department_id) REFERENCES public.departments(id)")
        page.sees("department_id\n\tinteger", ".list")
        self.assertNotIn("trapped", page.text())
        page.click("Show rows")
        page.sees("Director", ".grid")

    def test_users_sharing_and_tokens(self):
        page, name, password = self.page, 'ann "<i>', "it's \\ sécret"
        page.sign_in(self.url, "admin")
        page.visit("Users")
        page.click("New user")
        page.submit(name=name, password=password)
        page.sees(name, ".list")

        page.sign_in(self.url, name, password)
        page.sees("No database yet")
        self.assertIsNone(page.control("Add node"))
        page.visit("Users")
        page.sees(name, ".list")
        self.assertNotIn("demo", page.text(".list"))
        self.assertIsNone(page.control("New user"))
        page.visit("Query")
        page.query("CREATE USER eve SUPERUSER")
        page.sees("SQLSTATE 42501")
        page.visit("Tokens")
        page.click("Issue a user token")
        page.submit(password=password)
        page.sees("Valid for an hour", "dialog")
        headers = {"Authentication": f"Token {page.text('.token pre')}"}
        read = lambda: self.node.request("/cluster/company/table/employees", headers=headers)[0]
        self.assertEqual(read(), 404)

        page.sign_in(self.url, "demo")
        page.visit("Sharing")
        page.click("Share company")
        page.submit(user="nobody")
        page.sees("does not exist", "dialog [role=alert]")
        page.submit(user=name)
        page.sees(name, ".people")
        self.assertEqual(read(), 200)
        page.click(f"Revoke company from {name}")
        page.click("Revoke")
        page.loses(name, ".people")
        self.assertEqual(read(), 404)

    def test_transactions(self):
        page, update = self.page, "UPDATE employees SET name = name || '' WHERE id = 1001"
        page.sign_in(self.url, "demo")
        with self.node.connect("demo", "company") as holder, self.node.connect("demo", "company") as waiter:
            holder.execute("SET idle_in_transaction_session_timeout = 0")
            holder.execute("BEGIN; SELECT FROM employees WHERE id = 1001 FOR UPDATE")
            waiting = threading.Thread(target=waiter.execute, args=[update], daemon=True)
            waiting.start()
            try:
                page.visit("Transactions")
                page.sees("A row, for")
                page.sees(update, ".statement")
                blocker = re.search(r"Blocked by #(\d+)", page.text())[1]
                page.click(f"End session {blocker}")
                page.click("End session")
                page.sees("No transaction is open")
                self.assertRaises(psycopg.OperationalError, holder.execute, "COMMIT")
            finally:
                holder.close()
                waiting.join()

    def test_each_page_fits_a_phone_and_has_two_themes(self):
        page, ground = self.page, "return getComputedStyle(document.body).backgroundColor"
        page.sign_in(self.url, "demo")
        light = page.run(ground)
        page.click("Light or dark")
        dark = page.run(ground)
        self.assertNotEqual(dark, light)
        page.click("Light or dark")
        self.addCleanup(lambda: (page.resize(DESKTOP), page.prefer("light")))
        page.resize(PHONE)
        page.prefer("dark")
        self.assertEqual(page.run(ground), dark)
        for title in PAGES:
            page.visit(title)
            page.find(".page .card, .page .callout")
            self.assertEqual(page.run("return document.documentElement.scrollWidth"), PHONE[0], title)


class InAGroup(Pages):
    """At a node of three that does not lead."""

    @classmethod
    def setUpClass(cls):
        cls.nodes = start_group(cls.addClassCleanup, 3)
        cls.node, cls.url = cls.nodes[1], cls.nodes[1].url

    def test_charts(self):
        page = self.page
        page.sign_in(self.url, "demo")
        page.visit("Charts")

        def shows_load(client):
            # The third node answers the reads itself, so the charts must ask other nodes than the leader.
            for _ in range(31):
                client.execute("SELECT name FROM employees WHERE id = 1000")
            client.execute("UPDATE departments SET name = name || '.'")
            self.assertRaises(psycopg.errors.DivisionByZero, client.execute, "SELECT 1 / 0")
            page.poll()
            values = page.text(".legend dd:not([data-series=httpErrors])").split("\n")
            return len(values) == 6 and all(re.search("[1-9]", it) for it in values)

        with self.nodes[2].connect("demo", "company") as client:
            until("the load", lambda: shows_load(client))
        is_drawn = """
            const canvas = document.querySelector("canvas");
            const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
            return data.some((red, at) => at % 4 === 0 && data[at + 2] - red > 100)"""
        until("a blue line", lambda: page.poll() or page.run(is_drawn))

        def has_load(client, selector):
            shows_load(client)
            return all(re.search("[1-9]", it) for it in page.text(selector).split("\n"))

        with self.nodes[2].connect("demo", "company") as client:
            page.click("By node")
            until("the reads of node 3", lambda: has_load(client, ".card:first-child [data-series='3']"))
            self.assertEqual(page.text(".card:first-child [data-series='2']"), "0")
            page.click("By database")
            page.sees("company", ".legend")
            until("the load of the database", lambda: has_load(client, ".legend dd"))

    def test_connection_strings_name_all_nodes(self):
        page = self.page
        page.sign_in(self.url, "demo")
        page.click("Connect to company")
        page.sees(",".join(f"127.0.0.1:{it.pg}" for it in self.nodes), "dialog pre")
        self.assertEqual(paste(self.addCleanup, page.text("dialog pre").split("\n")[0]).wait(), 0)

    @unittest.skipUnless(os.environ.get("PYQL_TEST_ALL"), "long")
    def test_endpoints_and_nodes_that_come_and_go(self):
        page = self.page
        page.sign_in(self.url, "demo")
        endpoint = Server("rest", "--db=sqlite:shop.db", "--user=operator", f"--password={PASSWORD}")
        self.addCleanup(endpoint.remove)
        [token] = endpoint.request("/auth/token/local", headers=basic("operator"))[2].values()
        page.click("Add external replica")
        page.submit(address=endpoint.address, token=token)
        page.sees(endpoint.address, ".replica.good")
        page.click(f"Remove replica {endpoint.address}")
        page.click("Remove replica")
        page.loses(endpoint.address, ".replica")

        page.click("Placement")
        page.submit(labels="disk=none")
        page.sees("node has these labels", "dialog")
        page.press(Keys.ESCAPE)

        page.sign_in(self.url, "admin")
        page.click("Add node")
        page.submit(pg="0", http="0", peer="0", password=PASSWORD)
        page.sees("pyql node", "dialog pre")
        paste(self.addCleanup, page.text("dialog pre"))
        page.press(Keys.ESCAPE)
        page.sees("Node 4", ".nodes")
        page.click("Placement")
        page.submit(voters="4", maximum="2")
        page.sees("on node 4", ".replica.good")
        page.click("Scaling history")
        page.sees("no change yet", "dialog")
        page.press(Keys.ESCAPE)
        page.click("Remove node 4")
        page.click("Remove node")
        page.sees("3 of 3 in sync")
        page.loses("Node 4", ".nodes")

    def state_by_the_doctor(self):
        """The disk of this machine may need attention."""
        doctor = [PROGRAM, "doctor", f"--url={self.url}", "--user=admin", f"--password={PASSWORD}"]
        return "Warning" if "WARNING  disks" in subprocess.run(doctor, capture_output=True, text=True).stdout else "Healthy"

    def test_lost_nodes(self):
        page, (first, _, third) = self.page, self.nodes
        page.sign_in(self.url, "demo")
        page.sees(self.state_by_the_doctor(), ".state")
        third.kill()
        self.node.run("INSERT INTO departments VALUES (1, 'Late')", "demo", "company")
        page.sees("Out of sync", ".replica")
        self.assertIn("on node 3", page.text(".replica.bad"))
        page.sees("Degraded", ".state")
        page.sign_in(self.url, "admin")
        page.sees("fewer replicas in database company", ".finding")
        self.assertEqual(page.text(".callout").count("company"), 1)
        page.sign_in(self.url, "demo")
        third.start()
        page.sees("3 of 3 in sync")
        page.sees(self.state_by_the_doctor(), ".state")

        first.kill()
        third.kill()
        page.sees("The quorum is lost")
        page.sign_in(self.url, "admin")
        page.sees("Voters reachable: 1 of 3", ".finding")
        self.assertEqual(page.text().count("The quorum is lost"), 1)
        self.assertEqual(page.text(".nodes .list").count("Unreachable"), 2)
        self.node.kill()
        page.sees(") does not answer")
        self.assertRegex(page.text(), r"Node 2 \(\S+:\d+\) does not answer")


class OnOneNode(Pages):
    def setUp(self):
        self.node = start_node(self.addCleanup, "--init", f"--admin-password={PASSWORD}")
        self.page.sign_in(self.node.url, "admin")

    def test_databases_are_paged_and_filtered(self):
        page = self.page
        for number in range(1, 13):
            self.node.run(f"CREATE DATABASE shop{number}")
        page.sees("1–10 of 12", ".pager")
        page.click("Next")
        page.sees("shop11\nshop12", ".disclosure")
        page.find("[type=search]").send_keys("SHOP")
        page.poll()
        page.press("7")
        self.assertEqual(page.text(".disclosure"), "shop7")
        page.sees("on node 1", ".replica")

    def test_the_commands_of_a_move_work_when_pasted(self):
        page = self.page
        page.visit("Moves")
        self.move("ann's shop.db", "t")
        page.sees("Cut back")
        page.sees("You can still go back")

        page.press(Keys.ESCAPE)
        self.move("second.db", "u")
        until("both sources", lambda: page.text().count("You cannot cut back") == 2)
        page.loses("Cut back")

    def move(self, name, table):
        page, file = self.page, f"{self.enterContext(tempfile.TemporaryDirectory())}/{name}"
        sqlite3.connect(file).execute(f"CREATE TABLE {table} (id INTEGER PRIMARY KEY)").connection.close()
        page.click("Start a move")
        page.submit(url=f"sqlite:{file}", name="shop", address=f"127.0.0.1:{free_port()}", password=PASSWORD)
        page.sees("pyql agent", "dialog pre")
        check, agent = page.text("dialog pre").split("\n", 1)
        self.assertEqual(paste(self.addCleanup, check).wait(), 0)
        paste(self.addCleanup, agent)


class UnderAProxy(Pages):
    def test_servers_and_the_way_back(self):
        page, directory = self.page, self.enterContext(tempfile.TemporaryDirectory())
        sqlite3.connect(f"{directory}/shop.db").execute("CREATE TABLE t (id INTEGER PRIMARY KEY)").connection.close()
        databases = [f"--db=sqlite:{directory}/shop.db", f"--mirror=sqlite:{directory}/copy.db"]
        proxy = Server("proxy", "--yes", "--peer=127.0.0.1:0", f"--admin-password={PASSWORD}", *databases)
        self.addCleanup(proxy.remove)
        page.sign_in(proxy.url, "admin")
        for text in ["Source", f"{directory}/shop.db", "Mirror", f"{directory}/copy.db"]:
            page.sees(text, ".replica")
        page.loses("127.0.0.1", ".replica")
        page.visit("Moves")
        page.sees("run pyql release")
        page.loses("go back")
        page.loses("Cut back")


class WithAnArchive(Pages):
    def test_storage_and_earlier_traffic(self):
        page, key = self.page, OUTPUT / "archive.key"
        key.write_text("k" * 32)
        node = start_node(self.addCleanup, "--init", f"--admin-password={PASSWORD}", "--archive=archive", f"--archive-key-file={key}")
        node.run("CREATE DATABASE shop")
        node.run("CREATE TABLE t AS SELECT generate_series(1, 100)", database="shop")
        page.sign_in(node.url, "admin")
        page.visit("Storage")
        page.sees(" ago", "td[data-title='Last backup']")
        page.sees("iB of ", "td[data-title=Disk]")
        page.sees("s behind", "td[data-title=Archive]")
        page.shoot("storage")

        samples = "return import('./lib/api.js').then((api) => api.call('node/history')).then((it) => it[1].samples.length)"
        until("two samples", lambda: page.run(samples) >= 2)
        page.driver.refresh()
        page.visit("Charts")
        first = page.run("return import('./lib/live.js').then((it) => it.live.traffic.points[0].time * 1000 - performance.timeOrigin)")
        self.assertLess(first, 0)


# The tests of a class run in the order of their names; test_lost_nodes leaves no node.
unittest.main(argv=["test_pages"])
