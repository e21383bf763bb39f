//! Lets a PostgreSQL replica sort the texts that a node compares in native mode; see
//! [`pyql_expression::text_order`].

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_base::runtime::{Scaled, offload};
use pyql_catalog::EngineKind;
use pyql_catalog::collation::Collation;
use pyql_catalog::schema::Schema;
use pyql_endpoint::{QueryMode, ReadError, ReadLevel, RowStream};
use pyql_expression::collated::server_key;
use pyql_expression::context::{Context, FOLDING_UNITS};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query::{From, Query, RelationId, SortBy, SortKey};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::text_order::{TextOrder, TextSorter, cannot_order};
use pyql_replication::cluster::DataCluster;
use pyql_types::{Array, Type, Value};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::read::ClusterReadRequest;
use crate::route::Attempt;

/// The time for which replicas that are busy or absent are asked again.
const RETRY_MAX: Scaled = Scaled::from_secs(10);

/// The pause between two rounds over the replicas.
const ROUND_WAIT: Duration = Duration::from_millis(5);

/// The timeout for one replica.
const ANSWER_MAX: Scaled = Scaled::from_secs(5);

struct ReplicaSorter {
    cluster: Arc<DataCluster>,
    /// Expressions are also evaluated on threads outside the runtime.
    runtime: Handle,
}

/// The order of text for one statement that runs with this schema.
pub fn text_order(cluster: &Arc<DataCluster>, schema: &Schema) -> TextOrder {
    match schema.native.is_on().then(Handle::try_current) {
        Some(Ok(runtime)) => {
            let cluster = cluster.clone();
            TextOrder::of(Box::new(ReplicaSorter { cluster, runtime }))
        }
        _ => TextOrder::Unavailable,
    }
}

impl TextSorter for ReplicaSorter {
    fn sort(
        &self,
        collation: Collation,
        texts: &[Arc<str>],
        context: &Context,
    ) -> Result<Vec<usize>> {
        let values = texts.iter().cloned().map(Value::Text).collect();
        let array = Value::Array(Arc::new(Array::one_dimensional(Type::Text, values)));
        let mut request = ClusterReadRequest {
            query: Arc::new(sorting(collation)?),
            parameters: Arc::from([array]),
            context: Arc::new(context.over(&context.schema)),
            schema: context.schema.version,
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
        let deadline = self.cluster.runtime.now() + RETRY_MAX.get();
        while self.cluster.runtime.now() < deadline {
            // This fails if the statement was cancelled.
            spend(FOLDING_UNITS)?;
            request.schema = self.cluster.definition()?.schema.version;
            let round = || self.runtime.block_on(self.ask_in_turn(&request));
            let answer = offload(context.limits.user_key(), round)
                .map_err(|error| Error::new(SqlState::INSUFFICIENT_RESOURCES, error.to_string()))?;
            if let Some(order) = answer? {
                return Ok(order);
            }
        }
        Err(Error::unavailable("no replica can compare text now"))
    }
}

impl ReplicaSorter {
    /// Returns `None` if a replica may answer later.
    async fn ask_in_turn(&self, request: &ClusterReadRequest) -> Result<Option<Vec<usize>>> {
        let runtime = &self.cluster.runtime;
        let definition = self.cluster.definition()?;
        let mut attempts = request
            .routing(&self.cluster)
            .in_sync(&definition, QueryMode::FetchRows);
        attempts.sort_by_key(|attempt| attempt.weight == 0);
        attempts.retain(|attempt| attempt.handle.endpoint.engine() == EngineKind::Postgres);
        let mut refusals = Vec::new();
        for attempt in &attempts {
            let asked = runtime.timeout(ANSWER_MAX.get(), self.ask(attempt, request));
            match asked.await {
                Ok(Ok(order)) => return Ok(Some(order)),
                Ok(Err(ReadError::Statement(error))) => return Err(error),
                Ok(Err(ReadError::NotSent(reason))) => refusals.push(reason),
                _ => {}
            }
        }
        if let Some(reason) = refusals.first()
            && refusals.len() == attempts.len()
        {
            return Err(cannot_order(reason));
        }
        runtime.sleep(ROUND_WAIT).await;
        Ok(None)
    }

    async fn ask(
        &self,
        attempt: &Attempt,
        request: &ClusterReadRequest,
    ) -> Result<Vec<usize>, ReadError> {
        let incarnation = attempt.incarnation.ok_or(crate::read::UNKNOWN)?;
        let read = request.for_replica(&self.cluster, incarnation, true)?;
        // The positions of the texts in one request fit into one part of a result.
        let RowStream::Ready(rows) = attempt.handle.endpoint.read(read).await?.stream else {
            return Err(ReadError::CannotServe("it has returned too many rows"));
        };
        let positions = rows.iter().filter_map(|row| match row.first()? {
            Value::Int(number) => usize::try_from(*number).ok()?.checked_sub(1),
            _ => None,
        });
        Ok(positions.collect())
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
