//! Tests that deliver the same entries to an embedded replica and to one in a
//! database server. Outcomes, running checksums and rows must be equal. Each engine runs them with
//! [`conformance_tests`].

#![allow(clippy::unwrap_used, async_fn_in_trait)] // Only tests depend on this crate.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use futures::TryStreamExt;
use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_binder::constant_context;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Namespace, Table};
use pyql_db_server::connection::Server;
use pyql_db_server::writer::Writer;
use pyql_engine::ErrorCode;
use pyql_engine::apply::{ApplyBatch, ApplyContent, ApplyEntry};
use pyql_engine::hash::key_of;
use pyql_engine::recent::ChangeHistory;
use pyql_executor::values::stored_row;
use pyql_expression::binding::Binding;
use pyql_parser::parse::parse;
use pyql_plan::statement::Statement;
use pyql_planner::plan;
use pyql_sqlite::apply::partial_replica;
use pyql_sqlite::writer::Writer as EmbeddedWriter;
use pyql_types::encode::encode_key;
use pyql_types::id::{Boot, Index, NodeId, SchemaVersion, Term, TransactionId};
use pyql_types::name::quote;
use pyql_types::settings::{Io, Settings};
use pyql_types::write::{Outcome, Transaction, Write};
use pyql_types::{Row, Type, Value, text};

/// Defines all tests of the suite for an implementation of [`TestServer`].
#[macro_export]
macro_rules! conformance_tests {
    ($server:ty) => {
        $crate::conformance_tests!($server:
            conditions::conditions_select_the_same_rows_everywhere,
            conditions::nulls_and_nth_values_are_found,
            conditions::many_rows_are_read_in_parts,
            copies::hashes_are_those_of_an_embedded_replica,
            copies::replicas_are_copied_in_both_directions,
            copies::schema_changes_end_snapshots,
            entries::chunks_are_one_transaction,
            entries::a_later_chunk_leaves_a_child_without_parent,
            entries::schema_changes_write_rows,
            entries::skipped_transactions_leave_no_trace,
            entries::rows_may_have_several_parents,
            faults::a_repeated_delivery_changes_nothing,
            faults::a_new_writer_treats_all_tables_as_written,
            faults::commits_become_durable,
            faults::later_terms_fence_off_earlier_terms,
            random::random_histories_have_the_same_results,
            random::many_random_histories_have_the_same_results_nightly,
            schema::tables_change_in_the_same_way
        );
    };
    ($server:ty: $($module:ident::$test:ident),*) => {$(
        #[tokio::test]
        #[ignore = "run by ./test"]
        async fn $test() {
            $crate::$module::$test::<$server>().await;
        }
    )*};
}

pub mod conditions;
pub mod copies;
pub mod entries;
pub mod faults;
pub mod random;
pub mod schema;

/// A running server, which tests share. Each has its own databases.
pub trait TestServer {
    /// The address of one database in the server.
    type Config: Server + Clone;

    /// Whether the replica itself finds duplicates in the unique indexes that have a condition, an
    /// expression or NULLS NOT DISTINCT. Otherwise the leader does, and no log entry has one.
    const HAS_SIDE_TABLES: bool;

    /// Returns the shared server, and starts it if no other test is using it.
    fn get() -> Arc<Self>;

    /// Creates an empty database.
    async fn database(&self) -> Self::Config;

    /// The same database, for a leader of this term among several proxies.
    fn in_term(config: &Self::Config, term: Term) -> Self::Config;

    /// Runs statements in a database, in a session of their own.
    async fn run(&self, config: &Self::Config, sql: &str);
}

/// Returns the server that other tests are using, or starts one.
pub fn shared<R>(running: &Mutex<Weak<R>>, start: fn() -> R) -> Arc<R> {
    let mut running = running.lock();
    let server = running.upgrade().unwrap_or_else(|| Arc::new(start()));
    *running = Arc::downgrade(&server);
    server
}

/// An embedded replica and one in a server.
pub struct ReplicaPair<R: TestServer> {
    /// The replica whose results are taken as correct.
    pub embedded: EmbeddedWriter,
    /// The changes of the embedded replica.
    pub recent: ChangeHistory,
    /// The replica under test.
    pub writer: Writer,
    /// The address of the database that `writer` writes to.
    pub config: R::Config,
    /// The number of the last transaction id that was handed out.
    pub number: u64,
    /// Keeps the server running.
    pub server: Arc<R>,
    /// Holds the file of the embedded replica.
    pub _directory: tempfile::TempDir,
}

