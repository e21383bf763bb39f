//! A transaction of the data cluster that no user runs, and the progress that it stores with its rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result as ErrorResult};
use pyql_base::limits::Limits;
use pyql_catalog::Catalog;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::collation;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::source::Source;
use pyql_dispatch::WriteExecutor;
use pyql_endpoint::RowStream;
use pyql_engine::source::message::{Landmark, Position, Scope};
use pyql_expression::context::{Calling, Context};
use pyql_expression::server;
use pyql_manager::{GroupHandle, GroupServices};
use pyql_parser::command::Isolation;
use pyql_plan::statement::SchemaCheck;
use pyql_plan::statement::{SchemaStatement, Statement};
use pyql_plpgsql::RoutineCache;
use pyql_replication::cluster::DataCluster;
use pyql_replication::transaction::{OpenTransaction, WaitLimits};
use pyql_source::import::{definition_context, plan, plan_definition};
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

use crate::failure::{Failure, Result};
use crate::invariants::{check_advance, check_transition};

const PROGRESS_TABLE: &str = "CREATE TABLE public.pyql_source_progress (id integer PRIMARY KEY, origin text, \
    position bigint, next_key bigint, has_followed boolean, unloaded text)";

/// Where transactions run.
#[derive(Clone)]
pub(crate) struct MoveContext {
    pub(crate) cluster: Arc<DataCluster>,
    pub(crate) group: Arc<GroupHandle>,
    /// The source that the steps concern; `None` for the first.
    pub(crate) database: Option<uuid::Uuid>,
    /// The last write before this term, which an earlier leader may have acknowledged.
    pub(crate) inherited: pyql_types::id::Index,
    system: Arc<Schema>,
}

impl MoveContext {
    pub(crate) fn of(services: &GroupServices) -> ErrorResult<MoveContext> {
        let cluster = services.manager()?.cluster.clone();
        Ok(MoveContext {
            inherited: cluster
                .definition()
                .map(|definition| definition.last_write)
                .unwrap_or_default(),
            cluster,
            group: services.group.clone(),
            database: None,
            system: services.system().schema().clone(),
        })
    }

    pub(crate) fn schema(&self) -> ErrorResult<Arc<Schema>> {
        Ok(self.cluster.definition()?.schema.clone())
    }

    /// The locale that CREATE DATABASE has asked for.
    pub(crate) fn declared_locale(&self) -> ErrorResult<Option<Arc<collation::Definition>>> {
        let id = self.cluster.definition()?.id;
        let catalog = self.cluster.log.node.catalog();
        Ok(catalog
            .clusters
            .get(&id)
            .and_then(|cluster| cluster.locale.clone()))
    }

    /// What to ask an agent for.
    pub(crate) fn scope(&self, chosen: &[String], known: Arc<Schema>) -> ErrorResult<Scope> {
        let definition = self.cluster.definition()?;
        let automatic = definition
            .schema
            .source
            .as_ref()
            .and_then(|source| source.automatic);
        Ok(Scope {
            chosen: chosen.to_vec(),
            known,
            skips_stream: automatic.is_some_and(|options| options.copies_nothing),
            takes_large_objects: true,
            lacks_embedded: definition.no_embedded
                || automatic.is_some_and(|options| options.copies_nothing),
            ..Scope::default()
        })
    }

    pub(crate) fn source(&self) -> Result<Arc<Source>> {
        self.source_of(&*self.schema()?)
    }

    fn source_of(&self, schema: &Schema) -> Result<Arc<Source>> {
        let found = schema
            .sources()
            .find(|source| self.database.is_none_or(|own| own == source.database));
        found
            .cloned()
            .ok_or_else(|| Failure::refused("the pyql database has no source"))
    }

    /// The part of the schema that the source has adopted.
    pub(crate) fn adopted(&self) -> Result<Arc<Schema>> {
        Ok(Arc::new(self.schema()?.adopted_by(self.source()?.database)))
    }

    /// Fails unless all objects come from the source. `step` names what needs that.
    pub(crate) async fn expect_whole(&self, step: &str) -> Result<()> {
        let mut statements = Statements::begin(self)?;
        let source = self.source()?;
        let schema = statements.schema.clone();
        if !schema.is_shared() {
            return Ok(());
        }
        // The other objects may have been dropped since.
        let change = schema.source_change(source.database, Some(&source));
        if matches!(&change, SchemaChange::Source(Some(source)) if source.share.is_whole()) {
            statements.change(vec![change]).await?;
            return statements.commit().await;
        }
        let other = schema
            .adoptable()
            .into_iter()
            .find(|object| schema.adopter(object.0) != Some(source.database));
        let cause = other.map_or("another source or import exists".to_owned(), |object| {
            format!("{} does not", object.1)
        });
        Err(Failure::refused(format!(
            "{step} is only possible while all objects come from one database, and {cause}. CALL pyql.remove(endpoint) gives a source back"
        )))
    }
}

