"""A store of JSON documents behind HTTP: jsonb, triggers and upserts."""

import base64

from common import at_once, free_port, run, serving

RECORDS = 12
LOGIN = {"Authorization": "Basic " + base64.b64encode(b"ann:secret").decode()}


def configure(site, port):
    backends = "".join(
        f"kinto.{it}_backend = kinto.core.{it}.postgresql\nkinto.{it}_url = {site.url('postgresql+psycopg2')}\n"
        for it in ("storage", "cache", "permission"))
    path = site.directory / "kinto.ini"
    path.write_text(
        f"[server:main]\nuse = egg:waitress#main\nhost = 127.0.0.1\nport = {port}\n[app:main]\nuse = egg:kinto\n{backends}"
        "kinto.userid_hmac_secret = secret\nmultiauth.policies = basicauth\nkinto.includes = kinto.plugins.history\n"
        "kinto.bucket_create_principals = system.Authenticated\n")
    return path


def install(site):
    run("kinto", "migrate", "--ini", configure(site, 0))


def use(site):
    port = free_port()
    with serving(site, port, "kinto", "start", "--ini", configure(site, port)) as request:
        tasks = "/v1/buckets/home/collections/tasks"
        for path in ("/v1/buckets/home", tasks):
            request("PUT", path, {}, LOGIN)
        add = lambda number: request("POST", f"{tasks}/records", {"data": {"n": number, "tags": ["a", str(number)]}}, LOGIN)
        added = at_once(add, RECORDS)
        request("DELETE", f"{tasks}/records/{added[0]['data']['id']}", None, LOGIN)
        found = request("GET", f"{tasks}/records?max_n=2&contains_tags=a&_sort=-n", None, LOGIN)["data"]
        assert [it["n"] for it in found] == [2] * site.round + [1] * site.round, found
        assert len(request("GET", "/v1/buckets/home/history?action=delete", None, LOGIN)["data"]) == site.round
