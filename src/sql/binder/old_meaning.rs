//! Refuses a schema whose rows and index entries were computed by the rules of a version before
//! 0.5.0. Version 0.5.0 still applies those rules to such a schema, and this version cannot.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::partition::KeyPart;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::binding::Binding;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::{old_rules, stored, visit};

use crate::expression::standalone::bind;
use crate::{Binder, constant_context};

/// Fails with 55000 if an index, a check, a generated column or a partition key would change its
/// meaning in this version.
pub fn check(schema: &Arc<Schema>) -> Result<()> {
    let context = constant_context(schema);
    let binding = Binding {
        schema,
        system: &context.system,
        context: &context,
    };
    for table in schema.tables.values() {
        for (kind, name, sql) in definitions(table, schema) {
            if has_old_meaning(sql, table, &binding) {
                return Err(refusal(kind, name));
            }
        }
    }
    for domain in schema.types.values() {
        for check in &domain.checks {
            if has_old_meaning(&check.expression, &domain.value_table(), &binding) {
                return Err(refusal("check constraint", &check.name));
            }
        }
    }
    Ok(())
}

/// The expressions on which a table's rows depend, each with the kind and the name of its object.
fn definitions<'a>(
    table: &'a Table,
    schema: &'a Schema,
) -> Vec<(&'static str, &'a str, &'a StoredSql)> {
    let mut all = Vec::new();
    for index in &table.indexes {
        let expressions = index.computed_expressions();
        all.extend(expressions.map(|sql| ("index", index.name.as_str(), sql)));
    }
    for check in &table.checks {
        all.push(("check constraint", check.name.as_str(), &check.expression));
    }
    for column in &table.columns {
        if let Some(sql) = &column.generated {
            all.push(("generated column", column.name.as_str(), sql));
        }
    }
    if let Some(key) = schema.partition_key(table.id) {
        for part in &key.parts {
            if let KeyPart::Expression(sql, _) = part {
                all.push(("the partition key of table", table.name.as_str(), sql));
            }
        }
    }
    all
}

/// Version 0.5.0 marks each new expression that the old rules would bind differently. So such an
/// expression without the mark is older.
fn has_old_meaning(sql: &StoredSql, table: &Arc<Table>, binding: &Binding<'_>) -> bool {
    // A routine, a domain or a composite type may have changed since the expression was stored.
    let mut uses_user_type = |part: &Expression| {
        matches!(part.kind, ExpressionKind::Checked { .. }) || part.ty.element().is_composite()
    };
    if sql.is_marked() || sql.has_calls() {
        return false;
    }
    let text = stored::text(sql, Some(table), binding.schema);
    let mut binder = Binder::new(binding, &text, &[]);
    // An expression that needs a session cannot be bound here, and decides nothing on a replica.
    let Ok((bound, _)) = bind(&mut binder, &text, table) else {
        return false;
    };
    !visit::any(&bound, &mut uses_user_type)
        && (binder.has_split_in_list || old_rules::changes_meaning(&bound))
}

fn refusal(kind: &str, name: &str) -> Error {
    let message = format!(
        "{kind} \"{name}\" was created before pyql 0.5.0, and would change its meaning in this \
         version: run pg_dump on its database with pyql 0.5.0, and load the dump into a new database"
    );
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
