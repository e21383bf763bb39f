"""LangGraph's checkpoints, and its store with vector search. Both use pipelines and binary results."""

from langchain_core.embeddings import DeterministicFakeEmbedding
from langgraph.checkpoint.base import empty_checkpoint
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.store.postgres import PostgresStore

INDEX = {"dims": 64, "embed": DeterministicFakeEmbedding(size=64), "fields": ["text"]}


def install(site):
    with PostgresSaver.from_conn_string(site.url()) as saver, PostgresStore.from_conn_string(site.url(), index=INDEX) as store:
        saver.setup()
        store.setup()


def use(site):
    with PostgresSaver.from_conn_string(site.url()) as saver:
        for name in ("dropped", "kept"):
            thread = {"configurable": {"thread_id": name, "checkpoint_ns": ""}}
            values, versions = {"messages": ["hello", site.round]}, {"messages": str(site.round)}
            checkpoint = empty_checkpoint() | {"channel_values": values, "channel_versions": versions}
            saver.put_writes(saver.put(thread, checkpoint, {"source": "loop"}, versions), [("messages", "next")], "task")
        saver.delete_thread("dropped")
        last = saver.get_tuple(thread)
        assert (last.checkpoint["channel_values"], last.pending_writes) == (values, [("task", "messages", "next")])
        assert len(list(saver.list(None, filter={"source": "loop"}))) == site.round

    with PostgresStore.from_conn_string(site.url(), index=INDEX, ttl={"default_ttl": 600, "refresh_on_read": True}) as store:
        own = ("notes", str(site.round), "own")
        for number in range(8):
            store.put(own, str(number), {"text": f"note {site.round} {number}", "number": number})
        store.delete(own, "7")
        assert store.get(own, "2").value["number"] == 2
        assert store.search(("notes",), query="note 1 3", limit=2)[0].value["text"] == "note 1 3"
        assert sorted(it.key for it in store.search(own, filter={"number": {"$gt": 4}})) == ["5", "6"]
        assert len(store.list_namespaces(prefix=("notes",), max_depth=2)) == site.round
        assert store.sweep_ttl() == 0
