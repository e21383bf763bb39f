//! Fits the definitions of arriving tables among the objects that a data cluster has.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::collation::{self, Collation};
use pyql_catalog::named::{NamedObject, ObjectChange, ObjectDefinition};
use pyql_catalog::schema::{Namespace, Schema};
use pyql_expression::collated::is_collatable;
use pyql_introspection::definitions::{Definition, Definitions, Importance, Object};
use pyql_types::id::ObjectId;
use pyql_types::name::quote;
use uuid::Uuid;

use crate::agent::Agent;
use crate::failure::{Failure, Result};
use crate::migration::Migration;
use crate::work::Statements;

/// The names of the tables that a source has adopted.
pub(super) fn own_tables(schema: &Schema, source: Uuid) -> Vec<String> {
    let tables = schema
        .visible_tables()
        .filter(|table| !schema.views.contains_key(&table.id));
    let own = tables.filter(|table| schema.adopter(table.id.0) == Some(source));
    own.map(|table| table.flat_name().into_owned()).collect()
}

impl Migration {
    /// Examines new tables together with the source's earlier tables, to which they may refer.
    pub(super) async fn examine_new(
        &self,
        agent: &Agent,
        database: Uuid,
        tables: &[String],
    ) -> Result<Definitions> {
        let schema = self.site.schema()?;
        let chosen = [&own_tables(&schema, database)[..], tables].concat();
        let known = schema.with_relations(&|oid| schema.adopter(oid) == Some(database));
        self.examine_own(agent, database, &chosen, known).await
    }

    /// Examines tables of a database whose data cluster may have tables from elsewhere.
    pub(crate) async fn examine_own(
        &self,
        agent: &Agent,
        database: Uuid,
        chosen: &[String],
        known: Schema,
    ) -> Result<Definitions> {
        let schema = self.site.schema()?;
        let mut scope = self.site.scope(chosen, Arc::new(known))?;
        let others = schema.with_relations(&|oid| {
            schema.adopter(oid) != Some(database) && !schema.is_internal(oid)
        });
        let public = others
            .relations()
            .filter(|relation| *relation.namespace == Namespace::Public);
        scope.taken = public.map(|relation| relation.name.to_owned()).collect();
        // Their oids could be in use, and the source's tables are a replica while others arrive.
        scope.takes_large_objects = false;
        scope.skips_stream = true;
        let has_embedded = !scope.lacks_embedded;
        let mut definitions = agent.examine(scope).await?;
        definitions
            .after_rows
            .retain(|definition| has_embedded || definition.importance != Importance::Auxiliary);
        Ok(definitions)
    }
}

/// Removes the definitions of what the data cluster has already. Fails with 42710 if another object
/// has the name of one.
pub(super) fn keep_new(
    statements: &Statements,
    source: Uuid,
    definitions: &mut Definitions,
) -> Result<()> {
    let mut old = BTreeSet::new();
    for definition in definitions.all() {
        if !is_new(statements, source, definition)? {
            old.insert(definition.object.clone());
        }
    }
    definitions
        .before_rows
        .retain(|definition| !old.contains(&definition.object));
    definitions
        .after_rows
        .retain(|definition| !old.contains(&definition.object));
    definitions
        .tables
        .retain(|table| !old.contains(&table.object));
    definitions
        .outlines
        .retain(|outline| !old.contains(&outline.object));
    let schema = &statements.schema;
    definitions.materialized.retain(|view| {
        let namespace = schema.namespace_named(&view.namespace);
        namespace.is_none_or(|namespace| schema.table_named(namespace, &view.name).is_none())
    });
    let views = &definitions.materialized;
    definitions
        .populated
        .retain(|name| views.iter().any(|view| view.qualified == *name));
    Ok(())
}

