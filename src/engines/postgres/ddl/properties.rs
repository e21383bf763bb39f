//! Translates comments, and the [`Properties`] of relations and columns.

use std::collections::BTreeSet;

use pyql_catalog::change::Remark;
use pyql_catalog::properties::Properties;
use pyql_catalog::schema::{CommentTarget, Schema, Sequence, Table};
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::{Alteration, SchemaStep, Translation};
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::quote;

use super::{block, change_options, placement};

pub(super) fn translate(
    on: CommentTarget,
    remark: &Remark,
    step: SchemaStep<'_>,
    out: &mut Alteration,
) -> Translation<()> {
    let (schema, statements) = match on {
        CommentTarget::Relation(id) => placement(id.0, step, out),
        _ => (&**step.after, &mut out.now),
    };
    // A schema that is renamed has both names for now, and keeps its comment in the server.
    let is_kept = step.before.comments.get(&on) == step.after.comments.get(&on);
    statements.extend(match remark {
        Remark::Text(_) if is_kept && matches!(on, CommentTarget::Namespace(_)) => Vec::new(),
        Remark::Text(text) => comment_on_target(on, text.as_deref(), schema),
        Remark::Properties(new) => properties(on, &step.before.properties_of(on), new, schema)?,
        Remark::Original(_) => Vec::new(),
    });
    Ok(())
}

/// `object` has the words after COMMENT ON.
pub(super) fn comment(object: &str, text: Option<&str>) -> String {
    let text = text.map_or_else(|| "NULL".to_owned(), quote_literal);
    format!("COMMENT ON {object} IS {text}")
}

pub(crate) fn comment_on_target(
    on: CommentTarget,
    text: Option<&str>,
    schema: &Schema,
) -> Vec<String> {
    if on == CommentTarget::Database {
        // The server may have another name for it.
        let rest = quote_literal(&format!(
            " IS {}",
            text.map_or("NULL".to_owned(), quote_literal)
        ));
        let block = format!(
            "BEGIN EXECUTE 'COMMENT ON DATABASE ' || quote_ident(current_database()) || {rest}; END"
        );
        return vec![format!("DO {}", quote_literal(&block))];
    }
    let object = commented(on, schema);
    object.iter().map(|object| comment(object, text)).collect()
}

/// The properties that a mirror can have while it is one.
pub(crate) fn without_durability(properties: &Properties) -> Properties {
    Properties {
        is_unlogged: false,
        replica_identity: None,
        ..properties.clone()
    }
}

pub(crate) fn properties(
    on: CommentTarget,
    old: &Properties,
    new: &Properties,
    schema: &Schema,
) -> Translation<Vec<String>> {
    Ok(match on {
        CommentTarget::Relation(id) => {
            if let Some(table) = schema.table(TableId(id.0)) {
                of_table(table, old, new)
            } else if let Some(sequence) = schema.sequences.get(&id) {
                of_sequence(sequence, old, new)
            } else {
                of_index(id, old, new, schema)?
            }
        }
        CommentTarget::Column(table, column) => schema
            .table(table)
            .map_or_else(Vec::new, |table| of_column(table, column, old, new)),
        CommentTarget::Type(id) => of_type(id, old, new, schema).into_iter().collect(),
        // NO INHERIT is part of the statement that creates the check.
        CommentTarget::Constraint(_)
        | CommentTarget::Schema
        | CommentTarget::Namespace(_)
        | CommentTarget::Database => Vec::new(),
    })
}

fn persistence(properties: &Properties) -> &'static str {
    if properties.is_unlogged {
        "SET UNLOGGED"
    } else {
        "SET LOGGED"
    }
}