impl<R: TestServer> ReplicaPair<R> {
    /// Creates two replicas whose tables are those of these statements.
    pub async fn new(sql: &str) -> Self {
        let server = R::get();
        let config = server.database().await;
        let directory = tempfile::tempdir().unwrap();
        let mut pair = ReplicaPair {
            embedded: EmbeddedWriter::open(&directory.path().join("r.db"), Index(0)).unwrap(),
            recent: ChangeHistory::default(),
            writer: open(&config).await,
            config,
            number: 0,
            server,
            _directory: directory,
        };
        pair.define(sql).await;
        pair
    }

    /// Applies DDL statements, each as one entry.
    pub async fn define(&mut self, sql: &str) {
        for parsed in parse(sql).unwrap() {
            let schema = self.embedded.schema().clone();
            let context = constant_context(&schema);
            let binding = Binding {
                schema: &context.schema,
                system: &context.system,
                context: &context,
            };
            let bound = plan(&parsed, &binding, &[]);
            let bound = bound.unwrap_or_else(|error| panic!("{}: {error}", parsed.text));
            let Statement::Schema(statement) = bound.statement else {
                panic!("no DDL: {}", parsed.text);
            };
            self.change(&statement.changes, &[]).await;
            self.compare(&parsed.text).await;
        }
    }

    /// Delivers a schema entry to both replicas.
    pub async fn change(&mut self, changes: &[SchemaChange], writes: &[Write]) {
        let id = self.id();
        let before = self.schema_version();
        let content = ApplyContent::Schema {
            id,
            before,
            changes,
            writes,
            then: &[],
            reverted: false,
            chunks: None,
        };
        let outcomes = self.deliver(vec![content]).await;
        assert!(outcomes[0].result.is_ok());
    }

    /// The schema version that the next entry must name.
    pub fn schema_version(&self) -> SchemaVersion {
        self.embedded.log_position().schema
    }

    /// Returns an unused transaction id.
    pub fn id(&mut self) -> TransactionId {
        self.number += 1;
        TransactionId {
            node: NodeId(1),
            boot: Boot(1),
            number: self.number,
        }
    }

    /// Wraps writes in a transaction with a new id.
    pub fn transaction(&mut self, writes: Vec<Write>) -> Transaction {
        let id = self.id();
        Transaction { id, writes }
    }

    /// Applies transactions as one entry.
    pub async fn apply(&mut self, transactions: &[Transaction]) -> Vec<Outcome> {
        let content = self.batch(transactions);
        self.deliver(vec![content]).await
    }