/// An open transaction.
pub(crate) struct Statements {
    site: MoveContext,
    pub(crate) transaction: OpenTransaction,
    /// The schema with the transaction's changes.
    pub(crate) schema: Arc<Schema>,
    /// The roles that policies can name, under their names in the source.
    pub(crate) roles: Arc<Catalog>,
    /// Whether definitions are not checked against the rows, because only the source has those.
    pub(crate) skips_checks: bool,
    limits: Arc<Limits>,
    routines: Arc<RoutineCache>,
}

impl Statements {
    pub(crate) fn begin(site: &MoveContext) -> Result<Statements> {
        Statements::with(site, Isolation::ReadCommitted)
    }

    pub(crate) fn with(site: &MoveContext, isolation: Isolation) -> Result<Statements> {
        let stop = site.cluster.tasks.token().clone();
        Ok(Statements {
            transaction: OpenTransaction::new(site.cluster.clone(), isolation, false),
            schema: site.schema()?,
            limits: Arc::new(Limits::new(site.cluster.space.limits.clone(), move || {
                stop.is_cancelled()
            })),
            roles: Arc::default(),
            routines: Arc::default(),
            skips_checks: false,
            site: site.clone(),
        })
    }

    fn context(&self) -> Context {
        let now = self.site.cluster.runtime.unix_micros() + UNIX_EPOCH;
        let mut calling = Calling {
            routines: Some(self.routines.clone()),
            ..Calling::default()
        };
        pyql_dispatch::connect_servers(&mut calling, &self.site.cluster, &self.schema);
        Context {
            transaction_time: now,
            statement_time: now,
            system: self.site.system.clone(),
            limits: self.limits.clone(),
            calling,
            ..definition_context(&self.schema)
        }
    }

    fn wait_limits(&self) -> WaitLimits {
        WaitLimits {
            cancel: self.site.cluster.tasks.token().clone(),
            lock_timeout: None,
            session: self.transaction.owner(),
        }
    }

    pub(crate) fn executor(&mut self) -> WriteExecutor<'_> {
        let context = Arc::new(self.context());
        let wait_limits = self.wait_limits();
        WriteExecutor::new(
            &mut self.transaction,
            self.schema.clone(),
            context,
            wait_limits,
        )
    }

    /// Plans a statement of the source's definitions. Only a policy can name users, so that no
    /// definition gets the privileges of one.
    pub(crate) fn plan(&self, sql: &str) -> ErrorResult<SchemaStatement> {
        let roles = sql
            .starts_with("CREATE POLICY ")
            .then(|| self.roles.clone());
        self.plan_with(sql, roles.unwrap_or_default())
    }

    /// Plans a statement that can name the users of `roles`.
    pub(crate) fn plan_with(&self, sql: &str, roles: Arc<Catalog>) -> ErrorResult<SchemaStatement> {
        self.limits.run_on(sql.len(), || {
            let mut context = self.context();
            context.catalog = roles.clone();
            plan_definition(&context, sql, pyql_planner::plan)
        })
    }

    /// Runs a schema statement, which has no effect if it fails.
    pub(crate) async fn run(&mut self, statement: &SchemaStatement) -> Result<()> {
        let undo_point = self.transaction.undo_point();
        let mut executor = self.executor();
        let changed = Box::pin(executor.change_schema(statement)).await;
        let schema = executor.schema.clone();
        changed.inspect_err(|_| self.transaction.return_to(&undo_point))?;
        self.schema = schema;
        Ok(())
    }

    pub(crate) async fn define(&mut self, sql: &str) -> Result<()> {
        let mut statement = self.plan(sql)?;
        if self.skips_checks {
            statement.checks.clear();
            statement.later_checks.clear();
        }
        // Only the source could evaluate such a check, and has done so.
        statement.checks.retain(|check| {
            !matches!(check, SchemaCheck::Holds { condition, .. } if server::has_call(condition))
        });
        self.run(&statement).await
    }

    pub(crate) async fn change(&mut self, changes: Vec<SchemaChange>) -> Result<()> {
        self.run(&SchemaStatement {
            changes,
            ..SchemaStatement::default()
        })
        .await
    }

    /// Starts to read all rows of a table, with their hidden keys.
    pub(crate) async fn scan(&mut self, table: &Arc<Table>) -> Result<Scan> {
        Ok(Scan(self.executor().scan(table).await?.stream))
    }

    /// Starts to read all rows of a view.
    pub(crate) async fn scan_view(&mut self, heading: &Table) -> Result<Scan> {
        let sql = format!("SELECT * FROM {}", heading.qualified());
        let plan = self.limits.run_on(sql.len(), || {
            plan(&self.context(), &sql, pyql_planner::plan)
        })?;
        // No user's privileges apply here, and the owner gets to see the rows.
        let (Statement::Query(query), false) = (plan.statement, plan.system) else {
            return Err(Failure::refused("it reads system relations"));
        };
        Ok(Scan(
            self.executor()
                .start_query(query.into(), plan.tables)
                .await?
                .stream,
        ))
    }

    pub(crate) async fn commit(self) -> Result<()> {
        let context = Arc::new(self.context());
        let wait_limits = self.wait_limits();
        pyql_dispatch::commit(self.transaction, &context, &self.schema, &wait_limits).await?;
        Ok(())
    }
}

