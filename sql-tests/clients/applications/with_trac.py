"""A wiki and issue tracker with handwritten SQL."""

from trac.config import Configuration
from trac.env import Environment
from trac.ticket.model import Ticket
from trac.ticket.query import Query
from trac.wiki.model import WikiPage

from common import at_once, run

TICKETS = 8


def install(site):
    run("trac-admin", site.directory / "trac", "initenv", "project", site.url("postgres"))


def use(site):
    path = site.directory / "trac"
    # `trac-admin config set` would need the previous database.
    config = Configuration(str(path / "conf/trac.ini"))
    config.set("trac", "database", site.url("postgres"))
    config.save()
    env = Environment(str(path))

    def report(number):
        ticket = Ticket(env)
        ticket.populate({"summary": f"Fehler {number} in Größe", "reporter": "ann", "status": "new"})
        ticket.insert()
        ticket["owner"] = "bo"
        ticket.save_changes("bo", "mine")

    at_once(report, TICKETS)
    assert len(Query.from_string(env, "owner=bo&summary~=fehler&order=priority").execute()) == TICKETS * site.round
    page = WikiPage(env, "WikiStart")
    page.text += f" round {site.round}"
    page.save("ann", "edited")
    assert WikiPage(env, "WikiStart").version == 1 + site.round
    for query, in env.db_query("SELECT query FROM report WHERE query NOT LIKE '%$USER%'"):
        env.db_query(query)
    env.shutdown()
