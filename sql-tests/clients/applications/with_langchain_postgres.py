"""LangChain's two stores for pgvector: upserts, searches with filters, and an HNSW index."""

import math

from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_postgres import PGEngine, PGVector, PGVectorStore
from langchain_postgres.v2.indexes import HNSWIndex, HNSWQueryOptions

DIMENSIONS = 384
TEXTS = 30
EMBEDDING = DeterministicFakeEmbedding(size=DIMENSIONS)


def engine(site):
    return PGEngine.from_connection_string(site.url("postgresql+asyncpg"))


def table_store(site):
    return PGVectorStore.create_sync(engine(site), EMBEDDING, "notes", index_query_options=HNSWQueryOptions(ef_search=100))


def install(site):
    engine(site).init_vectorstore_table("notes", DIMENSIONS)
    table_store(site).apply_vector_index(HNSWIndex())


def distance(one, other):
    a, b = EMBEDDING.embed_documents([one, other])
    return 1 - sum(x * y for x, y in zip(a, b)) / math.hypot(*a) / math.hypot(*b)


def use(site):
    collection = PGVector(EMBEDDING, collection_name="notes", connection=site.url("postgresql+psycopg"))
    texts = [f"note {it}" for it in range(TEXTS * site.round)]
    metadata = [{"number": it, "round": site.round} for it in range(TEXTS)]
    for store in (collection, table_store(site)):
        ids = store.add_texts([f"draft {it}" for it in range(TEXTS)])
        store.add_texts(texts[-TEXTS:], metadata, ids=ids)
        store.delete(store.add_texts(["question"]))
        found = store.similarity_search_with_score("question", k=10)
        assert [it.page_content for it, _ in found] == sorted(texts, key=lambda it: distance(it, "question"))[:10]
        assert all(abs(score - distance(it.page_content, "question")) < 1e-5 for it, score in found)
        assert store.max_marginal_relevance_search("note 3", k=3)[0].page_content == "note 3"
    chosen = {"$and": [{"number": {"$between": [2, 4]}}, {"round": {"$in": [1]}}, {"number": {"$ne": 3}}]}
    assert {it.page_content for it in collection.similarity_search("question", filter=chosen)} == {"note 2", "note 4"}