fn is_new(statements: &Statements, source: Uuid, definition: &Definition) -> Result<bool> {
    let schema = &statements.schema;
    let object = &definition.object;
    let subjects = |sql: &str| {
        let changes = statements.plan(sql).ok()?.changes;
        Some(
            changes
                .iter()
                .filter_map(|change| schema.subject_of(change))
                .collect::<Vec<_>>(),
        )
    };
    let Some(existing) =
        subjects(&definition.drop).filter(|oids| !definition.is_property && !oids.is_empty())
    else {
        let created = subjects(&definition.create);
        return Ok(created.is_none_or(|all| all.iter().any(|oid| *oid >= schema.next_object)));
    };
    let mut imported = schema
        .sources()
        .filter_map(|source| source.imported.get(object));
    let can_share = match definition.identity() {
        Object::Schema(_) | Object::Extension(_) => true,
        Object::Collation(_) | Object::Function(_) => {
            imported.any(|known| known.hash == definition.hash())
        }
        _ => false,
    };
    if can_share
        || existing
            .iter()
            .any(|oid| schema.adopter(*oid) == Some(source))
    {
        return Ok(false);
    }
    let message = format!(
        "{object} cannot be imported, since the pyql database has another of that name: rename one of the two"
    );
    Err(Error::new(SqlState::DUPLICATE_OBJECT, message).into())
}

/// Gives the texts of the new tables the order of their database's locale, if the data cluster
/// has another. Returns the statement that drops a collation which was created for this.
pub(crate) async fn keep_order(
    statements: &mut Statements,
    before: &Schema,
    locale: Option<&collation::Definition>,
) -> Result<Option<String>> {
    let order =
        |locale: Option<&collation::Definition>| locale.and_then(|locale| locale.collator.clone());
    let schema = statements
        .schema
        .with_relations(&|oid| oid >= before.next_object);
    let wanted = order(locale);
    if wanted == order(schema.locale.as_deref()) {
        return Ok(None);
    }
    let fits = |collation: &Collation| {
        !collation.is_basic()
            && schema
                .collation_definition(*collation)
                .is_some_and(|definition| {
                    definition.collator == wanted
                        && locale.is_none_or(|own| own.provider() == definition.provider())
                })
    };
    let known = Collation::built_in().find(fits);
    let mut collation = known.unwrap_or(Collation::C);
    let mut undo = None;
    if let (None, Some(locale)) = (known, locale) {
        let object = NamedObject {
            id: ObjectId(schema.next_object),
            namespace: Namespace::Public,
            name: format!("source_locale_{}", schema.next_object),
            definition: ObjectDefinition::Collation(locale.clone()),
            comment: None,
        };
        collation = Collation::Other(object.id.0);
        undo = Some(format!("DROP COLLATION public.{}", object.name));
        statements
            .change(vec![SchemaChange::Objects(ObjectChange::Put(Box::new(
                object,
            )))])
            .await?;
    }
    assign(statements, &schema, collation).await?;
    Ok(undo)
}

/// Gives a collation to the text columns of some empty tables, unless they have declared one.
async fn assign(statements: &mut Statements, schema: &Schema, collation: Collation) -> Result<()> {
    let path = statements.schema.collation_path(collation);
    let name = path
        .map(|(namespace, name)| namespace.qualify(name))
        .unwrap_or_default();
    for table in schema.tables.values().collect::<Vec<_>>() {
        for column in &table.columns {
            let has_default = schema
                .column_collation(table, column.id)
                .unwrap_or_default()
                == Collation::Default;
            if !has_default
                || !is_collatable(&column.ty)
                || schema.partition_parent(table.id).is_some()
            {
                continue;
            }
            if table.indexes.is_empty() && !schema.is_partitioned(table.id) {
                let change = SchemaChange::SetCollation {
                    table: table.id,
                    column: column.id,
                    collation: Some(collation),
                };
                statements.change(vec![change]).await?;
                continue;
            }
            let own = quote(&column.name);
            let ty = column.declared();
            let sql = format!(
                "ALTER TABLE {} ALTER {own} TYPE {ty} COLLATE {name}",
                table.qualified()
            );
            statements.define(&sql).await.map_err(|failure| {
                Failure::refused(format!(
                    "column {own} of table {} cannot keep the order of its database's locale: {}. Declare its collation",
                    table.flat_name(),
                    failure.reason()
                ))
            })?;
        }
    }
    Ok(())
}
