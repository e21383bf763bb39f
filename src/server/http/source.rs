//! The routes that show a data cluster's source, and take the steps of a move. `pyql move` calls them.

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::{get, post};
use pyql_catalog::consent::Consent;
use pyql_catalog::source::VerifiedTable;
use pyql_manager::source::{Order, ReleaseOptions};
use serde::Deserialize;
use serde_json::json;

use super::Http;
use super::body::Body;
use super::error::{Failure, ok};
use super::join::changed_cluster;
use super::request::{NamedCluster, RestCaller, ServedCluster};

/// A step, with the members of its request.
#[derive(Deserialize)]
#[serde(tag = "step", rename_all = "snake_case", deny_unknown_fields)]
enum Step {
    Verify {},
    CatchUp {},
    Cutover {
        #[serde(default, rename = "set_aside")]
        _set_aside: NeverSet,
        #[serde(default)]
        accept: Vec<String>,
    },
    Cutback {
        #[serde(default)]
        discard: bool,
    },
    Reimport {
        #[serde(default)]
        tables: Vec<String>,
    },
    Repair {},
    Remove {},
    Reopen {},
    HandOver {
        endpoint: uuid::Uuid,
        #[serde(default, rename = "set_aside")]
        _set_aside: NeverSet,
        #[serde(default)]
        accept: Vec<String>,
    },
    Release {
        #[serde(default)]
        dry_run: bool,
        #[serde(default)]
        force: bool,
        #[serde(default, rename = "set_aside")]
        _set_aside: NeverSet,
        #[serde(default)]
        accept: Vec<String>,
        #[serde(default)]
        drop_database: bool,
    },
}

/// The member `set_aside`, which the commands of 0.6.0 send with each step. It must be false.
#[derive(Default, Deserialize)]
#[serde(try_from = "bool")]
struct NeverSet;

impl TryFrom<bool> for NeverSet {
    type Error = &'static str;

    fn try_from(is_set: bool) -> Result<NeverSet, &'static str> {
        if is_set {
            return Err("set_aside no longer exists: list the names of the findings in accept");
        }
        Ok(NeverSet)
    }
}

pub(super) fn routes() -> Router {
    Router::new()
        .route("/cluster/{cluster}/source", get(show))
        .route("/cluster/{cluster}/source/step", post(take_step))
}

fn data_cluster(http: &Http, caller: &RestCaller, name: &str) -> Result<ServedCluster, Failure> {
    match changed_cluster(http, caller, name)? {
        NamedCluster::Data(cluster) => Ok(cluster),
        _ => Err(Failure::unauthorized()),
    }
}

async fn show(
    http: Http,
    caller: RestCaller,
    Path(name): Path<String>,
) -> Result<Response, Failure> {
    let cluster = data_cluster(&http, &caller, &name)?;
    let manager = http.manager()?;
    // The differences name the keys of rows, which an admin without access must not see.
    let sees_rows = cluster.entry.admits(caller.user.id);
    let table = |table: &VerifiedTable| {
        json!({
            "table": table.name,
            "is_equal": table.is_equal(),
            "source_rows": table.in_source.rows,
            "cluster_rows": table.in_cluster.rows,
            "checksum": format!("{:032x}", table.in_source.hash),
            "differences": if sees_rows { &table.differences[..] } else { &[] },
        })
    };
    let verified = cluster
        .state
        .schema
        .sources()
        .filter_map(|source| source.verification.as_ref());
    let joined = manager.replicas().into_iter().filter(|replica| {
        cluster
            .state
            .replicas
            .values()
            .any(|own| own.endpoint == replica.endpoint && own.location.is_remote())
    });
    let joined = joined.map(|replica| {
        let error = replica.source.as_ref().and_then(|source| source.error.as_ref());
        json!({"id": replica.id, "endpoint": replica.endpoint, "error": error, "engine": replica.engine, "address": replica.address, "state": replica.state, "reason": replica.reason, "is_source": replica.source.is_some()})
    });
    Ok(ok(&json!({
        "source": manager.source_view(),
        "is_shared": cluster.state.schema.is_shared(),
        "databases": joined.into_iter().collect::<Vec<_>>(),
        "verification": verified.flat_map(|verification| &verification.tables).map(table).collect::<Vec<_>>(),
    })))
}

async fn take_step(
    http: Http,
    caller: RestCaller,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, Failure> {
    data_cluster(&http, &caller, &name)?;
    let step = body.parse()?;
    let order = match step {
        Step::Verify {} => Order::Verify,
        Step::CatchUp {} => Order::CatchUp,
        Step::Cutover { accept, .. } => Order::Cutover(Consent::new(accept)),
        Step::Cutback { discard } => Order::Cutback { discards: discard },
        Step::Reimport { tables } => Order::Reimport(tables),
        Step::Repair {} => Order::Repair,
        Step::Remove {} => Order::Detach(None),
        Step::Reopen {} => Order::Reopen,
        Step::HandOver {
            endpoint, accept, ..
        } => Order::Release {
            database: endpoint,
            consent: Consent::new(accept),
        },
        Step::Release {
            dry_run,
            force,
            accept,
            drop_database,
            ..
        } => Order::ReleaseAll(ReleaseOptions {
            is_dry_run: dry_run,
            force,
            consent: Consent::new(accept),
            drops_database: drop_database,
        }),
    };
    // A release may drop the data cluster, and must still be answered.
    let replicas = http.manager()?.cluster.replicas.clone();
    let _serving = matches!(order, Order::ReleaseAll(_)).then(|| replicas.hold());
    let _lead = http.services.group.pin_leadership();
    let notes = http.manager()?.source.order(order).await;
    Ok(ok(
        &json!({"notes": notes.map_err(|error| Failure::request(&error))?}),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_aside_is_refused_unless_it_is_false() {
        let hand_over = json!({"step": "hand_over", "endpoint": uuid::Uuid::nil()});
        for mut step in [
            json!({"step": "cutover"}),
            json!({"step": "release"}),
            hand_over,
        ] {
            step["set_aside"] = json!(false);
            assert!(Step::deserialize(&step).is_ok(), "{step}");
            step["set_aside"] = json!(true);
            let refusal = Step::deserialize(&step).err().unwrap().to_string();
            assert!(refusal.contains("in accept"), "{refusal}");
        }
    }
}
