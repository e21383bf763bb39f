//! Builds indexes with CREATE INDEX CONCURRENTLY before their schema change is logged.
//!
//! The provisional name has a hash of the definition, so a schema change takes over only an index
//! that is exactly what it would have built.

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_binder::constant_context;
use pyql_catalog::schema::{Index, IndexKey, Schema, Table};
use pyql_db_server::connection::{Result, SMALL_BYTES};
use pyql_db_server::index_builder::{IndexBuilder, PROVISIONAL_PREFIX, ProvisionalIndex};
use pyql_engine::index_build::PlannedChange;
use pyql_expression::function::definitions;
use pyql_expression::function::string::quote_literal;
use pyql_macros::boxed_async;
use pyql_source::shard::Shard;
use pyql_types::id::ColumnId;
use pyql_types::name::quote;
use xxhash_rust::xxh3::xxh3_64;

use super::errors::RowFields;
use super::session::Session;
use super::values::Parameter;
use super::{Config, ownership, stored};
use crate::search_path::{self, Until};

/// The time for which a build waits for an older transaction. No reader or writer queues behind it.
const WAIT_MAX: &str = "10s";

/// The query for a shard's provisional indexes: the name, the name in SQL, and the table.
pub(crate) fn provisional(shard: Shard) -> String {
    format!(
        "SELECT relname::text, oid::regclass::text, indrelid::regclass::text FROM pg_class JOIN pg_index ON indexrelid = oid \
         WHERE relname ~ '^_pyql_build_[0-9a-f]{{16}}$' AND NOT relispartition AND NOT {}",
        ownership::is_outside(shard, "indrelid")
    )
}

/// Ends the builds whose names are not in `$1`. The server would finish them without their clients.
const END_BUILDS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE datname = current_database() AND usename = session_user AND application_name = current_setting('application_name') \
    AND strpos($1::text, substring(query, '^CREATE [A-Z ]+ (_pyql_build_[0-9a-f]{16}) ')) = 0";

pub(crate) struct ConcurrentBuilder {
    pub(crate) config: Config,
    pub(crate) is_source: bool,
}

fn provisional_name(table: &Table, create: &str) -> String {
    format!(
        "{PROVISIONAL_PREFIX}{:016x}",
        xxh3_64(format!("{} {create}", table.id).as_bytes())
    )
}

/// The SQL that takes over the index which was built for the statement `create`, or else runs
/// `otherwise`.
pub(crate) fn adopting(table: &Table, name: &str, create: &str, otherwise: &str) -> String {
    let built = table.namespace.qualify(&provisional_name(table, create));
    let is_valid = |index: &str| {
        format!(
            "EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass({}) AND indrelid = to_regclass({}) AND indisvalid)",
            quote_literal(index),
            quote_literal(&table.qualified())
        )
    };
    // A build that is no longer wanted can be dropped until the new name has locked it.
    let block = format!(
        "BEGIN IF {} THEN ALTER INDEX IF EXISTS {built} RENAME TO {}; IF {} THEN RETURN; END IF; END IF; EXECUTE {}; END",
        is_valid(&built),
        quote(name),
        is_valid(&table.namespace.qualify(name)),
        quote_literal(otherwise)
    );
    format!("DO {}", quote_literal(&block))
}

/// Whether a constraint can take over an index that was built before it.
pub(crate) fn is_attachable(schema: &Schema, table: &Table, index: &Index) -> bool {
    let options = &index.options;
    index.unique
        && !options.primary
        && !index.is_exclusion()
        && options.collations.iter().all(Option::is_none)
        && !schema.is_partitioned(table.id)
}

/// The SQL that makes a unique constraint of an index, if the table has the index without one.
pub(crate) fn attaching(table: &Table, index: &Index) -> String {
    let timing = match (index.options.deferrable, index.options.initially_deferred) {
        (_, true) => "INITIALLY DEFERRED",
        (true, false) => "DEFERRABLE",
        (false, false) => "",
    };
    let block = format!(
        "BEGIN IF EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass({}) AND indrelid = to_regclass({}) \
         AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = indexrelid AND contype = 'u')) \
         THEN ALTER TABLE {} ADD UNIQUE USING INDEX {} {timing}; END IF; END",
        quote_literal(&table.namespace.qualify(&index.name)),
        quote_literal(&table.qualified()),
        table.qualified(),
        quote(&index.name)
    );
    format!("DO {}", quote_literal(&block))
}

