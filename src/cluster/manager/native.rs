//! Ends [native mode](pyql_catalog::native) before a data cluster gets another kind of replica.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Collation;
use pyql_catalog::native::ServerProfile;
use pyql_catalog::schema::Schema;
use pyql_catalog::{ClusterState, EngineKind};
use pyql_endpoint::message::DatabaseDescription;

use super::cluster::ClusterManager;
use super::source::Order;

impl ClusterManager {
    /// Ends native mode if a joining database does not qualify for it. Returns notices. Fails with
    /// 55000 if the order of text would change without the owner's consent.
    pub async fn prepare_mode_for(
        &self,
        found: &DatabaseDescription,
        consents: bool,
    ) -> Result<Vec<String>> {
        let schema = self.cluster.definition()?.schema.clone();
        match schema
            .native
            .profile()
            .and_then(|profile| mismatch(found, profile))
        {
            Some(reason) => {
                let cause = format!("a database that has {reason}");
                self.leave_native_mode(&schema, &cause, consents).await
            }
            None => Ok(Vec::new()),
        }
    }

    /// Sets whether nodes keep replicas, which ends native mode. Fails with 55000 if the order of
    /// text would change.
    pub async fn set_embedded(&self, cluster: &ClusterState, embedded: bool) -> Result<()> {
        if embedded {
            self.leave_native_mode(&cluster.schema, "an embedded replica", false)
                .await?;
        }
        self.joins.set_embedded(cluster, embedded).await
    }

    async fn leave_native_mode(
        &self,
        schema: &Schema,
        cause: &str,
        consents: bool,
    ) -> Result<Vec<String>> {
        let Some(profile) = schema.native.profile() else {
            return Ok(Vec::new());
        };
        if !consents && (!profile.orders_by_bytes() || has_named_collations(schema)) {
            let message = format!(
                "{cause} would end native mode and change the order of text: use {profile}, \
                 or consent with CALL pyql.set_native_mode(false)"
            );
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        self.source.order(Order::SetNativeMode(false)).await
    }
}

/// What keeps a database from answering like a server with this profile. It completes the words
/// "the database has".
pub fn mismatch(found: &DatabaseDescription, expected: &ServerProfile) -> Option<String> {
    match (&found.profile, found.engine) {
        (Some(profile), EngineKind::Postgres) => profile.difference(expected),
        (None, EngineKind::Postgres) => Some("a server whose settings are unknown".to_owned()),
        (_, engine) => Some(format!("the engine {}", engine.name())),
    }
}

fn has_named_collations(schema: &Schema) -> bool {
    let mut columns = schema.tables.values().flat_map(|table| &table.columns);
    columns.any(|column| matches!(column.collation, Some(Collation::Other(_))))
}