    /// Builds the content of an entry for the current schema.
    pub fn batch<'a>(&self, transactions: &'a [Transaction]) -> ApplyContent<'a> {
        ApplyContent::Transactions {
            schema: self.schema_version(),
            transactions,
            chunks: None,
        }
    }

    /// Delivers entries to both replicas, which must give the same outcomes.
    pub async fn deliver(&mut self, contents: Vec<ApplyContent<'_>>) -> Vec<Outcome> {
        let before = self.embedded.log_position();
        let batch = batch_of(before.applied, &contents);
        self.recent.position();
        self.recent.expect(&batch.entries, self.embedded.schema());
        let expected = self.embedded.apply(&batch, &mut |_| {}).unwrap();
        let found = self.writer.apply(&batch, &mut |_| {}).await.unwrap();
        assert_eq!(found, expected);
        assert_eq!(self.writer.log_position(), self.embedded.log_position());
        self.compare_recent(before.applied, batch.upto);
        expected
    }

    /// The keys that the embedded replica expected to change include all that have
    /// changed, unless they are not known.
    pub(crate) fn compare_recent(&self, since: Index, upto: Index) {
        for table in self.embedded.schema().tables.keys() {
            let changed = self.writer.recent().since(*table, since, upto);
            let expected = self.recent.since(*table, since, upto);
            if let (Some(changed), Some(expected)) = (changed, expected) {
                let expected: BTreeSet<_> =
                    expected.keys.iter().map(|key| encode_key(key)).collect();
                let mut keys = changed.keys.iter().map(|key| encode_key(key));
                assert!(!changed.emptied && keys.all(|key| expected.contains(&key)));
            }
        }
    }

    /// Finds a table in the schema `public`. Panics if it is missing.
    pub fn table(&self, name: &str) -> Arc<Table> {
        let table = self.embedded.schema().table_named(Namespace::Public, name);
        table.cloned().unwrap_or_else(|| panic!("no table {name}"))
    }

    /// The rows of the embedded replica in the order of their keys.
    pub fn rows(&self, table: &Table) -> Vec<Row> {
        let connection = rusqlite::Connection::open(self.embedded.path()).unwrap();
        pyql_executor::collations::register(&connection).unwrap();
        let names = |names: Vec<String>| names.join(", ");
        let all = names(
            table
                .columns
                .iter()
                .map(|column| quote(&column.name))
                .collect(),
        );
        let key = table.key_positions().into_iter();
        let key = names(
            key.map(|position| quote(&table.columns[position].name))
                .collect(),
        );
        let sql = format!("SELECT {all} FROM {} ORDER BY {key}", quote(&table.name));
        let mut statement = connection.prepare(&sql).unwrap();
        let rows = statement.query_map([], |row| Ok(stored_row(row, table).unwrap()));
        rows.unwrap().map(|row| row.unwrap()).collect()
    }

    /// Compares all rows of both replicas. Returns their number.
    pub async fn compare(&self, what: &str) -> usize {
        let mut session = self.config.reading(&Runtime::real()).await.unwrap();
        session.load_schema().await.unwrap();
        let mut count = 0;
        for table in self.embedded.schema().tables.values() {
            let expected = self.rows(table);
            let pages = session
                .scan(table, None, u64::from(u32::MAX))
                .await
                .unwrap();
            let found = pages.try_concat().await.unwrap();
            // NaN is not equal to itself.
            let found = format!("{found:#?}");
            let wanted = format!("{expected:#?}");
            assert_eq!(found, wanted, "{} after {what}", table.name);
            count += expected.len();
        }
        count
    }

    /// Opens the database again, as after a restart.
    pub async fn reopen(self) -> Self {
        drop(self.writer);
        let writer = open(&self.config).await;
        ReplicaPair { writer, ..self }
    }
}

/// Opens a database. The lock of an earlier session may still be held for a
/// moment.
pub async fn open(config: &dyn Server) -> Writer {
    for _ in 0..200 {
        match Writer::open(config, &Runtime::real(), Index(0), partial_replica).await {
            Ok(writer) => return writer,
            Err(error) if error.code() == Some(ErrorCode::OtherWriter) => {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
    panic!("the lock of the earlier session stays");
}

/// Entries that follow a position.
pub fn batch_of<'a>(after: Index, contents: &[ApplyContent<'a>]) -> ApplyBatch<'a> {
    let entries = (after.0 + 1..)
        .zip(contents)
        .map(|(index, content)| ApplyEntry {
            index: Index(index),
            content: *content,
            skip: &[],
        });
    ApplyBatch {
        term: Term(1),
        after,
        upto: Index(after.0 + contents.len() as u64),
        entries: entries.collect(),
    }
}

/// Parses a value from PostgreSQL's text format.
pub fn value(text: &str, ty: &Type) -> Value {
    let settings = Settings::default();
    let io = Io {
        settings: &settings,
        transaction_time: 0,
    };
    let value = text::input(text, ty, io);
    value.unwrap_or_else(|error| panic!("{text} as {ty}: {error}"))
}

/// Reads a row, in which `\N` stands for NULL.
pub fn row(table: &Table, texts: &[&str]) -> Row {
    assert_eq!(texts.len(), table.columns.len());
    let columns = table.columns.iter().zip(texts);
    let read = |(column, text): (&pyql_catalog::schema::Column, &&str)| match *text {
        "\\N" => Value::Null,
        text => value(text, &column.ty),
    };
    columns.map(read).collect()
}

/// Builds the insertion of one row from the texts of its values.
pub fn insert(table: &Table, texts: &[&str]) -> Write {
    Write::Insert {
        table: table.id,
        rows: vec![row(table, texts)],
    }
}
