//! What a source means for a schema: the objects that clients do not see, and whether they may write.

use std::collections::BTreeMap;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::id::TableId;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use uuid::Uuid;

use super::adoption::Share;
use super::schema::Schema;
use super::source::Phase;

impl Schema {
    /// Whether the replica at this endpoint is a source.
    pub fn is_source(&self, endpoint: uuid::Uuid) -> bool {
        let source = self.source_in(endpoint);
        source.is_some_and(|source| source.phase != Phase::HandedOver)
    }

    /// Whether clients may not write, because another database accepts the writes.
    pub fn is_closed(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|source| source.phase != Phase::Serving)
    }

    /// Fails with 25006 if the data cluster [is closed](Schema::is_closed).
    pub fn check_open(&self) -> Result<()> {
        if !self.is_closed() {
            return Ok(());
        }
        let Some(source) = self.source.as_ref() else {
            return Ok(());
        };
        let message = format!("this database is read-only: write to {}", source.location);
        let hint = match source.phase {
            Phase::HandedOver => "pyql has handed the tables over to that database.",
            Phase::CuttingOver | Phase::CuttingBack => "The two are just changing roles.",
            _ => "CALL pyql.cutover() makes pyql accept the writes.",
        };
        Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message).hint(hint))
    }

    /// Whether the oid belongs to the hidden table with the position in the source's change stream.
    pub fn is_progress_table(&self, oid: u32) -> bool {
        let table = self
            .source
            .as_ref()
            .and_then(|source| source.progress_table);
        table == Some(TableId(oid))
    }

    /// Whether clients see none of the objects, because a source is not imported yet.
    pub fn is_hidden(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|source| source.hides_all())
    }

    /// Whether a table, index or sequence is hidden from clients because of an import.
    pub fn is_importing(&self, oid: u32) -> bool {
        self.is_hidden() || self.is_internal(oid)
    }

    /// Whether an import has created a relation for its own use.
    pub fn is_internal(&self, oid: u32) -> bool {
        self.is_progress_table(oid) || self.sources().any(|source| source.share.is_arriving(oid))
    }

    /// The schema as clients see it, and as a backup has it: without a source.
    pub fn without_imports(&self) -> Schema {
        if self.is_hidden() {
            return Schema {
                version: self.version,
                next_object: self.next_object,
                extends: self.extends.clone(),
                ..Schema::empty()
            };
        }
        let mut visible = match self.arriving_source() {
            Some(source) => self.without_arrival(&source.share),
            None => self.with_relations(&|oid| !self.is_internal(oid)),
        };
        visible.source = None;
        visible
    }

    /// The schema without the objects that a source is bringing.
    pub fn without_arrival(&self, share: &Share) -> Schema {
        let stays = |oid: u32| !share.is_arriving(oid) && !self.is_progress_table(oid);
        let mut rest = self.with_relations(&stays);
        rest.types.retain(|id, _| stays(id.0));
        rest.routines.retain(|id, _| stays(id.0));
        rest.objects.retain(|id, _| stays(id.0));
        rest.extensions.retain(|_, extension| stays(extension.id.0));
        rest.created_namespaces
            .retain(|namespace| stays(namespace.oid()));
        rest.remove_orphans(None);
        rest
    }
}

/// The value of [`Schema::arrivals`]. Only an unfinished import of a version before 0.5.0 has left
/// entries there, and its partly filled tables must not become visible.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct NoArrivals;

impl<'de> Deserialize<'de> for NoArrivals {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<NoArrivals, D::Error> {
        match BTreeMap::<Uuid, IgnoredAny>::deserialize(from)?
            .keys()
            .next()
        {
            None => Ok(NoArrivals),
            Some(database) => Err(serde::de::Error::custom(format!(
                "the import of database {database} was begun before pyql 0.5.0 and is unfinished: \
                 start pyql 0.5.0, and end the import with pyql.remove"
            ))),
        }
    }
}
