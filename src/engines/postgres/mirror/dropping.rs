//! Drops parts from a mirror, after pyql's parts that depend on them.
//!
//! CASCADE would also drop objects of the database's owner. An object on which these depend is moved
//! aside instead.

use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_catalog::named::ObjectKind;
use pyql_catalog::schema::{CommentTarget, Schema};
use pyql_db_server::connection::Result;
use pyql_expression::function::string::quote_literal;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::name::quote;

use super::{Editor, keys};
use crate::ddl::creation::Generator;
use crate::ddl::parts::{self, Part};
use crate::ddl::{identity_column, table};
use crate::name_conflicts::make_room;
use crate::ownership;

/// Follows the definition of `target (class, id, number)`. Each dependent has its kind, its schema, its
/// name or that of its table, and its name in that table.
const DEPENDENTS: &str = "
SELECT DISTINCT address.type, names[1], names[2], names[3] FROM target
JOIN pg_depend ON (refclassid, refobjid) = (class, id) AND number IN (0, refobjsubid) AND deptype IN ('n', 'a'),
    pg_identify_object_as_address(classid, objid, objsubid) AS address,
    coalesce(
        (SELECT ARRAY[nspname, typname]::text[] || address.object_args FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
        WHERE t.oid = CASE classid WHEN 'pg_type'::regclass THEN objid
            WHEN 'pg_constraint'::regclass THEN (SELECT contypid FROM pg_constraint WHERE oid = objid) END),
        address.object_names) AS names";