/// Makes a CREATE INDEX concurrent, and gives the index another name.
fn concurrently(create: &str, index: &Index, name: &str) -> Option<String> {
    let (start, rest) = create.split_once("INDEX ")?;
    let rest = rest
        .strip_prefix(quote(&index.name).as_str())
        .or_else(|| rest.strip_prefix(index.name.as_str()))?;
    Some(format!("{start}INDEX CONCURRENTLY {name}{rest}"))
}

/// Whether a mirror finds the same duplicates as pyql, in whatever form it stores the columns.
fn is_checked_alike(table: &Table, index: &Index) -> bool {
    let is_plain = |id: &ColumnId| {
        let column = table.column(*id);
        column.is_some_and(|own| {
            !stored::is_converted(&own.ty) && own.collation.is_none_or(|own| own.is_basic())
        })
    };
    index.predicate.is_none()
        && index
            .plain_columns()
            .is_some_and(|ids| ids.iter().all(is_plain))
}

impl ConcurrentBuilder {
    async fn connect(&self, runtime: &Runtime) -> Result<Session> {
        let mut session = Session::connect(&self.config, runtime).await?;
        // Names in expressions must mean what they mean to the writer.
        let name = self.config.shard.name("index build");
        let settings = format!(
            "SET application_name = 'pyql {name}'; SET lock_timeout = '{WAIT_MAX}'; {}",
            search_path::usual(Until::SessionEnds)
        );
        session.run(&settings).await?;
        Ok(session)
    }

    /// The statement by which the writer would create the index.
    fn definition(
        &self,
        schema: &Schema,
        planned: &PlannedChange,
        index: &Index,
    ) -> Option<String> {
        // Only the mirror's writer knows whether a function of this name is pyql's.
        let has_calls = index.computed_expressions().any(|sql| sql.has_calls());
        let is_view = schema.views.contains_key(&planned.table.id);
        // The server gets a new column only with the entry.
        let is_used = |id: ColumnId| {
            index
                .columns
                .iter()
                .any(|own| own.key == IndexKey::Column(id))
                || index.computed_expressions().any(|sql| sql.uses_column(id))
        };
        if planned.fills.iter().any(|(id, _)| is_used(*id))
            || index.constraint && !is_attachable(schema, &planned.table, index)
            || if self.is_source { is_view } else { has_calls }
        {
            return None;
        }
        let after = Arc::new(schema.apply(std::slice::from_ref(&planned.change)).ok()?);
        definitions::index(&constant_context(&after), index.id)
    }
}

#[boxed_async]
impl IndexBuilder for ConcurrentBuilder {
    async fn plan(
        &self,
        schema: &Arc<Schema>,
        planned: &PlannedChange,
        runtime: &Runtime,
    ) -> Result<Option<ProvisionalIndex>> {
        let Some(index) = planned.index() else {
            return Ok(None);
        };
        let Some(create) = self.definition(schema, planned, index) else {
            return Ok(None);
        };
        let mut session = self.connect(runtime).await?;
        ownership::queue_proof(&mut session, &planned.table);
        let sql = format!(
            "SELECT greatest(reltuples, 1)::int8 FROM pg_class WHERE oid = to_regclass($1::text) AND pg_table_size(oid) > {SMALL_BYTES}"
        );
        let table = Parameter::bytes(planned.table.qualified().into_bytes());
        let Some(size) = session.fetch(&sql, vec![table]).await?.pop() else {
            return Ok(None);
        };
        let rows = size.field::<i64>(0)?.unsigned_abs();
        let name = provisional_name(&planned.table, &create);
        let statement = concurrently(&create, index, &name);
        Ok(statement.map(|statement| ProvisionalIndex {
            proves_rows: self.is_source || is_checked_alike(&planned.table, index),
            name,
            statement,
            rows,
        }))
    }

    async fn build(&self, index: &ProvisionalIndex, runtime: &Runtime) -> Result<()> {
        self.connect(runtime).await?.run(&index.statement).await
    }

    async fn drop_except(&self, names: &[String], runtime: &Runtime) -> Result<()> {
        let mut session = self.connect(runtime).await?;
        let kept = Parameter::bytes(names.join(" ").into_bytes());
        session.queue(END_BUILDS, vec![kept]);
        let found = session
            .fetch(&provisional(self.config.shard), Vec::new())
            .await?;
        for row in found {
            let name: String = row.field(0)?;
            let index: String = row.field(1)?;
            if !names.contains(&name) {
                session
                    .run(&format!("DROP INDEX CONCURRENTLY IF EXISTS {index}"))
                    .await?;
            }
        }
        Ok(())
    }
}
