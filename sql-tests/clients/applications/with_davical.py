"""A CalDAV server in PHP, with much of its logic in PL/pgSQL. Its Debian packages are unpacked in target/tools."""

import base64
import pathlib
import shutil
import urllib.error
import urllib.request

from common import WAIT_MAX, at_once, free_port, run, serving

SHARE = pathlib.Path(__file__).parents[3] / "target/tools/davical/usr/share"
# The rules of the view dav_principal, through which it changes users.
PROXY_OPTIONS = ["--accept=source-rules"]
FUNCTIONS = ["davical/dba/caldav_functions.sql", "davical/dba/rrule_functions.sql"]
EVENTS = 6

EVENT = """BEGIN:VCALENDAR
VERSION:2.0
PRODID:-//test//EN
BEGIN:VEVENT
UID:{name}
DTSTAMP:20240101T000000Z
DTSTART:2024010{day}T100000Z
DTEND:2024010{day}T110000Z
RRULE:FREQ=WEEKLY;COUNT=10
SUMMARY:Größe {summary}
END:VEVENT
END:VCALENDAR
"""
# Only repetitions of the events are in this week.
QUERY = """<calendar-query xmlns="urn:ietf:params:xml:ns:caldav" xmlns:D="DAV:"><D:prop><calendar-data/></D:prop>
<filter><comp-filter name="VCALENDAR"><comp-filter name="VEVENT"><time-range start="20240205T000000Z" end="20240212T000000Z"/>
</comp-filter></comp-filter></filter></calendar-query>"""
SYNC = '<sync-collection xmlns="DAV:"><sync-token/><prop><getetag/></prop></sync-collection>'


def psql(site, *arguments):
    run("psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", site.url(), *arguments, cwd=SHARE)


def install(site):
    files = ["awl/dba/awl-tables.sql", "awl/dba/schema-management.sql", "davical/dba/davical.sql", "davical/dba/supported_locales.sql"]
    files += [*FUNCTIONS, "davical/dba/views/dav_principal.sql", "davical/dba/base-data.sql"]
    # Some of them drop what does not exist yet.
    run("psql", "--no-psqlrc", site.url(), *(f"--file={file}" for file in files), cwd=SHARE)
    shutil.copytree(SHARE / "davical", site.directory / "davical", ignore=shutil.ignore_patterns("config"), ignore_dangling_symlinks=True)
    (site.directory / "davical/config").mkdir()
    # libpq takes the rest from the environment.
    (site.directory / "davical/config/config.php").write_text(f"<?php $c->pg_connect[] = 'dbname={site.database}';")


def migrate(site):
    """Undoes the newest patch. Then applies it and loads the functions, as an upgrade does."""
    psql(site, "--command=ALTER TABLE calendar_item DROP dtstart_orig, DROP dtend_orig; UPDATE awl_db_revision SET schema_patch = 4")
    psql(site, "--file=davical/dba/patches/1.3.5.sql")
    psql(site, *(f"--file={file}" for file in FUNCTIONS))


def use(site):
    port = free_port()

    def request(method, path, body="", kind="text/xml"):
        headers = {"Authorization": "Basic " + base64.b64encode(b"admin:nimda").decode(), "Content-Type": kind, "Depth": "1"}
        if method == "DELETE":
            del headers["Depth"]
        made = urllib.request.Request(f"http://127.0.0.1:{port}/caldav.php/admin/{path}", body.encode(), headers, method=method)
        try:
            return urllib.request.urlopen(made, timeout=WAIT_MAX).read().decode()
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{method} {path}: {error.read()}\n{log.read_text()[-4000:]}") from None

    def plan(number):
        name = f"{site.round}-{number}"
        for summary in ("planned", "confirmed"):
            request("PUT", f"work/{name}.ics", EVENT.format(name=name, day=number + 1, summary=summary), "text/calendar")

    log = site.directory / "server.log"
    php = ["php", "-d", f"include_path=.:{SHARE}/awl/inc", "-S", f"127.0.0.1:{port}", "-t", "davical/htdocs"]
    with serving(site, port, *php):
        if site.round == 1:
            request("MKCALENDAR", "work/")
        at_once(plan, EVENTS + 1)
        request("DELETE", f"work/{site.round}-0.ics")
        assert request("REPORT", "work/", QUERY).count("Größe confirmed") == EVENTS * site.round
        assert request("REPORT", "work/", SYNC).count("<getetag>") == EVENTS * site.round
        assert "/admin/work/" in request("PROPFIND", "")
    assert "SQL error" not in log.read_text(), log.read_text()[-4000:]