/// ALTER TABLE also takes a materialized view.
fn of_table(table: &Table, old: &Properties, new: &Properties) -> Vec<String> {
    let index = |id: ObjectId| {
        let found = table.relations().find(|relation| relation.oid == id.0);
        found.map(|relation| quote(relation.name))
    };
    let mut actions = Vec::new();
    if old.is_unlogged != new.is_unlogged {
        actions.push(persistence(new).to_owned());
    }
    if old.clustered_on != new.clustered_on {
        actions.push(match new.clustered_on.and_then(index) {
            Some(index) => format!("CLUSTER ON {index}"),
            None => "SET WITHOUT CLUSTER".to_owned(),
        });
    }
    if old.replica_identity != new.replica_identity {
        let identity = match new.replica_identity {
            Some(('f', _)) => Some("FULL".to_owned()),
            Some(('n', _)) => Some("NOTHING".to_owned()),
            Some((_, Some(id))) => index(id).map(|index| format!("USING INDEX {index}")),
            Some(_) | None => Some("DEFAULT".to_owned()),
        };
        actions.extend(identity.map(|identity| format!("REPLICA IDENTITY {identity}")));
    }
    let object = format!("TABLE ONLY {}", table.qualified());
    let statements = actions
        .iter()
        .map(|action| format!("ALTER {object} {action}"));
    statements
        .chain(change_options(&object, &old.parameters, &new.parameters))
        .collect()
}

fn of_sequence(sequence: &Sequence, old: &Properties, new: &Properties) -> Vec<String> {
    let mut statements = Vec::new();
    if old.cache != new.cache {
        let name = sequence.qualified();
        let size = new.cache.unwrap_or(1);
        statements.push(format!("ALTER SEQUENCE {name} CACHE {size}"));
    }
    if old.is_unlogged != new.is_unlogged {
        statements.push(sequence_persistence(sequence, new));
    }
    statements
}

/// The sequence of a column may have followed its table already. Before PostgreSQL 15, it is always logged.
fn sequence_persistence(sequence: &Sequence, properties: &Properties) -> String {
    let name = sequence.qualified();
    let alter = format!("ALTER SEQUENCE {name} {}", persistence(properties));
    if sequence.owner.is_none() {
        return alter;
    }
    block(&format!(
        "IF pg_catalog.current_setting('server_version_num')::int >= 150000 AND (SELECT (relpersistence = 'u') <> {} \
         FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass({})) THEN {alter}; END IF;",
        properties.is_unlogged,
        quote_literal(&name)
    ))
}

/// Makes the sequences of a table that has become unlogged what they are in `schema`.
pub(super) fn sequence_persistences(table: TableId, schema: &Schema) -> Vec<String> {
    let owned = schema.sequences_of(table).filter(|own| !own.hidden);
    owned
        .map(|own| sequence_persistence(own, &schema.relation_properties(own.id.0)))
        .collect()
}

/// Names the NOT NULL of a domain, which is a constraint since PostgreSQL 17.
fn of_type(id: ObjectId, old: &Properties, new: &Properties, schema: &Schema) -> Option<String> {
    if old.not_null_name == new.not_null_name {
        return None;
    }
    let name = quote_literal(new.not_null_name.as_ref()?);
    let domain = quote_literal(&schema.types.get(&id)?.ty().to_string());
    Some(block(&format!(
        "EXECUTE coalesce((SELECT pg_catalog.format('ALTER DOMAIN %s RENAME CONSTRAINT %I TO %I', {domain}, conname, {name}) \
         FROM pg_catalog.pg_constraint WHERE contypid = {domain}::regtype AND contype = 'n' AND conname <> {name}), '');"
    )))
}

fn of_index(
    id: ObjectId,
    old: &Properties,
    new: &Properties,
    schema: &Schema,
) -> Translation<Vec<String>> {
    let Some((table, index)) = schema.table_with_part(id).zip(schema.relation_with(id.0)) else {
        return Ok(Vec::new());
    };
    // The server names the index that a partition has from its parent, and gives it the parameters.
    let object = format!("INDEX IF EXISTS {}", index.namespace.qualify(index.name));
    let all = old.index_statistics.iter().chain(&new.index_statistics);
    let numbers: BTreeSet<_> = all.map(|own| own.0).collect();
    let mut statements = Vec::new();
    for number in numbers {
        let target = new.index_statistics_target(number);
        if target != old.index_statistics_target(number) {
            let target = target.unwrap_or(-1);
            statements.push(format!(
                "ALTER {object} ALTER {number} SET STATISTICS {target}"
            ));
        }
    }
    // Only CREATE INDEX can set the parameters of a partitioned index, and it has done so.
    if schema.is_partitioned(table.id) {
        let mut indexes = table.indexes.iter();
        return if old.parameters == new.parameters
            || indexes.any(|own| own.id == id && !own.constraint)
        {
            Ok(statements)
        } else {
            Err("storage parameters for a constraint of a partitioned table".to_owned())
        };
    }
    statements.extend(change_options(&object, &old.parameters, &new.parameters));
    Ok(statements)
}

