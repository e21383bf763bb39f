//! Tells pyql's views, routines and types from those that the database's owner has put in their place.
//!
//! They cannot have a write fence, so the account keeps a *mark* of each: a hash of its oid and its
//! stored definition, which renames and grants leave alone. pyql compares the mark before it alters or
//! drops an object. One that differs is the owner's, and pyql's own object is pending.

use std::collections::BTreeMap;

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::{Result, unless_damaged};
use pyql_engine::ownership::name_of_object;
use pyql_engine::position::LogPosition;
use pyql_source::engine::Queries;
use pyql_source::state::{self, entry};
use pyql_types::id::{ObjectId, SchemaVersion};
use serde::{Deserialize, Serialize};

use super::Editor;
use super::account::Retry;
use crate::ddl::parts::{self, Part};
use crate::ownership;
use crate::source::connection::SourceConnection;

const REPLACED: &str = "another program has replaced it";

/// The marks of the objects that pyql has created.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Marks {
    /// Changes when a dump or an upgrade of the server has given all objects other marks.
    catalog: String,
    /// The schema that the objects had. An agent of 0.6.0 changes them, and leaves the marks.
    schema: SchemaVersion,
    objects: BTreeMap<Part, u64>,
}

impl Marks {
    /// Forgets the marks if they cannot be compared any more. The objects then count by their names.
    pub(super) async fn check(&mut self, connection: &mut SourceConnection) -> Result<()> {
        let sql = format!(
            "SELECT pg_catalog.concat('{}'::regclass::oid, ' ', current_setting('server_version_num')::int / 10000)",
            connection.syntax().own("source")
        );
        let [catalog] = connection.texts(&sql).await?.pop().unwrap_or_default();
        let position = state::get::<LogPosition>(connection, entry::POSITION).await;
        let stored = unless_damaged(position)?.flatten();
        if self.catalog != catalog || stored.is_none_or(|(_, at)| at.schema > self.schema) {
            self.objects.clear();
        }
        self.catalog = catalog;
        Ok(())
    }

    /// Removes the mark of a part that pyql has created or dropped, or no longer has.
    pub(super) fn forget(&mut self, part: Part) {
        self.objects.remove(&part);
    }
}

impl Editor<'_> {
    /// Makes those of some objects pending that their owner has replaced. pyql may change the others,
    /// which get new marks at the end of the transaction.
    pub(super) async fn spare_replaced(&mut self, oids: Vec<u32>, schema: &Schema) -> Result<()> {
        let marks = &mut self.account.marks_mut().objects;
        let expected: BTreeMap<Part, u64> = oids
            .into_iter()
            .filter_map(|oid| marks.remove_entry(&parts::main_part(oid, schema)?))
            .collect();
        let marked = expected.keys().copied().collect();
        for (part, mark) in self.read_marks(marked, schema).await? {
            if expected.get(&part) != Some(&mark) {
                self.account
                    .set_pending(part, REPLACED.to_owned(), Retry::Never);
            }
        }
        Ok(())
    }

    /// [`Editor::spare_replaced`] for all objects.
    pub(super) async fn spare_all_replaced(&mut self, schema: &Schema) -> Result<()> {
        self.spare_replaced(markable(schema), schema).await
    }

    /// Marks the objects that the transaction has created or changed.
    pub(super) async fn renew_marks(&mut self, schema: &Schema) -> Result<()> {
        let mut created: Vec<Part> = markable(schema)
            .into_iter()
            .filter(|oid| !self.account.has_adopted(*oid))
            .filter_map(|oid| parts::main_part(oid, schema))
            .filter(|part| self.account.owns(*part))
            .collect();
        let earlier = std::mem::take(&mut self.account.marks_mut().objects);
        let kept = created
            .iter()
            .filter_map(|part| Some((*part, *earlier.get(part)?)));
        let mut objects: BTreeMap<Part, u64> = kept.collect();
        created.retain(|part| !objects.contains_key(part));
        objects.extend(self.read_marks(created, schema).await?);
        let marks = self.account.marks_mut();
        if !objects.is_empty() {
            marks.schema = schema.version;
        }
        marks.objects = objects;
        Ok(())
    }

    /// The present marks of the objects that have the names of some parts.
    async fn read_marks(&mut self, all: Vec<Part>, schema: &Schema) -> Result<Vec<(Part, u64)>> {
        let named = all.into_iter().filter_map(|part| {
            let name = name_of_object(schema, ObjectId(part.object(schema)?))?;
            Some((part, name))
        });
        let (named, names): (Vec<_>, Vec<_>) = named.unzip();
        let marks = ownership::marks(self.connection.idle_session(), &names).await?;
        let found = named.into_iter().zip(marks);
        Ok(found
            .filter_map(|(part, mark)| Some((part, mark?)))
            .collect())
    }
}

/// The oids of all views, routines and types.
fn markable(schema: &Schema) -> Vec<u32> {
    let views = schema.views.keys().map(|id| id.0);
    let others = schema.routines.keys().chain(schema.types.keys());
    views.chain(others.map(|id| id.0)).collect()
}
