//! Lets a PostgreSQL replica do what a node cannot: sort texts [in native
//! mode](pyql_expression::text_order), and evaluate [its own functions](pyql_expression::server).

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_base::runtime::{Scaled, offload};
use pyql_catalog::collation::Collation;
use pyql_catalog::schema::Schema;
use pyql_catalog::server_objects::{DescribedExtension, ExtensionTrial};
use pyql_catalog::{EngineKind, ReplicaState};
use pyql_endpoint::{QueryMode, ReadError, ReadLevel, RowStream};
use pyql_engine::source::message::{SourceAnswer, SourceError, SourceRequest};
use pyql_expression::collated::server_key;
use pyql_expression::context::{Calling, Context, FOLDING_UNITS};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query::{From, Query, RelationId, SortBy, SortKey};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::server::{Server, ServerCalls};
use pyql_expression::text_order::{TextOrder, TextSorter, cannot_order};
use pyql_replication::cluster::DataCluster;
use pyql_types::{Array, Row, Type, Value};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::read::{ClusterReadRequest, RowCollector};
use crate::route::Attempt;

/// The time for which replicas that are busy or absent are asked again.
const RETRY_MAX: Scaled = Scaled::from_secs(10);

/// The pause between two rounds over the replicas.
const ROUND_WAIT: Duration = Duration::from_millis(5);

/// The timeout for one replica that sorts texts. A call may take as long as its statement.
const SORT_MAX: Scaled = Scaled::from_secs(5);

/// The interval at which a waiting thread checks whether its statement was cancelled.
const CANCEL_CHECK_EVERY: Duration = Duration::from_millis(50);

#[derive(Clone)]
struct Servers {
    cluster: Arc<DataCluster>,
    /// Expressions are also evaluated on threads outside the runtime.
    runtime: Handle,
}

/// The rows of a query, or the reason why no replica can run it.
type Answer = std::result::Result<Vec<Row>, String>;

/// Lets one statement, which runs with this schema, reach the PostgreSQL replicas.
pub fn connect_servers(calling: &mut Calling, cluster: &Arc<DataCluster>, schema: &Schema) {
    let may_call = schema.source.is_some() || schema.providers().next().is_some();
    if (may_call || schema.native.is_on())
        && let Some(runtime) = cluster.threads.clone()
    {
        let cluster = cluster.clone();
        let servers = Servers { cluster, runtime };
        if schema.native.is_on() {
            calling.text_order = TextOrder::of(Box::new(servers.clone()));
        }
        calling.server = ServerCalls::of(Box::new(servers));
    }
}

impl TextSorter for Servers {
    fn sort(
        &self,
        collation: Collation,
        texts: &[Arc<str>],
        context: &Context,
    ) -> Result<Vec<usize>> {
        let values = texts.iter().cloned().map(Value::Text).collect();
        let array = Value::Array(Arc::new(Array::one_dimensional(Type::Text, values)));
        let context = context.over(&context.schema);
        let answer = self.ask(sorting(collation)?, vec![array], context, Some(SORT_MAX))?;
        let rows = answer.map_err(|reason| cannot_order(&reason))?;
        let positions = rows.iter().filter_map(|row| match row.first()? {
            Value::Int(number) => usize::try_from(*number).ok()?.checked_sub(1),
            _ => None,
        });
        Ok(positions.collect())
    }
}

impl Server for Servers {
    fn query(&self, query: Query, parameters: Vec<Value>, context: Context) -> Result<Vec<Row>> {
        let committed = self.cluster.definition()?.schema.clone();
        let schema = context.schema.clone();
        let mut own = schema.providers().filter_map(|own| own.extension);
        let created = own.find(|name| committed.provider(Some(name)).is_none());
        let hint = created.map(|name| format!("Commit the creation of extension {name} first."));
        self.ask(query, parameters, context, None)?
            .map_err(|reason| {
                let message = format!(
                    "cannot evaluate a function or a type of PostgreSQL because of {reason}"
                );
                let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
                hint.into_iter().fold(error, Error::hint)
            })
    }