fn of_column(table: &Table, id: ColumnId, old: &Properties, new: &Properties) -> Vec<String> {
    let Some(column) = table.column(id) else {
        return Vec::new();
    };
    let mut actions = Vec::new();
    // The table now declares what it has only inherited.
    if old.inherits_not_null && !new.inherits_not_null && column.not_null {
        actions.push("NOT NULL".to_owned());
    }
    if old.statistics_target != new.statistics_target {
        actions.push(format!(
            "STATISTICS {}",
            new.statistics_target.unwrap_or(-1)
        ));
    }
    // Only a new type resets the storage, and it has done so in the server.
    if let Some(storage) = new.storage.filter(|storage| old.storage != Some(*storage)) {
        actions.push(format!("STORAGE {}", storage_name(storage)));
    }
    if old.compression != new.compression {
        let method = match new.compression {
            Some('l') => "lz4",
            Some(_) => "pglz",
            None => "default",
        };
        actions.push(format!("COMPRESSION {method}"));
    }
    let object = format!(
        "TABLE ONLY {} ALTER {}",
        table.qualified(),
        quote(&column.name)
    );
    let statements = actions
        .iter()
        .map(|action| format!("ALTER {object} SET {action}"));
    statements
        .chain(change_options(&object, &old.parameters, &new.parameters))
        .collect()
}

/// The name of a value of `pg_attribute.attstorage`.
fn storage_name(storage: char) -> &'static str {
    match storage {
        'p' => "PLAIN",
        'e' => "EXTERNAL",
        'm' => "MAIN",
        _ => "EXTENDED",
    }
}

/// The object of a comment as COMMENT ON names it. `None` if the database has none.
pub(crate) fn commented(target: CommentTarget, schema: &Schema) -> Option<String> {
    match target {
        CommentTarget::Relation(id) => {
            let kind = schema.kind_of(id.0).to_uppercase();
            let relation = schema.relation_with(id.0)?;
            Some(format!(
                "{kind} {}",
                relation.namespace.qualify(relation.name)
            ))
        }
        CommentTarget::Type(id) => Some(format!("TYPE {}", schema.types.get(&id)?.ty())),
        CommentTarget::Column(table, column) => {
            let relation = schema.relation_with(table.0)?;
            let name = match schema.heading(table) {
                Some(table) => table.column(column)?.name.as_str(),
                None => {
                    let mut types = schema.types.values();
                    let composite = types.find(|ty| ty.relation() == Some(table.0))?;
                    let mut attributes = composite.defined.attributes();
                    attributes.find(|attribute| attribute.0 == column.0)?.1
                }
            };
            let relation = relation.namespace.qualify(relation.name);
            Some(format!("COLUMN {relation}.{}", quote(name)))
        }
        CommentTarget::Constraint(id) => commented_constraint(id, schema),
        CommentTarget::Schema => Some("SCHEMA public".to_owned()),
        CommentTarget::Namespace(oid) => {
            let namespace = schema.namespaces().find(|own| own.oid() == oid)?;
            Some(format!("SCHEMA {}", quote(namespace.name())))
        }
        CommentTarget::Database => None,
    }
}

fn commented_constraint(id: ObjectId, schema: &Schema) -> Option<String> {
    let Some(table) = schema.table_with_part(id) else {
        return schema.types.values().find_map(|domain| {
            let name = quote(&domain.checks.iter().find(|check| check.id == id)?.name);
            Some(format!("CONSTRAINT {name} ON DOMAIN {}", domain.ty()))
        });
    };
    let checks = table.checks.iter().map(|check| (check.id.0, &*check.name));
    let keys = table.foreign_keys.iter().map(|key| (key.id.0, &*key.name));
    let indexes = table.relations().map(|index| (index.oid, index.name));
    let (_, name) = checks
        .chain(keys)
        .chain(indexes)
        .find(|own| own.0 == id.0)?;
    Some(format!(
        "CONSTRAINT {} ON {}",
        quote(name),
        table.qualified()
    ))
}
