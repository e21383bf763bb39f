//! Finds what the server alone has of the tables that a restore in place drops.

use pyql_catalog::consent::Finding;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_source::restore::{Restore, loss};

use super::connection::{SourceConnection, text};
use super::publications::OWNERS;
use crate::ddl::table::part_named;

/// The kind, the name and the definition of each part of the table `t`. What a partition has from its
/// parent is listed for the parent.
const PARTS: &str = "
    SELECT 'index', c.relname::text, pg_get_indexdef(c.oid) FROM t, pg_index JOIN pg_class c ON c.oid = indexrelid
    WHERE indrelid = t.oid AND NOT c.relispartition
    UNION ALL SELECT 'constraint', conname, pg_get_constraintdef(x.oid) FROM t, pg_constraint x
    WHERE conrelid = t.oid AND contype IN ('c', 'f') AND conislocal AND conparentid = 0
    UNION ALL SELECT 'trigger', tgname, pg_get_triggerdef(x.oid) FROM t, pg_trigger x
    WHERE tgrelid = t.oid AND NOT tgisinternal AND tgparentid = 0
    UNION ALL SELECT 'rule', rulename, pg_get_ruledef(x.oid) FROM t, pg_rewrite x WHERE ev_class = t.oid
    UNION ALL SELECT 'policy', polname, pg_get_expr(coalesce(polqual, polwithcheck), polrelid) FROM t, pg_policy WHERE polrelid = t.oid
    UNION ALL SELECT 'statistics object', stxname, pg_get_statisticsobjdef(x.oid) FROM t, pg_statistic_ext x WHERE stxrelid = t.oid
    UNION ALL SELECT 'column', attname, format_type(atttypid, atttypmod) FROM t, pg_attribute
    WHERE attrelid = t.oid AND attnum > 0 AND NOT attisdropped
    UNION ALL SELECT 'the default of column', attname, pg_get_expr(adbin, adrelid)
    FROM t, pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE adrelid = t.oid AND attgenerated = ''
    UNION ALL SELECT 'the grants to', coalesce(r.rolname, 'public'), string_agg(DISTINCT g.privilege_type, ', ')
    FROM t, LATERAL (SELECT t.relacl UNION ALL SELECT attacl FROM pg_attribute WHERE attrelid = t.oid) AS lists (list),
        aclexplode(list) AS g LEFT JOIN pg_roles r ON r.oid = g.grantee
    WHERE g.grantee <> t.relowner GROUP BY r.rolname
    UNION ALL SELECT 'its place in publication', pubname, '' FROM t, pg_publication_rel JOIN published p ON p.oid = prpubid
    WHERE prrelid = t.oid";

pub(super) async fn losses(
    connection: &mut SourceConnection,
    restore: Restore<'_>,
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for table in restore.dropped() {
        let common = format!(
            "WITH t AS (SELECT oid, relacl, relowner FROM pg_class WHERE oid = to_regclass({})), \
             published AS (SELECT oid, pubname FROM {OWNERS})",
            text(&table.qualified())
        );
        let parts = connection.texts::<3>(&format!("{common}{PARTS}")).await?;
        for [kind, name, definition] in parts {
            if !name.starts_with("_pyql") && !is_known(&kind, &name, table, restore.before) {
                findings.push(loss(table, &kind, &name, &definition));
            }
        }
        if restore.successor(table).is_none() {
            continue;
        }

        // The new table is in these publications again, because they have its whole schema.
        let sql = format!(
            "{common} SELECT pubname FROM t, published p JOIN pg_publication_tables USING (pubname) \
             WHERE (schemaname, tablename) = ({}, {}) \
             AND NOT EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = t.oid)",
            text(table.namespace.name()),
            text(&table.name)
        );
        for publication in connection.list(&sql).await? {
            let name = table.flat_name();
            let text = format!(
                "the subscribers of publication {publication} keep their rows of table {name}, and get all restored rows as new rows, \
                 which can stop them. Empty their tables first, and give them the restored columns"
            );
            findings.push(Finding::new("stopped-subscribers", &publication, text));
        }
    }
    Ok(findings)
}

/// Whether the data cluster has a part, so that the backup decides about it.
fn is_known(kind: &str, name: &str, table: &Table, schema: &Schema) -> bool {
    let privileges = schema.privileges_of(table.id.0);
    let column = table.column_named(name);
    match kind {
        "index" | "constraint" => part_named(table, name).is_some(),
        "trigger" => schema
            .triggers_of(table.id)
            .iter()
            .any(|own| own.name == name),
        "policy" => privileges.policies.iter().any(|own| own.name == name),
        "statistics object" => schema.objects.values().any(|own| own.name == name),
        "column" => column.is_some(),
        "the default of column" => column.is_none_or(|(_, own)| own.default.is_some()),
        "the grants to" => privileges.holders().any(|role| match role {
            Role::Public => name == "public",
            Role::DatabaseOwner => name == "pg_database_owner",
            Role::User(id) => schema.sources().any(|own| own.role_name(id) == Some(name)),
            Role::Owner => false,
        }),
        _ => false,
    }
}
