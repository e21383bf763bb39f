//! Lists the parts of a source's catalog, so that their direct changes are followed.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use pyql_catalog::privilege::{Kind, Privileges};
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_introspection::access::Target;
use pyql_introspection::parts::{GrantPart, Part, PartKind};
use pyql_macros::boxed_async;
use pyql_source::engine::Queries;
use pyql_source::state;
use pyql_source::watch::{GROUPS, OwnTraces, Watch, WrittenPart};
use pyql_types::id::TableId;
use pyql_types::name::joined;

use super::connection::{SourceConnection, text};
use super::fence::{SET_ASIDE, TRIGGERS};
use super::requirements::may_silence_triggers;

const PARTS: &str = include_str!("parts.sql");

/// For each group, a text that changes whenever one of its parts may have: a row of a catalog then has a
/// new `xmin`. The names of schemas and roles are in the parts of all groups.
const STAMPS: &str = "
    SELECT part_group, concat_ws(' ', stamp, pg_postmaster_start_time(),
        (SELECT sum(hashtextextended(concat(oid, ' ', xmin), 0)) FROM pg_namespace WHERE nspname !~ '^pg_'),
        (SELECT sum(hashtextextended(r::text, 0)) FROM pg_roles r), (SELECT sum(hashtextextended(m::text, 0)) FROM pg_auth_members m),
        (SELECT sum(xmin::text::int8) FROM pg_default_acl), (SELECT xmin FROM pg_database WHERE datname = current_database()))
    FROM generate_series(0::int8, $groups - 1) AS part_group LEFT JOIN (
        SELECT home::int8 % $groups, concat(count(*), ' ', sum(writer::text::int8)) FROM (
            SELECT oid, xmin FROM pg_class WHERE relpersistence <> 't' AND relkind IN ('r', 'p', 'v', 'm', 'S')
            UNION ALL SELECT attrelid, xmin FROM pg_attribute WHERE attnum > 0
            UNION ALL SELECT reltype, a.xmin FROM pg_attribute a JOIN pg_class c ON c.oid = attrelid WHERE relkind = 'c'
            UNION ALL SELECT adrelid, xmin FROM pg_attrdef
            UNION ALL SELECT greatest(conrelid, contypid), xmin FROM pg_constraint
            UNION ALL SELECT indrelid, xmin FROM pg_index
            UNION ALL SELECT inhrelid, xmin FROM pg_inherits
            UNION ALL SELECT tgrelid, xmin FROM pg_trigger
            UNION ALL SELECT ev_class, xmin FROM pg_rewrite
            UNION ALL SELECT polrelid, xmin FROM pg_policy
            UNION ALL SELECT seqrelid, xmin FROM pg_sequence
            UNION ALL SELECT oid, xmin FROM pg_proc
            UNION ALL SELECT oid, xmin FROM pg_type
            UNION ALL SELECT enumtypid, xmin FROM pg_enum
        ) AS written (home, writer) WHERE home >= 16384 GROUP BY 1) AS stamps (part_group, stamp) USING (part_group)";

/// The stamp that each group had when it was last read, with the sum of its digests.
#[derive(Default)]
pub(crate) struct KnownGroups(Mutex<BTreeMap<u32, (String, i64)>>);

/// A row of the query in [`Watch::changed_groups`].
type ListedPart = [String; 15];

impl SourceConnection {
    /// Runs a query in the open transaction with an empty search path, so that the server prints all
    /// schemas, and finds no function of a user. Compiling it would take longer than running it.
    async fn catalog_texts<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        // Restoring the path costs less than finding it again.
        let empty = "SELECT pg_catalog.set_config('pyql.path', pg_catalog.current_setting('search_path'), true); \
            SET LOCAL search_path = ''; SET LOCAL jit = off";
        self.run(empty).await?;
        let rows = self.texts(sql).await?;
        self.run("SELECT set_config('search_path', current_setting('pyql.path'), true)")
            .await?;
        Ok(rows)
    }

    /// Like [`may_silence_triggers`], whose attempt must not fail the open transaction.
    async fn can_silence(&mut self) -> Result<bool> {
        self.run("SAVEPOINT silence").await?;
        let may_silence = may_silence_triggers(self).await?;
        self.run("ROLLBACK TO silence; RELEASE silence").await?;
        Ok(may_silence)
    }

    /// Tells [`PARTS`] which triggers pyql itself has disabled.
    async fn name_set_aside(&mut self) -> Result<()> {
        let stored = state::get::<Vec<[String; 3]>>(self, SET_ASIDE).await?;
        let triggers = stored.unwrap_or_default().1;
        let mut oids = String::new();
        if !triggers.is_empty() {
            let names = triggers
                .iter()
                .map(|[table, name, _]| format!("({}, {})", text(table), text(name)));
            let listed = TRIGGERS.replacen("SELECT ", "SELECT pg_trigger.oid, ", 1);
            let sql = format!(
                "SELECT id FROM ({listed}) AS t (id, relation, name) WHERE (relation, name) IN (VALUES {})",
                joined(names)
            );
            oids = self.catalog_texts::<1>(&sql).await?.concat().join(",");
        }
        let set = format!("SET LOCAL pyql.set_aside = '{{{oids}}}'");
        self.run(&set).await.map(drop)
    }
}