pub(crate) struct Scan(pub(crate) RowStream);

impl Scan {
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Row>>> {
        Ok(match &mut self.0 {
            RowStream::Ready(rows) => (!rows.is_empty()).then(|| std::mem::take(rows)),
            RowStream::Flowing(batches) => batches.recv().await.transpose()?,
        })
    }
}

/// The row of the progress table. Its change names the hash of the old row, like that of any row, so
/// the log refuses an entry that does not continue where the last one has ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Progress {
    /// The position whose rows the loaded tables have; `None` if no table's rows can be trusted.
    pub(crate) position: Option<Position>,
    /// The last transaction before the position. It is stored as a word among the unloaded tables.
    pub(crate) landmark: Option<Landmark>,
    /// The last hidden key that a row of any table has got.
    pub(crate) last_key: i64,
    /// Whether the stream has brought any change.
    pub(crate) has_followed: bool,
    /// The tables whose rows are not complete.
    pub(crate) unloaded: BTreeSet<TableId>,
}

impl Progress {
    fn row(&self) -> Row {
        let position = self.position.as_ref();
        let unloaded = self.unloaded.iter().map(|id| id.0.to_string());
        let landmark = self.landmark.map(|landmark| {
            format!(
                "{}/{}/{}",
                landmark.offset, landmark.stamp, landmark.heartbeat
            )
        });
        vec![
            Value::Int(0),
            position.map_or(Value::Null, |position| Value::text(&*position.origin)),
            Value::Int(position.map_or(0, |position| position.offset.cast_signed())),
            Value::Int(self.last_key),
            Value::Bool(self.has_followed),
            Value::text(unloaded.chain(landmark).collect::<Vec<_>>().join(" ")),
        ]
    }

    fn of(row: &Row) -> ErrorResult<Progress> {
        let [
            _,
            origin,
            Value::Int(offset),
            Value::Int(last_key),
            Value::Bool(has_followed),
            Value::Text(unloaded),
        ] = &row[..]
        else {
            return Err(Error::internal("the progress of the source is damaged"));
        };
        Ok(Progress {
            position: match origin {
                Value::Text(origin) => Some(Position {
                    origin: origin.to_string(),
                    offset: offset.cast_unsigned(),
                }),
                _ => None,
            },
            landmark: unloaded.split(' ').find_map(parse_landmark),
            last_key: *last_key,
            has_followed: *has_followed,
            unloaded: unloaded
                .split(' ')
                .filter_map(|word| word.parse().ok().map(TableId))
                .collect(),
        })
    }
}

fn parse_landmark(word: &str) -> Option<Landmark> {
    let mut numbers = word
        .split('/')
        .map_while(|digits| digits.parse::<u64>().ok());
    Some(Landmark {
        offset: numbers.next()?,
        stamp: numbers.next()?,
        heartbeat: numbers.next()?,
    })
}

/// A transaction with the state of the source, whose changes it stores when it commits.
pub(crate) struct ImportTransaction {
    pub(crate) statements: Statements,
    logged: Arc<Source>,
    pub(crate) source: Arc<Source>,
    /// The row of the progress table in the log.
    stored: Option<Row>,
    pub(crate) progress: Progress,
    /// Whether a [checkpoint](ImportTransaction::checkpoint) must not commit.
    pub(crate) is_indivisible: bool,
}

