//! Begins and ends [native mode](pyql_catalog::native).

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::named::ObjectChange;
use pyql_catalog::native::{NativeMode, ServerProfile};
use pyql_catalog::schema::Schema;
use pyql_catalog::{ClusterState, EngineKind};
use pyql_expression::collated::check_unique_index;
use pyql_manager::native::mismatch;

use crate::failure::{Failure, Result};
use crate::migration::Migration;
use crate::work::Statements;

impl Migration {
    /// Carries out `pyql.set_native_mode`. Returns notices.
    pub(crate) async fn set_native_mode(&self, is_on: bool) -> Result<Vec<String>> {
        let mut statements = Statements::begin(&self.site)?;
        let (mode, notice) = if is_on {
            let profile = self.qualify(&statements.schema).await?;
            let notice = format!("native mode is on: {profile} sorts text");
            (NativeMode::On(profile), notice)
        } else {
            let notice = "native mode is off: pyql's collator sorts text";
            (NativeMode::Off, notice.to_owned())
        };
        statements.change(change_to(mode)).await?;
        statements.commit().await?;
        Ok(vec![notice])
    }

    /// Begins native mode if the replicas qualify and the owner has not ended it. Ends it if a
    /// recovery has added an embedded replica.
    pub(crate) async fn adjust_native_mode(&self, statements: &mut Statements) -> Result<()> {
        let schema = statements.schema.clone();
        let cluster = &self.site.cluster;
        let has_only_postgres = has_only_postgres(&*cluster.definition()?);
        let mode = match schema.native {
            NativeMode::On(_) if !has_only_postgres => NativeMode::Undecided,
            NativeMode::Undecided if has_only_postgres => match self.qualify(&schema).await {
                Ok(profile) => NativeMode::On(profile),
                Err(failure) => {
                    tracing::debug!(reason = failure.reason(), "native mode stays off");
                    return Ok(());
                }
            },
            _ => return Ok(()),
        };
        tracing::info!(
            database = cluster.log.database(),
            is_on = mode.is_on(),
            "native mode changes"
        );
        statements.change(change_to(mode)).await
    }

    /// Returns the profile that all replicas share, or why there can be no native mode.
    async fn qualify(&self, schema: &Schema) -> Result<Arc<ServerProfile>> {
        let refused = |why: &str| Failure::refused(format!("native mode is not possible: {why}"));
        let definition = self.site.cluster.definition()?;
        if !has_only_postgres(&definition) {
            return Err(refused(
                "all replicas must be PostgreSQL databases. Remove the others, and CALL pyql.set_embedded(false)",
            ));
        }
        let mut shared: Option<ServerProfile> = None;
        for replica in definition.replicas.values() {
            let agent = self
                .manager
                .joins
                .connect_to_replica(&definition, replica.endpoint)?;
            let found = agent.describe().await;
            let found =
                found.map_err(|error| refused(&format!("replica {}: {error}", replica.id)))?;
            let expected = shared.get_or_insert_with(|| found.profile.clone().unwrap_or_default());
            if let Some(reason) = mismatch(&found, expected) {
                return Err(refused(&format!("replica {} has {reason}", replica.id)));
            }
        }
        let profile = Arc::new(shared.ok_or_else(|| refused("there is no replica"))?);
        let has_language = schema
            .locale
            .as_ref()
            .is_some_and(|locale| locale.collator.is_some());
        if has_language == profile.orders_by_bytes() {
            return Err(refused(&format!(
                "the database does not have the locale of its replicas, {profile}"
            )));
        }
        let native = Arc::new(Schema {
            native: NativeMode::On(profile.clone()),
            ..schema.clone()
        });
        for table in native.tables.values() {
            for index in &table.indexes {
                check_unique_index(index, table, &native, &pyql_binder::Stored)
                    .map_err(|error| refused(error.message()))?;
            }
        }
        Ok(profile)
    }
}

/// Whether no replica of another kind exists or is wanted.
pub(crate) fn has_only_postgres(cluster: &ClusterState) -> bool {
    let mut replicas = cluster.replicas.values();
    cluster.no_embedded && replicas.all(|replica| replica.engine == EngineKind::Postgres)
}

fn change_to(mode: NativeMode) -> Vec<SchemaChange> {
    vec![SchemaChange::Objects(ObjectChange::Native(mode))]
}