    fn describe(
        &self,
        trial: &ExtensionTrial,
        context: &Context,
    ) -> Result<Option<Vec<DescribedExtension>>> {
        let replicas = &self.cluster.replicas;
        let Some(source) = replicas.source() else {
            return Ok(None);
        };
        let request = SourceRequest::TryExtension(trial.clone());
        let (state, message) = match self.wait(context, source.endpoint.ask_source(request))? {
            Ok(SourceAnswer::Extensions(Ok(all))) => return Ok(Some(all)),
            // These would tell the client that its own connection is lost.
            Ok(SourceAnswer::Extensions(Err(failure)))
                if failure.state.starts_with(b"08") || failure.state.starts_with(b"57P") =>
            {
                (SqlState::SYSTEM_ERROR, failure.message)
            }
            Ok(SourceAnswer::Extensions(Err(failure))) => (failure.sql_state(), failure.message),
            Ok(_) => return Ok(None),
            Err(SourceError::Busy(reason)) => (SqlState::LOCK_NOT_AVAILABLE, reason),
            Err(other) => {
                let reason = other.reason();
                (
                    SqlState::SYSTEM_ERROR,
                    format!("the source cannot describe the extension: {reason}"),
                )
            }
        };
        Err(Error::new(state, message.replace('\0', " ")))
    }
}

impl Servers {
    /// Runs a query without tables on any PostgreSQL replica that is in sync.
    fn ask(
        &self,
        query: Query,
        parameters: Vec<Value>,
        context: Context,
        timeout: Option<Scaled>,
    ) -> Result<Answer> {
        let mut request = ClusterReadRequest {
            query: Arc::new(query),
            parameters: parameters.into(),
            schema: context.schema.version,
            context: Arc::new(context),
            level: ReadLevel::Any,
            replica: None,
            overlay: None,
            snapshot: None,
            is_guarded: false,
            may_leave: true,
            holds_locks: false,
            cancel: CancellationToken::new(),
            lock_timeout: None,
        };
        let _cancelling = request.cancel.clone().drop_guard();
        let deadline = self.cluster.runtime.now() + RETRY_MAX.get();
        while self.cluster.runtime.now() < deadline {
            // This fails if the statement was cancelled.
            spend(FOLDING_UNITS)?;
            request.schema = self.cluster.definition()?.schema.version;
            let round = self.ask_in_turn(&request, timeout);
            if let Some(answer) = self.wait(&request.context, round)?? {
                return Ok(answer);
            }
        }
        Err(Error::unavailable(
            "the statement needs a PostgreSQL replica, and none answers now",
        ))
    }

    /// Blocks the thread until a future is done, or the statement is cancelled or has timed out.
    fn wait<T: Send>(&self, context: &Context, work: impl Future<Output = T> + Send) -> Result<T> {
        let mut work = Box::pin(work);
        let ended = loop {
            let timer = &self.cluster.runtime;
            let slice = async { timer.timeout(CANCEL_CHECK_EVERY, &mut work).await };
            match offload(context.limits.user_key(), || self.runtime.block_on(slice)) {
                Ok(Ok(done)) => break Ok(done),
                Ok(Err(_)) => {}
                Err(error) => {
                    break Err(Error::new(
                        SqlState::INSUFFICIENT_RESOURCES,
                        error.to_string(),
                    ));
                }
            }
            // Only this thread's scope knows that its query was abandoned.
            if let Err(error) = context
                .limits
                .check_interrupts()
                .and_then(|()| spend(FOLDING_UNITS))
            {
                break Err(error);
            }
        };
        // Dropping a request may start a task that ends it in the server.
        let _runtime = self.runtime.enter();
        drop(work);
        ended
    }