impl ImportTransaction {
    /// Waits for an earlier one whose commit is still under way.
    pub(crate) async fn begin(site: &MoveContext) -> Result<ImportTransaction> {
        let mut statements = Statements::begin(site)?;
        let logged = site.source_of(&statements.schema)?;
        let mut stored = None;
        if let Some(table) = progress_table(&statements.schema, &logged) {
            let mut executor = statements.executor();
            let rules = executor.take_table(&table).await?;
            stored = executor
                .rows_with_keys(&rules, vec![vec![Value::Int(0)]])
                .await?
                .pop();
        }
        let progress = stored
            .as_ref()
            .map(Progress::of)
            .transpose()?
            .unwrap_or_default();
        Ok(ImportTransaction {
            statements,
            source: logged.clone(),
            logged,
            stored,
            progress,
            is_indivisible: false,
        })
    }

    pub(crate) fn schema(&self) -> Arc<Schema> {
        self.statements.schema.clone()
    }

    pub(crate) fn source_mut(&mut self) -> &mut Source {
        Arc::make_mut(&mut self.source)
    }

    /// Moves the position forward along the change stream. Only a snapshot or a cutback sets it freely.
    pub(crate) fn advance_to(
        &mut self,
        position: &Position,
        landmark: Option<Landmark>,
    ) -> Result<()> {
        if let Some(current) = &self.progress.position {
            check_advance(current, position)?;
        }
        self.progress.position = Some(position.clone());
        self.progress.landmark = landmark;
        Ok(())
    }

    /// The offset from which a stream would read, by the progress that the log has.
    pub(crate) fn logged_offset(&self) -> u64 {
        let logged = self.stored.as_ref().and_then(|row| Progress::of(row).ok());
        let Progress {
            position, landmark, ..
        } = logged.unwrap_or_default();
        position.map_or(0, |position| {
            landmark.map_or(position.offset, |landmark| landmark.offset)
        })
    }

    pub(crate) async fn create_progress_table(&mut self) -> Result<()> {
        if self.source.progress_table.is_none() {
            let statement = self.statements.plan(PROGRESS_TABLE)?;
            self.statements.run(&statement).await?;
            self.source_mut().progress_table =
                statement.changes.iter().find_map(SchemaChange::table);
            // The agent must know that the table is not one of the source's.
            self.store_source().await?;
        }
        Ok(())
    }

    pub(crate) async fn drop_progress_table(&mut self) -> Result<()> {
        if let Some(table) = self.source_mut().progress_table.take() {
            self.statements
                .change(vec![SchemaChange::DropTable(table)])
                .await?;
        }
        Ok(())
    }

    pub(crate) async fn store_source(&mut self) -> Result<()> {
        if !Arc::ptr_eq(&self.source, &self.logged) && self.source != self.logged {
            let [from, to] =
                [&self.logged, &self.source].map(|source| (source.phase, source.number));
            check_transition(from, to)?;
            let change = self
                .schema()
                .source_change(self.source.database, Some(&self.source));
            self.statements.change(vec![change]).await?;
            self.logged = self.source.clone();
        }
        Ok(())
    }

    pub(crate) async fn commit(mut self) -> Result<()> {
        self.store_source().await?;
        let row = self.progress.row();
        if let Some(table) = progress_table(&self.statements.schema, &self.source)
            && self.stored.as_ref() != Some(&row)
        {
            let mut executor = self.statements.executor();
            let rules = executor.take_table(&table).await?;
            executor
                .write_unchecked(&rules, self.stored.as_ref(), Some(row))
                .await?;
        }
        self.statements.commit().await
    }

    /// Whether clients see none of its tables, so that it may commit in parts.
    pub(crate) fn is_hidden(&self) -> bool {
        let share = &self.logged.share;
        self.logged.hides_all() || share.arrival.is_some() && !share.is_defining
    }

    /// Commits and begins anew if clients see no tables. Otherwise they must see all of it at once.
    pub(crate) async fn checkpoint(self) -> Result<ImportTransaction> {
        if !self.is_hidden() || self.is_indivisible || self.statements.skips_checks {
            return Ok(self);
        }
        let site = self.statements.site.clone();
        let roles = self.statements.roles.clone();
        let progress = self.progress.clone();
        self.commit().await?;
        let mut work = ImportTransaction::begin(&site).await?;
        if work.source.progress_table.is_none() {
            work.progress = progress;
        }
        work.statements.roles = roles;
        Ok(work)
    }
}

fn progress_table(schema: &Schema, source: &Source) -> Option<Arc<Table>> {
    schema.table(source.progress_table?).cloned()
}

impl MoveContext {
    /// The progress that the log has.
    pub(crate) async fn progress(&self) -> Result<Progress> {
        Ok(ImportTransaction::begin(self).await?.progress)
    }

    /// Logs a change of the source's state.
    pub(crate) async fn update(&self, change: impl FnOnce(&mut Source)) -> Result<()> {
        let mut work = ImportTransaction::begin(self).await?;
        change(work.source_mut());
        work.commit().await
    }
}