impl Editor<'_> {
    /// Drops a part that the server has, so that it is due. Returns false if the owner's objects prevent that.
    pub(super) fn discard<'a>(
        &'a mut self,
        part: Part,
        schema: &'a Arc<Schema>,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let is_held = part.holder(schema).is_none_or(|own| self.account.has(own));
            if !self.account.owns(part) || !is_held || !self.dropping.insert(part) {
                return Ok(true);
            }
            // The partitions would go with their parent.
            if let Part::Table(id) = part {
                self.detach_partitions(id, schema).await?;
            }
            let sql = self.removal(part, schema);
            let mut is_gone = self.attempt(&sql, schema).await?.is_ok();
            if !is_gone {
                self.discard_dependents(part, schema).await?;
                is_gone = self.attempt(&sql, schema).await?.is_ok()
                    || self.move_aside(part, schema).await?;
            }
            self.dropping.remove(&part);
            if is_gone {
                self.account.set_due(part);
                self.note_loss(part, schema);
            }
            Ok(is_gone)
        })
    }

    /// Drops a part if the server has it, and makes it due in any case.
    pub(super) async fn renew(&mut self, part: Part, schema: &Arc<Schema>) -> Result<bool> {
        let is_gone = self.discard(part, schema).await?;
        if is_gone && !self.account.is_borrowed(part) {
            self.account.set_due(part);
        }
        Ok(is_gone)
    }

    pub(super) async fn detach_partitions(
        &mut self,
        id: TableId,
        schema: &Arc<Schema>,
    ) -> Result<()> {
        for (partition, _) in schema.partitions_of(id) {
            self.discard(Part::Attachment(partition), schema).await?;
        }
        Ok(())
    }

    /// The SQL that drops a part from this mirror.
    pub(super) fn removal(&self, part: Part, schema: &Arc<Schema>) -> String {
        let drop = || Generator::new(schema, &self.account.server.roles).drop(part);
        let Some(table) = part.table().and_then(|id| schema.table(id)) else {
            return drop();
        };
        match part {
            Part::Table(_) if !self.account.is_released => {
                format!("{}; {}", ownership::proof(table), drop())
            }
            Part::ColumnType(_, id) | Part::Collation(_, id) => {
                self.make_plain(table, id, part).unwrap_or_default()
            }
            Part::LookupIndex(..) | Part::RowIdentity(_)
                if self.account.is_adopted(part, schema) =>
            {
                String::new()
            }
            Part::LookupIndex(_, id) => keys::drop_lookup_index(table, id),
            Part::RowIdentity(_) => keys::reset_identity(table),
            _ => drop(),
        }
    }

    /// Makes the parts due that have disappeared with a part.
    fn note_loss(&mut self, part: Part, schema: &Schema) {
        let own = part.object(schema).map(|oid| parts::of_object(oid, schema));
        let mut lost = own.unwrap_or_default();
        // The holder of a holder is the object itself.
        lost.retain(|other| {
            let mut holders = std::iter::successors(other.holder(schema), |own| own.holder(schema));
            holders.any(|holder| holder == part)
        });
        match part {
            Part::Table(id) => {
                for sequence in schema.sequences_of(id) {
                    let is_own = self.account.has(Part::SequenceOwner(sequence.id));
                    if is_own || identity_column(sequence, schema).is_some() {
                        lost.extend(parts::of_object(sequence.id.0, schema));
                    }
                }
            }
            Part::Index(id, index) => {
                lost.push(Part::RowIdentity(id));
                let properties = schema.relation_properties(id.0);
                if matches!(properties.replica_identity, Some((_, Some(own))) if own == index) {
                    lost.push(Part::Durability(id.0));
                }
                if properties.clustered_on == Some(index) {
                    lost.push(Part::Remark(CommentTarget::Relation(ObjectId(id.0))));
                }
            }
            Part::Attachment(id) => {
                let own = parts::of_object(id.0, schema).into_iter();
                lost.extend(own.filter(|own| match own {
                    Part::Trigger(..) => own.origin(schema).is_some(),
                    _ => matches!(own, Part::IndexAttachment(..)),
                }));
            }
            _ => {}
        }
        for other in lost {
            self.account.set_due(other);
        }

        // The server drops what attached partitions have inherited.
        let partitions = part.table().map(|id| schema.partitions_of(id));
        for (partition, _) in partitions.unwrap_or_default() {
            for heir in parts::of_object(partition.0, schema) {
                if heir.origin(schema) == Some(part) && self.goes_with_origin(heir, schema) {
                    self.account.set_due(heir);
                    self.note_loss(heir, schema);
                }
            }
        }
    }

    /// Whether a part of a partition is linked in the server to its [origin](Part::origin).
    pub(super) fn goes_with_origin(&self, part: Part, schema: &Schema) -> bool {
        let is_linked = match part {
            Part::Index(table, id) => self.account.has(Part::IndexAttachment(table, id)),
            _ => true,
        };
        is_linked
            && self.account.has(part)
            && part.table().is_some_and(|id| self.is_attached(id, schema))
    }

    /// Discards pyql's parts that keep a part from being dropped or converted.
    pub(super) async fn discard_dependents(
        &mut self,
        part: Part,
        schema: &Arc<Schema>,
    ) -> Result<()> {
        let mut dependents = Vec::new();
        if let Some(target) = self.target(part, schema) {
            let sql = format!("WITH target (class, id, number) AS ({target}) {DEPENDENTS}");
            for address in self.connection.texts::<4>(&sql).await? {
                dependents.extend(parts_at(&address, part, schema).unwrap_or_default());
            }
        }
        match part {
            // A referenced partition cannot be detached.
            Part::Attachment(id) => {
                for table in schema.tables.values() {
                    let keys = table.foreign_keys.iter();
                    let keys = keys.filter(|key| schema.lineage(id).any(|own| own == key.parent));
                    dependents.extend(keys.map(|key| Part::ForeignKey(table.id, key.id)));
                }
            }
            // A table that is moved aside must not keep its parents, nor the tables that inherit from it.
            Part::Table(id) => {
                if !schema.tables_above(id).is_empty() {
                    dependents.push(Part::Attachment(id));
                }
                dependents.extend(schema.inheritors(id).into_iter().map(Part::Attachment));
            }
            Part::Routine(_) | Part::Type(_) => {
                let objects = schema.objects.values();
                let objects = objects.filter(|object| object.is_operator_or_cast());
                let named = objects.map(|object| Part::Named(object.id));
                dependents.extend(named.filter(|own| own.needs(schema).contains(&part)));
            }
            // A partition cannot change what it has inherited.
            _ if part.origin(schema).is_some() => {
                dependents.extend(part.table().map(Part::Attachment))
            }
            _ => {}
        }
        parts::sort(&mut dependents, schema);
        for dependent in dependents.into_iter().rev().filter(|own| *own != part) {
            self.discard(dependent, schema).await?;
        }
        Ok(())
    }

    /// The query for the rows of the server's catalog that stand for a part, each with the number of a column or 0.
    fn target(&self, part: Part, schema: &Arc<Schema>) -> Option<String> {
        let with_arrays = |types: &str| {
            format!(
                "SELECT tableoid, pg_catalog.unnest(ARRAY[oid, typarray]), 0 FROM pg_type WHERE {types}"
            )
        };
        let relation = |name: String| {
            let oid = format!("to_regclass({})::oid", quote_literal(&name));
            format!(
                "SELECT 'pg_class'::regclass::oid, {oid}, 0 UNION ALL {} \
                 UNION ALL SELECT tableoid, oid, 0 FROM pg_constraint WHERE conindid = {oid}",
                with_arrays(&format!("typrelid = {oid}"))
            )
        };
        let table = part.table().and_then(|id| schema.heading(id));
        Some(match part {
            Part::Table(_) | Part::View(_) => relation(table?.qualified()),
            Part::Index(_, id) => relation(table?.namespace.qualify(table::name_of(table?, id))),
            Part::Sequence(id) => relation(schema.sequences.get(&id)?.qualified()),
            Part::Type(id) => {
                let user = schema.types.get(&id)?;
                let name = quote_literal(&user.namespace.qualify(&user.defined.name));
                with_arrays(&format!("oid = to_regtype({name})"))
            }
            Part::ColumnType(_, id) | Part::Collation(_, id) => format!(
                "SELECT 'pg_class'::regclass::oid, attrelid, attnum FROM pg_attribute WHERE attrelid = to_regclass({}) AND attname = {}",
                quote_literal(&table?.qualified()),
                quote_literal(&table?.column(id)?.name)
            ),
            // The types of its arguments may be gone, so all routines of its name stand for it.
            Part::Routine(id) | Part::Named(id) => {
                let (catalog, prefix) = match schema.objects.get(&id).map(|object| object.kind()) {
                    None => ("pg_proc", "pro"),
                    Some(ObjectKind::Collation) => ("pg_collation", "coll"),
                    Some(ObjectKind::SearchConfiguration) => ("pg_ts_config", "cfg"),
                    Some(ObjectKind::SearchDictionary) => ("pg_ts_dict", "dict"),
                    Some(ObjectKind::Operator) => ("pg_operator", "opr"),
                    Some(ObjectKind::Statistics | ObjectKind::Cast) => return None,
                };
                let (_, name, namespace) = schema.describe(id.0);
                format!(
                    "SELECT tableoid, oid, 0 FROM {catalog} WHERE {prefix}name = {} AND {prefix}namespace = to_regnamespace({})",
                    quote_literal(&name),
                    quote_literal(&quote(namespace?.name()))
                )
            }
            _ => return None,
        })
    }

    /// Frees the name of an object, whether pyql's or the owner's. Returns false for any other part.
    pub(super) async fn move_aside(&mut self, part: Part, schema: &Arc<Schema>) -> Result<bool> {
        let generator = Generator::new(schema, &self.account.server.roles);
        let Some((object, oid)) = generator.designation(part).zip(part.object(schema)) else {
            return Ok(false);
        };
        let (_, name, namespace) = schema.describe(oid);
        if matches!(part, Part::Routine(_) | Part::Named(_)) {
            let kept = quote(&format!("kept_{}_{name}", schema.version.0));
            let rename = format!("ALTER {object} RENAME TO {kept}");
            return Ok(self.attempt(&rename, schema).await?.is_ok());
        }
        let namespace = namespace.map_or_else(String::new, |own| own.name().to_owned());
        make_room(self.connection.idle_session(), &namespace, &name).await?;
        Ok(true)
    }
}

