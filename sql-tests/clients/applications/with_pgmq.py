"""A message queue that is written in PL/pgSQL, with its client."""

import os

from common import at_once
from pgmq import PGMQueue, install_pgmq_from_sql


def login(site):
    names = {"host": "PGHOST", "port": "PGPORT", "username": "PGUSER", "password": "PGPASSWORD"}
    return {"database": site.database} | {key: os.environ[name] for key, name in names.items()}


def install(site):
    install_pgmq_from_sql(**login(site))


def consume(client):
    taken = []
    while batch := client.read_batch("jobs", vt=3600, batch_size=3):
        taken += client.archive_batch("jobs", [it.msg_id for it in batch])
    return taken


def use(site):
    client = PGMQueue(**login(site), init_extension=False)
    client.create_queue("jobs")
    client.enable_notify("jobs")
    sent = client.send_batch("jobs", [{"n": it} for it in range(30)])
    assert sorted(sum(at_once(lambda _: consume(client), 4), [])) == sent
    client.send("jobs", {"is": "later"}, delay=3600)
    assert client.pop("jobs") is None
    assert client.metrics("jobs").queue_length == site.round

    client.create_queue("orders")
    client.create_fifo_index("orders")
    client.bind_topic("order.*", "orders")
    for number, group in enumerate("aab"):
        client.send_topic("order.new", {"n": number}, headers={"x-pgmq-group": group}, delay=0)
    for read, expected in [(client.read_grouped, [0, 1]), (client.read_grouped_rr, [0, 2])]:
        batch = read("orders", vt=3600, qty=2)
        assert sorted(it.message["n"] for it in batch) == expected
        client.set_vt("orders", [it.msg_id for it in batch], -1)
    assert client.read_with_poll("orders")[0].read_ct == 3
    assert client.purge("orders") == 3
    assert client.drop_queue("orders")
    assert [it.queue_name for it in client.metrics_all()] == ["jobs"]
    client.close()
