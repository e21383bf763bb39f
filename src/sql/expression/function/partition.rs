//! The functions that describe partitioned tables and indexes.

use pyql_base::error::Result;
use pyql_catalog::partition::KeyPart;
use pyql_catalog::schema::Schema;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::{Row, Value};

use super::definition::{Definition, rows, scalar};
use super::partition_text::{condition_text, part_text};
use super::{Call, deparse_stored};
use crate::context::Context;

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("pg_get_partkeydef", fn(Call, oid) -> text, |call, oid| {
        Ok(key_text(TableId(oid as u32), call.context))
    }).stable(),
    scalar!("pg_get_partition_constraintdef", fn(Call, oid) -> raw<text>, |call, oid| {
        let context = call.context;
        let id = TableId(oid as u32);
        let table = context.schema.table(id).map(|table| &**table);
        let shown =
            |text: String| Value::text(deparse_stored::expression(&text, table, context, false).text);
        Ok(condition_text(&context.schema, id).map_or(Value::Null, shown))
    }).stable(),
    scalar!("pg_partition_root", fn(Call, regclass) -> raw<regclass>, |call, oid| {
        let root = lineage(&call.context.schema, oid).pop();
        Ok(root.map_or(Value::Null, Member::oid))
    }).stable(),
    rows!("pg_partition_ancestors", fn(Call, regclass) -> (relid: regclass), |call, oid| {
        let all = lineage(&call.context.schema, oid);
        Ok(all.into_iter().map(|member| vec![member.oid()]).collect())
    }).stable(),
    rows!(
        "pg_partition_tree",
        fn(Call, regclass) -> (
            relid: regclass, parentrelid: regclass, isleaf: bool, level: int4
        ),
        tree,
    ).stable(),
]];

/// A table or one of its indexes.
#[derive(Clone, Copy)]
struct Member {
    table: TableId,
    index: Option<ObjectId>,
}

impl Member {
    fn oid(self) -> Value {
        Value::Int(self.index.map_or(self.table.0, |index| index.0).into())
    }

    fn lineage(self, schema: &Schema) -> Vec<Member> {
        match self.index {
            None => schema
                .lineage(self.table)
                .map(|table| Member { table, index: None })
                .collect(),
            Some(index) => {
                let all = schema.object_lineage(self.table, index);
                all.map(|(table, index)| Member {
                    table,
                    index: Some(index),
                })
                .collect()
            }
        }
    }
}

/// Returns the partition key as the SQL after PARTITION BY.
pub fn key_text(id: TableId, context: &Context) -> Option<String> {
    let (key, table) = context
        .schema
        .partition_key(id)
        .zip(context.schema.table(id))?;
    let parts = key.parts.iter().map(|part| match part {
        KeyPart::Column(_) => part_text(table, part, &context.schema),
        KeyPart::Expression(text, _) => {
            match deparse_stored::definition(text, Some(table), context, false) {
                shown if shown.is_call => shown.text,
                shown => format!("({})", shown.text),
            }
        }
    });
    let strategy = key.strategy.name().to_uppercase();
    let parts = parts.collect::<Vec<_>>();
    Some(format!("{strategy} ({})", parts.join(", ")))
}

/// A relation and those above it. Empty unless it is partitioned or a partition.
fn lineage(schema: &Schema, oid: i64) -> Vec<Member> {
    let mut tables = schema
        .partitioning
        .keys()
        .filter_map(|id| schema.table(*id));
    let table = tables.find(|table| {
        table
            .relations()
            .any(|relation| i64::from(relation.oid) == oid)
    });
    let Some(table) = table.map(|table| table.id) else {
        return Vec::new();
    };
    let index = (i64::from(table.0) != oid).then_some(ObjectId(oid as u32));
    let all = Member { table, index }.lineage(schema);
    if all.len() > 1 || schema.is_partitioned(table) {
        all
    } else {
        Vec::new()
    }
}

fn tree(call: &Call<'_>, oid: i64) -> Result<Vec<Row>> {
    let schema = &*call.context.schema;
    let Some(&top) = lineage(schema, oid).first() else {
        return Ok(Vec::new());
    };
    let mut rows = Vec::new();
    for table in schema.partition_tree(top.table) {
        let indexes = schema
            .table(table)
            .into_iter()
            .flat_map(|table| table.relations().skip(1));
        let indexes = indexes.map(|index| Some(ObjectId(index.oid)));
        for index in [None].into_iter().chain(indexes) {
            let above = Member { table, index }.lineage(schema);
            if let Some(level) = above
                .iter()
                .position(|ancestor| ancestor.oid() == top.oid())
            {
                rows.push(vec![
                    above[0].oid(),
                    above.get(1).map_or(Value::Null, |parent| parent.oid()),
                    Value::Bool(!schema.is_partitioned(table)),
                    Value::Int(level as i64),
                ]);
            }
        }
    }
    Ok(rows)
}
