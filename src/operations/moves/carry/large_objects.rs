//! Has a source copy its large objects to tables, whose rows are then imported like any others.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_engine::source::message::{LargeObjectOwners, SwitchStep};
use pyql_introspection::definitions::{Definitions, Report};

use super::{Importer, check_size};
use crate::agent::Agent;
use crate::failure::Result;
use crate::work::MoveContext;

/// Brings the source's tables for large objects up to date. The rows name their owners by the oids
/// of the data cluster, so this creates the roles.
pub(crate) async fn stage_large_objects(
    site: &MoveContext,
    agent: &Agent,
    schema: Arc<Schema>,
    definitions: &Definitions,
) -> Result<()> {
    let (Some(access), true) = (&definitions.access, definitions.stages_large_objects) else {
        return Ok(());
    };
    check_size(definitions)?;
    let source = site.source()?;
    let importer = Importer::new(site, source.carried.admin)?;
    // The end of the import records the roles, and reports those that are left out.
    let mut carried = source.carried.clone();
    let ids = importer
        .create_roles(
            access,
            source.database,
            &mut carried,
            &mut Report::default(),
        )
        .await?;
    let owner = importer.owner.id;
    let created = ids.into_iter().filter(|(_, id)| *id != owner);
    let owners = LargeObjectOwners {
        roles: created.map(|(name, id)| (name, id.oid())).collect(),
        usual: owner.oid(),
    };
    let step = SwitchStep::StageLargeObjects(schema, owners);
    agent.switch(source.number, step).await
}