#[boxed_async]
impl Watch for SourceConnection {
    async fn epoch(&mut self) -> Result<String> {
        let entries = text(&self.syntax().own("source"));
        let sql = format!("SELECT {entries}::pg_catalog.regclass::pg_catalog.oid");
        let oid = self.list(&sql).await?.concat();
        Ok(format!("{oid} {}", self.session.version()))
    }

    async fn changed_groups(&mut self, sums: &[i64]) -> Result<BTreeMap<u32, Vec<WrittenPart>>> {
        self.plan_for_scans().await?;
        let seen = |group: u32| sums.get(group as usize).copied().unwrap_or(0);
        let sql = STAMPS.replace("$groups", &GROUPS.to_string());
        let mut stamps = BTreeMap::new();
        for [group, stamp] in self.catalog_texts(&sql).await? {
            let group: u32 = group.parse().unwrap_or(0);
            let known = self.config.groups.0.lock().get(&group).cloned();
            if known.is_none_or(|(known, sum)| known != stamp || sum != seen(group)) {
                stamps.insert(group, stamp);
            }
        }
        if stamps.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.name_set_aside().await?;
        let wanted = format!(
            "{GROUPS} IN ({})",
            joined(stamps.keys().map(u32::to_string))
        );
        let sql = format!(
            "{}, listed AS (SELECT home::int8 % {GROUPS} AS part_group, *, hashtextextended(concat(body), 0) AS hash, \
                 hashtextextended(concat_ws(' ', place, detail, space, name, field, object, body, first, second), 0) & 1099511627775 AS digest FROM parts), \
             summed AS (SELECT part_group, sum(digest) AS total FROM listed GROUP BY 1) \
             SELECT part_group, home, concat(place, ' ', detail), writer, kind, space, name, field, object, removal, hash, digest, first, second, third \
             FROM generate_series(0::int8, {GROUPS} - 1) AS part_group LEFT JOIN summed USING (part_group) LEFT JOIN listed USING (part_group) \
             WHERE part_group % {wanted} AND coalesce(total, 0) <> (ARRAY[{}]::int8[])[part_group + 1]",
            PARTS.replace("$wanted", &wanted),
            joined(sums.iter().map(i64::to_string))
        );
        let rows: Vec<ListedPart> = self.catalog_texts(&sql).await?;
        // Triggers and foreign keys that the agent cannot silence fire in the source.
        let is_silent = rows.iter().any(|row| row[4] == "silenced") && self.can_silence().await?;
        let has_maintain = self.session.version() >= 17;
        let mut groups: BTreeMap<u32, Vec<WrittenPart>> = BTreeMap::new();
        for row in rows {
            let group = groups.entry(row[0].parse().unwrap_or(0)).or_default();
            group.extend(written_part(row, is_silent, has_maintain));
        }
        let mut known = self.config.groups.0.lock();
        for (group, stamp) in stamps {
            let sum = groups.get(&group).map_or(seen(group), |parts| {
                parts.iter().map(|written| written.part.digest).sum()
            });
            known.insert(group, (stamp, sum));
        }
        Ok(groups)
    }

    async fn grown_tables(
        &mut self,
        schema: &Schema,
        shapes: &BTreeMap<TableId, u64>,
    ) -> Result<BTreeSet<TableId>> {
        super::layouts::grown(self, schema, shapes).await
    }