    /// Returns `None` if a replica may answer later.
    async fn ask_in_turn(
        &self,
        request: &ClusterReadRequest,
        timeout: Option<Scaled>,
    ) -> Result<Option<Answer>> {
        let runtime = &self.cluster.runtime;
        let definition = self.cluster.definition()?;
        let all = definition.replicas.values();
        let all: Vec<_> = all
            .filter(|own| own.engine == EngineKind::Postgres)
            .collect();
        if all.iter().all(|own| own.state == ReplicaState::Followed) {
            let reason = if all.is_empty() {
                "a database without a PostgreSQL replica"
            } else {
                "a source that is only followed until the cutover"
            };
            return Ok(Some(Err(reason.to_owned())));
        }
        let routing = request.routing(&self.cluster);
        let mut attempts = routing.in_sync(&definition, QueryMode::FetchRows);
        attempts.retain(|attempt| attempt.handle.endpoint.engine() == EngineKind::Postgres);
        attempts.sort_by_key(|attempt| (attempt.weight == 0, attempt.handle.distance.transit()));
        let mut refusals = Vec::new();
        for attempt in &attempts {
            let asked = self.rows_of(attempt, request);
            let answer = match timeout {
                Some(timeout) => runtime.timeout(timeout.get(), asked).await.ok(),
                None => tokio::select! {
                    biased;
                    answer = asked => Some(answer),
                    () = self.cluster.replicas.readers().out_of_sync(&attempt.handle) => None,
                },
            };
            match answer {
                Some(Ok(rows)) => return Ok(Some(Ok(rows))),
                // The operator of another replica may have approved the call.
                Some(Err(ReadError::Statement(error)))
                    if error.state() == SqlState::INSUFFICIENT_PRIVILEGE =>
                {
                    refusals.insert(0, Err(error));
                }
                Some(Err(ReadError::Statement(error))) => return Err(error),
                Some(Err(ReadError::NotSent(reason))) => refusals.push(Ok(Some(Err(reason)))),
                _ => {}
            }
        }
        if !refusals.is_empty() && refusals.len() == attempts.len() {
            return refusals.swap_remove(0);
        }
        runtime.sleep(ROUND_WAIT).await;
        Ok(None)
    }

    async fn rows_of(
        &self,
        attempt: &Attempt,
        request: &ClusterReadRequest,
    ) -> Result<Vec<Row>, ReadError> {
        let incarnation = attempt.incarnation.ok_or(crate::read::UNKNOWN)?;
        let mut read = request.for_replica(&self.cluster, incarnation, true)?;
        read.delegation.unless_busy = false;
        let mut batches = match attempt.handle.endpoint.read(read).await?.stream {
            RowStream::Ready(rows) => return Ok(rows),
            RowStream::Flowing(batches) => batches,
        };
        let mut collected = RowCollector::new(request);
        while let Some(batch) = batches.recv().await {
            collected.add(batch?)?;
        }
        Ok(collected.rows)
    }
}

/// `SELECT number FROM unnest($1) WITH ORDINALITY AS texts (text, number) ORDER BY text`.
fn sorting(collation: Collation) -> Result<Query> {
    let relation = RelationId(0);
    let text = Expression::column(relation, 0, Type::Text);
    let number = Expression::column(relation, 1, Type::Int8);
    let array = Expression {
        kind: ExpressionKind::Parameter(0),
        ty: Type::Array(Box::new(Type::Text)),
    };
    let kind = ExpressionKind::Call {
        function: resolve::function("unnest", std::slice::from_ref(&array.ty))?.function,
        arguments: vec![array],
    };
    let from = From::Function {
        relation,
        call: Expression {
            kind,
            ty: Type::Text,
        },
        more: Vec::new(),
        alias: "texts".to_owned(),
        columns: of_select(plain(vec![text.clone(), number.clone()], Vec::new(), None)).columns,
        ordinality: true,
        lateral: false,
    };
    let mut query = of_select(plain(vec![number], vec![from], None));
    query.order_by.push(SortKey {
        by: SortBy::Expression(server_key(text, "und", collation)),
        descending: false,
        nulls_first: false,
    });
    Ok(query)
}
