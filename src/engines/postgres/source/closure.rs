//! Refuses a list of tables that foreign keys, triggers or sequences connect with other tables.

use pyql_db_server::connection::Result;
use pyql_introspection::ForeignTrigger;
use pyql_introspection::closure::crossing_triggers;
use pyql_introspection::definitions::Report;
use pyql_source::shard_tables;

use super::connection::SourceConnection;
use super::definitions::Chosen;
use super::queries::COMMON;

/// The foreign keys, each with the tables at its ends.
const REFERENCES: &str = "
    SELECT c.root, p.root, format('constraint %s of table %s', conname, coalesce(c.flat, conrelid::regclass::text))
    FROM pg_constraint LEFT JOIN relations c ON c.oid = conrelid LEFT JOIN relations p ON p.oid = confrelid
    WHERE contype = 'f' AND conparentid = 0
        AND NOT EXISTS (SELECT FROM mirrored WHERE classid = 'pg_class'::regclass AND objid IN (conrelid, confrelid))";

/// Each sequence with the tables that own it, or use it in a default of a column or of its domain.
const SEQUENCES: &str = "
    SELECT DISTINCT s.flat, t.root FROM (
        SELECT refobjid, adrelid FROM pg_depend JOIN pg_attrdef d ON (classid, objid) = (d.tableoid, d.oid) AND refclassid = 'pg_class'::regclass
        UNION SELECT refobjid, attrelid FROM pg_depend JOIN pg_attribute ON atttypid = objid AND NOT atthasdef
            WHERE classid = 'pg_type'::regclass AND refclassid = 'pg_class'::regclass
        UNION SELECT objid, refobjid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = classid
    ) AS uses (sequence, relation)
    JOIN named s ON s.oid = sequence AND s.relkind = 'S' JOIN relations t ON t.oid = relation AND t.root IS NOT NULL ORDER BY 1, 2";

/// The columns of the foreign keys to tables with a write fence from tables without the same fence.
pub(super) const OUTSIDE_KEYS: &str = "
    SELECT k.oid, cn.nspname, c.relname,
        CASE WHEN has_schema_privilege(cn.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') AND NOT row_security_active(c.oid)
            THEN pg_catalog.format('%I.%I', cn.nspname, c.relname) END, pn.nspname, p.relname,
        (SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum = own),
        (SELECT attname FROM pg_attribute WHERE attrelid = p.oid AND attnum = other)
    FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid JOIN pg_namespace cn ON cn.oid = c.relnamespace
    JOIN pg_class p ON p.oid = confrelid JOIN pg_namespace pn ON pn.oid = p.relnamespace CROSS JOIN unnest(conkey, confkey) AS u (own, other)
    JOIN pg_trigger fence ON fence.tgrelid = p.oid AND fence.tgname = '_pyql_guard'
    WHERE contype = 'f' AND NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgfoid = fence.tgfoid)
    ORDER BY 1";

const TABLES: &str = " SELECT flat, root FROM relations WHERE root IS NOT NULL";

const TRIGGERS: &str = "
    SELECT tgname, flat, prosrc FROM pg_trigger JOIN named c ON c.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid
    WHERE NOT tgisinternal AND tgparentid = 0 AND tgenabled <> 'D' AND tgname !~ '^_pyql_' ORDER BY 2, 1";

const ROUTINES: &str = "
    SELECT proname, CASE prosrc WHEN '' THEN pg_get_functiondef(p.oid) ELSE prosrc END
    FROM pg_proc p JOIN spaces n ON n.oid = pronamespace";

/// Reports what crosses the border of the imported tables. Returns the sequences that only other
/// tables or shards use, as reports name them.
pub(super) async fn check(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
    report: &mut Report,
) -> Result<Vec<String>> {
    let is_imported = |table: &str| !table.is_empty() && chosen.has(table);
    for [child, parent, object] in connection.texts(&format!("{COMMON}{REFERENCES}")).await? {
        if is_imported(&child) != is_imported(&parent) {
            report.add_crossing_key(&object, !child.is_empty() && !parent.is_empty());
        }
    }
    let mut foreign = Vec::new();
    for [name, holder] in shard_tables::taken_sequences(connection).await? {
        report.notes.push(format!(
            "sequence {name} is not carried: {holder} draws its numbers"
        ));
        foreign.push(format!("sequence {name}"));
    }
    let tables = connection.texts::<2>(&format!("{COMMON}{TABLES}")).await?;
    let tables: Vec<_> = tables
        .into_iter()
        .map(|[flat, root]| (flat, chosen.has(&root)))
        .collect();
    if tables.iter().all(|table| table.1) {
        return Ok(foreign);
    }
    let uses = connection
        .texts::<2>(&format!("{COMMON}{SEQUENCES}"))
        .await?;
    for users in uses.chunk_by(|one, other| one[0] == other[0]) {
        match [true, false].map(|side| users.iter().find(|user| chosen.has(&user[1]) == side)) {
            [Some([sequence, inside]), Some([_, outside])] => report.refusals.push(format!(
                "sequence {sequence}: it numbers the tables {inside} and {outside}, and only one of them is imported. Import both, or give each its own sequence."
            )),
            [None, Some([sequence, _])] => foreign.push(format!("sequence {sequence}")),
            _ => {}
        }
    }
    let triggers = connection
        .texts::<3>(&format!("{COMMON}{TRIGGERS}"))
        .await?;
    let triggers: Vec<_> = triggers
        .into_iter()
        .map(|[name, table, body]| ForeignTrigger {
            name,
            table,
            body,
            ..ForeignTrigger::default()
        })
        .collect();
    let routines = connection
        .texts::<2>(&format!("{COMMON}{ROUTINES}"))
        .await?;
    report
        .refusals
        .extend(crossing_triggers(&tables, &triggers, &routines));
    Ok(foreign)
}