    async fn own_traces(&mut self, writers: &BTreeSet<u32>) -> Result<OwnTraces> {
        // A subtransaction has a later id. No other transaction that is in progress has visible rows.
        let sql = format!(
            "SELECT 'writer', writer FROM unnest(ARRAY[{}]::int8[]) AS writer, LATERAL (SELECT (writer - txid_current()) & 4294967295) AS l (later) \
             WHERE CASE WHEN writer <> 0 AND later < 1000000000 THEN txid_status(txid_current() + later) = 'in progress' END \
             UNION ALL SELECT 'locked', coalesce(relation, objid)::int8 FROM pg_locks \
             WHERE pid = pg_backend_pid() AND locktype IN ('relation', 'object') AND mode = 'AccessExclusiveLock'",
            joined(writers.iter().map(u32::to_string))
        );
        let rows = self.catalog_texts::<2>(&sql).await?;
        let numbers = |wanted: &str| -> BTreeSet<u32> {
            let meant = rows.iter().filter(|[kind, _]| kind == wanted);
            meant
                .filter_map(|[_, number]| number.parse().ok())
                .collect()
        };
        Ok(OwnTraces {
            writers: numbers("writer"),
            locked: numbers("locked"),
        })
    }
}

/// `None` for the row of a group that has no parts.
fn written_part(row: ListedPart, is_silent: bool, has_maintain: bool) -> Option<WrittenPart> {
    let [
        _,
        home,
        id,
        writer,
        word,
        space,
        name,
        column,
        object,
        removal,
        hash,
        digest,
        first,
        second,
        third,
    ] = row;
    let kinds = [
        Kind::Table,
        Kind::Sequence,
        Kind::Routine,
        Kind::Namespace,
        Kind::Type,
    ];
    let future = kinds
        .into_iter()
        .find(|kind| word.starts_with("default ") && name.as_bytes() == [*kind as u8]);
    let subject = match (future, given(space)) {
        (Some(kind), space) => Target::Future(space, kind),
        (None, Some(space)) if word != "default grant" => Target::Relation(space, name),
        (None, _) => Target::Other(name),
    };
    let kind = part_kind(&word, [first, second, third], is_silent, has_maintain);
    let part = Part {
        id,
        home: home.parse().ok()?,
        subject,
        column: given(column),
        object,
        drop: given(removal),
        kind,
        hash: hash.parse().ok()?,
        digest: digest.parse().ok()?,
    };
    let writer = writer.parse().unwrap_or(0);
    Some(WrittenPart { part, writer })
}

fn given(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

fn part_kind(
    word: &str,
    [first, second, third]: [String; 3],
    is_silent: bool,
    has_maintain: bool,
) -> PartKind {
    match word {
        "table" => PartKind::Table(given(first).map(|space| Target::Relation(space, second))),
        "object" => PartKind::Object(first, second),
        "rule" => PartKind::Rule,
        "silenced" if is_silent => PartKind::Rule,
        "silenced" | "enforced" => PartKind::Enforced,
        "policy" => PartKind::Policy,
        "property" => PartKind::Property(first),
        "member" => PartKind::Member {
            name: first,
            renaming: second,
            adding: given(third),
        },
        "column" => PartKind::Column {
            adding: given(first),
            fill: given(second),
            is_not_null: third == "true",
        },
        "file" => PartKind::File,
        "rows" => PartKind::Rows,
        "owner" => PartKind::Owner(first),
        "role" => PartKind::Role(first),
        _ => {
            let granted = third.split(' ').map(|word| word.trim_end_matches('*'));
            let grantable = third.split(' ').filter_map(|word| word.strip_suffix('*'));
            let grant = GrantPart {
                grantee: given(first),
                grantor: given(second),
                privileges: privileges(granted, has_maintain),
                options: privileges(grantable, has_maintain),
            };
            if word == "default revocation" {
                PartKind::Withheld(grant)
            } else {
                PartKind::Grant(grant)
            }
        }
    }
}

/// In a server without MAINTAIN, the other privileges on a table are all that it has.
fn privileges<'a>(words: impl Iterator<Item = &'a str>, has_maintain: bool) -> Privileges {
    let known = words.filter_map(Privileges::named);
    let all = known.fold(Privileges::NONE, |all, privilege| all | privilege);
    if !has_maintain && all == Privileges::OF_TABLE - Privileges::MAINTAIN {
        Privileges::OF_TABLE
    } else {
        all
    }
}