/// Finds the parts for a row of [`DEPENDENTS`] of the part `cause`. There are none for the owner's objects.
fn parts_at(
    [kind, namespace, name, inner]: &[String; 4],
    cause: Part,
    schema: &Schema,
) -> Option<Vec<Part>> {
    let namespace = schema.namespace_named(namespace)?;
    let relation = schema.relation_named(namespace, name).map(|own| own.oid);
    let table = relation.and_then(|oid| schema.heading(TableId(oid)));
    let user_type = schema.user_type_named(namespace, name);
    let column = table.and_then(|table| Some(table.column_named(inner)?.1));
    let part = match kind.as_str() {
        "function" | "procedure" | "aggregate" => {
            let all = schema.routines.values();
            let named = all.filter(|own| own.namespace == namespace && own.name == *name);
            return Some(
                named
                    .filter_map(|own| parts::main_part(own.id.0, schema))
                    .collect(),
            );
        }
        "collation"
        | "statistics object"
        | "text search configuration"
        | "text search dictionary" => {
            let all = schema.objects.values();
            let named = all.filter(|own| own.namespace == namespace && own.name == *name);
            return Some(named.map(|own| Part::Named(own.id)).collect());
        }
        "type" | "composite type column" => Part::Type(user_type?.id()),
        "domain constraint" => {
            let check = user_type?
                .checks
                .iter()
                .find(|check| check.name == *inner)?;
            Part::DomainCheck(user_type?.id(), check.id)
        }
        "rule" | "view column" | "materialized view column" => {
            Part::View(schema.views.get(&table?.id)?.id)
        }
        "sequence" => Part::SequenceOwner(schema.sequences.get(&ObjectId(relation?))?.id),
        "index" => match name.strip_prefix("_pyql_extra_") {
            Some(id) => {
                let id = ObjectId(id.parse().ok()?);
                Part::LookupIndex(schema.table_with_part(id)?.id, id)
            }
            None => Part::Index(
                schema.table_with_part(ObjectId(relation?))?.id,
                ObjectId(relation?),
            ),
        },
        "table constraint" => parts::of_constraint(table?, table::part_named(table?, inner)?),
        "trigger" => {
            let mut triggers = schema.triggers_of(table?.id).iter();
            Part::Trigger(table?.id, triggers.find(|own| own.name == *inner)?.id)
        }
        "policy" => Part::Access(table?.id.0),
        "table column"
            if matches!(cause, Part::Type(_) | Part::Table(_) | Part::View(_))
                && cause.table() != Some(table?.id) =>
        {
            Part::ColumnType(table?.id, column?.id)
        }
        "table column" if matches!(cause, Part::Named(_)) && column?.generated.is_none() => {
            Part::Collation(table?.id, column?.id)
        }
        "default value" | "table column" if column?.generated.is_some() => {
            Part::Generated(table?.id, column?.id)
        }
        "default value" => Part::Default(table?.id, column?.id),
        _ => return None,
    };
    Some(vec![part])
}
