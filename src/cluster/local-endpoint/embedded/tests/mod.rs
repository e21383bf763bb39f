//! Tests of a replica as replication senders and readers use it. This file has what they share.

mod deliveries;
mod files;
mod hashes;
mod reads;

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_binder::constant_context;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Namespace, PrimaryKey, Schema, Table};
use pyql_endpoint::{
    Apply, ApplyEndpoint, ApplyResult, Delivery, DeliveryContent, EmbeddedConfig, Fault,
    HashRequest, HashSubject, LocalEndpoint, Read, ReadLevel, ReplicaPosition, TableHash,
    VerifyEndpoint,
};
use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, Distinct, From, OutputColumn, Query, RelationId, Select};
use pyql_raft::command::{Batch, SchemaEntry};
use pyql_types::id::{
    Boot, ClusterId, ColumnId, Index, NodeId, ObjectId, SchemaVersion, TableId, Term, TransactionId,
};
use pyql_types::write::{Transaction, Write};
use pyql_types::{Type, Value};
use tokio_util::sync::CancellationToken;

use super::Embedded;

const TABLE: TableId = TableId(16384);

fn cluster() -> ClusterId {
    ClusterId(uuid::Uuid::from_u128(7))
}

fn id(number: u64) -> TransactionId {
    TransactionId {
        node: NodeId(1),
        boot: Boot(1),
        number,
    }
}

/// The entry that creates table `t(id int8 primary key)`.
fn schema(index: u64) -> Delivery {
    let table = Table {
        id: TABLE,
        namespace: Namespace::Public,
        name: "t".to_owned(),
        columns: vec![Column {
            id: ColumnId(1),
            name: "id".to_owned(),
            ty: Type::Int8,
            not_null: true,
            default: None,
            identity: None,
            collation: None,
            generated: None,
            domain: None,
            hidden: false,
            is_stored_by_id: false,
        }],
        next_column: 2,
        key: PrimaryKey::Declared {
            id: ObjectId(16385),
            name: "t_pkey".to_owned(),
            columns: vec![ColumnId(1)],
            include: Vec::new(),
        },
        indexes: Vec::new(),
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        is_stored_by_id: false,
    };
    let entry = SchemaEntry {
        cluster: cluster(),
        id: id(index),
        before: SchemaVersion(0),
        changes: vec![SchemaChange::CreateTable(table)],
        writes: Vec::new(),
        then: Vec::new(),
        chunks: None,
        sequence_values: Vec::new(),
        settled: None,
        idempotency_records: Vec::new(),
    };
    Delivery {
        index: Index(index),
        content: DeliveryContent::Schema(Arc::new(entry)),
        skip: Vec::new(),
        reverted: false,
    }
}

/// An entry that inserts its own index as a row.
fn insert(index: u64) -> Delivery {
    let write = Write::Insert {
        table: TABLE,
        rows: vec![vec![Value::Int(index as i64)]],
    };
    let batch = Batch {
        cluster: cluster(),
        schema: SchemaVersion(1),
        transactions: vec![Transaction {
            id: id(index),
            writes: vec![write],
        }],
        sequence_values: Vec::new(),
        settled: None,
        idempotency_records: Vec::new(),
        chunks: None,
    };
    Delivery {
        index: Index(index),
        content: DeliveryContent::Batch(Arc::new(batch)),
        skip: Vec::new(),
        reverted: false,
    }
}

struct Replica {
    embedded: Embedded,
    directory: tempfile::TempDir,
}

impl Replica {
    async fn new() -> Replica {
        pyql_sqlite::checkpoint::run_early();
        let directory = tempfile::tempdir().unwrap();
        let embedded = open(&directory).await;
        Replica {
            embedded,
            directory,
        }
    }

    async fn reopen(self) -> Replica {
        self.embedded.close().await;
        let embedded = open(&self.directory).await;
        Replica {
            embedded,
            directory: self.directory,
        }
    }

    async fn position(&self) -> ReplicaPosition {
        self.embedded.position().await.unwrap()
    }

    fn request(&self, position: &ReplicaPosition, entries: Vec<Delivery>) -> Apply {
        Apply {
            cluster: cluster(),
            term: Term(1),
            incarnation: position.incarnation,
            after: position.applied,
            upto: entries.last().map_or(position.applied, |e| e.index),
            entries,
            grant: None,
            stable: Index(0),
            attempt: None,
            committed: None,
            decides: false,
            may_overlap: false,
        }
    }

    /// Applies entries after the replica's applied index.
    async fn apply(&self, entries: Vec<Delivery>) -> Result<ApplyResult, Fault> {
        let request = self.request(&self.position().await, entries);
        self.embedded.apply(request).await
    }

    async fn rows(&self) -> u64 {
        self.hash().await.rows
    }

    async fn hash(&self) -> TableHash {
        let position = self.position().await;
        let request = hash_request(&position, position.applied, 1000);
        self.embedded.table_hash(request).await.unwrap()
    }
}

/// `SELECT id FROM t` for the replica's incarnation.
fn select(position: &ReplicaPosition, level: ReadLevel) -> Read {
    let DeliveryContent::Schema(entry) = schema(5).content else {
        unreachable!("it makes a schema entry");
    };
    let SchemaChange::CreateTable(table) = entry.changes[0].clone() else {
        unreachable!("it makes a table");
    };
    let relation = RelationId(0);
    let query = Query {
        with: Vec::new(),
        body: Body::Select(Box::new(Select {
            distinct: Distinct::No,
            projection: vec![Expression::column(relation, 0, Type::Int8)],
            from: vec![From::Table {
                relation,
                table: Arc::new(table),
                alias: "t".to_owned(),
            }],
            filter: None,
            group_by: Vec::new(),
            grouped: false,
            having: None,
        })),
        order_by: Vec::new(),
        limit: None,
        offset: None,
        columns: vec![OutputColumn {
            name: "id".to_owned(),
            ty: Type::Int8,
            collation: Default::default(),
            origin: None,
            domain: None,
        }],
        locks: Vec::new(),
    };
    Read {
        until_rows: None,
        holds_locks: false,
        delegation: pyql_endpoint::Delegation::default(),
        incarnation: position.incarnation,
        level,
        schema: position.schema,
        query: Arc::new(query),
        parameters: Arc::from([]),
        context: Arc::new(constant_context(&Arc::new(Schema::empty()))),
        overlay: None,
        snapshot: None,
        cancel: CancellationToken::new(),
    }
}

async fn open(directory: &tempfile::TempDir) -> Embedded {
    let config = EmbeddedConfig {
        path: directory.path().join("replica.db"),
        cluster: cluster(),
        born: Index(4),
        user_copies: None,
        host: None,
    };
    Embedded::open(config, &Runtime::real()).await.unwrap()
}

fn hash_request(position: &ReplicaPosition, at: Index, limit: u64) -> HashRequest {
    HashRequest {
        incarnation: position.incarnation,
        subject: HashSubject::Table(TABLE),
        order: pyql_endpoint::HashOrder::Key,
        after: None,
        limit,
        from: at,
        at,
        urgent: false,
    }
}
