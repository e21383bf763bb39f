//! Takes the definitions of a source from its server.

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::source::OmittedColumn;
use pyql_catalog::source::Phase;
use pyql_db_server::connection::Result;
use pyql_engine::source::message::Scope;
use pyql_introspection::definitions::{
    Definition, Growth, Importance, ImportedTable, MaterializedView, Report,
};
use pyql_plan::Planner;
use pyql_source::engine::Queries;
use pyql_source::import::Draft;
use pyql_source::state;
use pyql_types::Type;
use pyql_types::name::{joined, quote};

use super::added::Attributes;
use super::capture::IDENTITIES;
use super::connection::SourceConnection;
use super::queries::{self, COMMON};
use super::{access, closure, large_objects, opaque, outlines, server_objects};
use crate::locale::{LOCALE, locale};

/// The tables to import, by their flat names; all if there are none.
#[derive(Clone, Copy)]
pub(super) struct Chosen<'a>(pub(super) &'a [String]);

impl Chosen<'_> {
    /// Whether an object of this table, or of none if the name is empty, is imported.
    pub(super) fn has(self, table: &str) -> bool {
        self.0.is_empty() || table.is_empty() || self.0.iter().any(|other| other == table)
    }
}

/// A row of [`queries::COLUMNS`].
type ListedColumn = [String; 10];

pub(super) async fn read(
    connection: &mut SourceConnection,
    scope: &Scope,
    planner: Planner,
) -> Result<Draft> {
    let chosen = Chosen(&scope.chosen);
    let mut draft = match connection.texts::<4>(LOCALE).await?.first() {
        Some(listed) => in_locale(listed, planner),
        None => Draft::new(planner),
    };
    let columns = columns_by_table(connection).await?;
    let access = access::read(connection, scope, draft.report()).await?;
    draft.set_access(access);
    let foreign = closure::check(connection, chosen, draft.report()).await?;
    let mut first = objects(connection, queries::BEFORE_TABLES, chosen).await?;
    first.retain(|definition| !foreign.contains(&definition.object));
    server_objects::define(connection, &mut first, &mut draft).await?;
    first.extend(objects(connection, queries::OPERATORS_AND_CASTS, chosen).await?);
    draft.offer(first);
    let mut types = opaque::NeededTypes::read(connection, chosen).await?;
    let tables = connection
        .texts::<14>(&format!("{COMMON}{}", queries::TABLES))
        .await?;
    check_chosen(chosen, &tables, draft.report());
    let attributes = Attributes::read(connection).await?;
    let imported = tables.iter().filter(|table| chosen.has(&table[1]));
    let by_name: BTreeMap<&str, &[ListedColumn]> = tables
        .iter()
        .filter_map(|table| Some((table[5].as_str(), columns.get(&table[0])?.as_slice())))
        .collect();
    let columns_of = |name: &str| by_name.get(name).copied().unwrap_or_default();
    let links = inheritance(connection, scope, draft.report()).await?;
    let needs: Vec<_> = links.iter().cloned().chain(types.row_types()).collect();
    for table in in_order(imported.collect(), &columns, &needs) {
        types.declare(&table[1], &mut draft);
        // A new column of a parent would be added to its children a second time.
        let may_grow = !links.iter().flatten().any(|name| *name == table[2]);
        add_table(
            &mut draft,
            table,
            [columns_of(&table[5]), columns_of(&table[9])],
            connection.session.version(),
            (scope, may_grow.then_some(&attributes)),
        );
    }
    add_numberings(connection, &mut draft).await?;
    draft.offer(objects(connection, queries::BEFORE_ROWS, chosen).await?);
    large_objects::define(connection, scope, &mut draft).await?;
    draft.begin_after_rows();
    draft.offer(objects(connection, queries::AFTER_ROWS, chosen).await?);
    let mut names = objects(connection, queries::ATTACHED_INDEXES, chosen).await?;
    names.retain(|name| draft.is_changed_by(&name.create));
    draft.offer(names);
    draft.offer(storage_options(connection, chosen).await?);
    server_objects::report_unapproved(connection, &mut draft);
    add_materialized(connection, &mut draft).await?;
    draft.found.outlines = outlines::read(connection, chosen).await?;
    Ok(draft)
}

async fn columns_by_table(
    connection: &mut SourceConnection,
) -> Result<BTreeMap<String, Vec<ListedColumn>>> {
    let mut columns: BTreeMap<String, Vec<ListedColumn>> = BTreeMap::new();
    for column in connection
        .texts::<10>(&format!("{COMMON}{}", queries::COLUMNS))
        .await?
    {
        columns.entry(column[0].clone()).or_default().push(column);
    }
    Ok(columns)
}

/// Refuses the chosen names that are no tables, or only partitions.
fn check_chosen(chosen: Chosen<'_>, tables: &[[String; 14]], report: &mut Report) {
    for name in chosen.0 {
        let reason = match tables.iter().find(|table| table[2] == *name) {
            None if large_objects::is_storage(name) => continue,
            None => Report::NO_SUCH_TABLE.to_owned(),
            Some([_, root, ..]) if !chosen.has(root) => {
                format!("it is a partition of table {root}. Import that table.")
            }
            Some(_) => continue,
        };
        report.refusals.push(format!("table {name}: {reason}"));
    }
}

/// Returns the flat names of each inheriting table and of its parent. Refuses those that cannot be imported.
async fn inheritance(
    connection: &mut SourceConnection,
    scope: &Scope,
    report: &mut Report,
) -> Result<Vec<[String; 2]>> {
    let chosen = Chosen(&scope.chosen);
    let links = connection
        .texts::<2>(&format!("{COMMON}{}", queries::INHERITANCE))
        .await?;
    for [child, parent] in &links {
        match (chosen.has(child), chosen.has(parent)) {
            (true, false) => report.refusals.push(format!(
                "table {child}: it inherits from table {parent}, which is not imported. Import both."
            )),
            (false, true) => report.cutover_obstacles.push(format!(
                "table {parent}: writes to it would reach table {child}, which inherits from it and is not imported. End the inheritance."
            )),
            _ => {}
        }
    }
    Ok(links)
}

async fn add_numberings(connection: &mut SourceConnection, draft: &mut Draft) -> Result<()> {
    let query = format!("{COMMON}{}", queries::NUMBERINGS);
    let rows = connection.texts(&query).await?.into_iter();
    let mut all: BTreeMap<_, _> = rows.map(|[table, clause]| (table, clause)).collect();
    for definition in &mut draft.found.before_rows {
        definition.numbering = all.remove(&definition.object).unwrap_or_default();
    }
    Ok(())
}

async fn add_materialized(connection: &mut SourceConnection, draft: &mut Draft) -> Result<()> {
    let views = format!("{COMMON}{}", queries::MATERIALIZED);
    for [namespace, name, qualified, version, readable, populated] in
        connection.texts(&views).await?
    {
        let found = &mut draft.found;
        let is_readable = readable == "t";
        found
            .populated
            .extend((populated == "t").then(|| qualified.clone()));
        found.materialized.push(MaterializedView {
            namespace,
            name,
            qualified,
            version,
            is_readable,
        });
    }
    Ok(())
}

/// Puts each table after its parent, and after the tables whose row types its columns have.
fn in_order<'t>(
    mut open: Vec<&'t [String; 14]>,
    columns: &BTreeMap<String, Vec<ListedColumn>>,
    links: &[[String; 2]],
) -> Vec<&'t [String; 14]> {
    let mut ordered = Vec::new();
    loop {
        let missing: BTreeSet<&str> = open.iter().map(|&table| table[5].as_str()).collect();
        let flat: BTreeSet<&String> = open.iter().map(|&table| &table[2]).collect();
        let children = links.iter().filter(|[_, parent]| flat.contains(parent));
        let children: BTreeSet<&String> = children.map(|[child, _]| child).collect();
        let (waiting, ready): (Vec<_>, Vec<_>) = open.into_iter().partition(|table| {
            let mut own = columns.get(&table[0]).into_iter().flatten();
            missing.contains(table[9].as_str())
                || children.contains(&table[2])
                || own.any(|column| missing.contains(column[2].trim_end_matches("[]")))
        });
        if ready.is_empty() {
            return [ordered, waiting].concat();
        }
        ordered.extend(ready);
        open = waiting;
    }
}

/// Begins the definitions of a database with this row of [`LOCALE`].
fn in_locale(listed: &[String; 4], planner: Planner) -> Draft {
    let [provider, of_icu, of_libc, ctype] = listed;
    let name = if provider == "libc" { of_libc } else { of_icu };
    let letters = if provider == "libc" { ctype } else { of_icu };
    let is_ascii = matches!(letters.as_str(), "C" | "POSIX");
    let (mut draft, note) = match locale(listed) {
        Ok(found) if provider == "libc" && found.collator.is_some() => (
            Draft::in_locale(found, planner),
            "is altered outside native mode: texts then sort as with ICU, which differs from the C library mainly for punctuation",
        ),
        Ok(found) if is_ascii => (
            Draft::in_locale(found, planner),
            "is altered: pyql also maps the case of letters outside ASCII, in native mode only in checks and unique indexes. To keep their meaning, write lower(x COLLATE \"C\")",
        ),
        Ok(found) => return Draft::in_locale(found, planner),
        Err(_) => (
            Draft::new(planner),
            "is not carried: texts sort as the pyql database was told to",
        ),
    };
    draft.set_ascii_citext(is_ascii);
    draft
        .report()
        .notes
        .push(format!("the collation {name} of the database {note}"));
    draft
}

async fn storage_options(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
) -> Result<Vec<Definition>> {
    let shard = connection.syntax().shard;
    let identities = if state::exists(connection, shard, "source").await? {
        state::get::<Vec<(u32, String)>>(connection, IDENTITIES).await?
    } else {
        None
    };
    let (_, identities) = identities.unwrap_or_default();
    let oids = joined(identities.iter().map(|(oid, _)| oid.to_string()));
    let query = format!(
        ", captured AS (SELECT unnest('{{{oids}}}'::oid[])){}",
        queries::STORAGE_OPTIONS
    );
    objects(connection, &query, chosen).await
}

async fn objects(
    connection: &mut SourceConnection,
    query: &str,
    chosen: Chosen<'_>,
) -> Result<Vec<Definition>> {
    let rows = connection.texts::<5>(&format!("{COMMON}{query}")).await?;
    let rows = rows.into_iter().filter(|row| chosen.has(&row[0]));
    let definition = |[_, object, create, drop, letters]: [String; 5]| Definition {
        fallback: letters.contains('v').then(|| format!("{create} NOT VALID")),
        is_property: letters.contains('p'),
        importance: match letters.chars().next() {
            Some('r') => Importance::Rule,
            _ => Importance::Usable,
        },
        ..Definition::new(object, create, drop)
    };
    Ok(rows.map(definition).collect())
}

/// The definition of a table as it was without its last `added` columns. `parts` has the definitions of
/// the columns. For a partition it has their names, or nothing if they have the order of the parent.
fn table_definition(
    table: &[String; 14],
    columns: &[ListedColumn],
    parts: &[String],
    added: usize,
) -> Definition {
    let [
        oid,
        _,
        flat,
        _,
        _,
        qualified,
        _,
        file,
        by,
        parent,
        bound,
        key,
        ..,
    ] = table;
    let key = Some(key.clone()).filter(|key| !key.is_empty());
    let parts = parts.iter().take(parts.len().saturating_sub(added));
    let create = if parent.is_empty() {
        format!(
            "CREATE TABLE {qualified} ({}) {by}",
            joined(parts.cloned().chain(key))
        )
    } else {
        let own = key.map_or_else(String::new, |key| format!("({key})"));
        let order = match joined(parts.cloned()) {
            names if names.is_empty() => names,
            names => format!(" COLUMNS ({names})"),
        };
        format!("CREATE TABLE {qualified} PARTITION OF {parent}{order} {own} {bound} {by}")
    };
    // An array with the id of the file, and the number of each column.
    let file = file
        .trim_end_matches('}')
        .rsplitn(added + 1, ',')
        .last()
        .unwrap_or_default();
    let columns = columns.iter().take(columns.len().saturating_sub(added));
    Definition {
        version: format!(
            "{oid} {file}}} {}",
            joined(columns.map(|column| column[1..6].join(" ")))
        ),
        ..Definition::new(
            format!("table {flat}"),
            create,
            format!("DROP TABLE {qualified} CASCADE"),
        )
    }
}

/// What the data cluster has, and what the server knows of added columns unless the table is copied again
/// for them.
type Known<'a> = (&'a Scope, Option<&'a Attributes>);

/// The data cluster's table, if it was imported earlier.
fn known_table<'s>(table: &[String; 14], schema: &'s Schema) -> Option<&'s Table> {
    let [_, _, _, namespace, name, ..] = table;
    let found: &Table = schema.table_named(schema.namespace_named(namespace)?, name)?;
    Some(found)
}

fn growth(
    table: &[String; 14],
    columns: &[ListedColumn],
    parts: &[String],
    (scope, attributes): Known<'_>,
) -> Option<Growth> {
    let qualified = &table[5];
    let schema = &*scope.known;
    let known = known_table(table, schema)?;
    let is_new =
        |column: &ListedColumn| column[4].is_empty() && known.column_named(&column[1]).is_none();
    let added = &columns[columns.iter().position(is_new)?..];
    let mut declared = parts.iter().skip(parts.len().saturating_sub(added.len()));
    let mut growth = Growth::default();
    for [_, name, _, not_null, _, _, identity, ..] in added {
        let attribute = attributes.and_then(|all| all.added(schema, known, name));
        let Some(attribute) = attribute.filter(|attribute| {
            identity.is_empty() && (attribute.fill.is_some() || not_null != "t")
        }) else {
            return Some(Growth::default());
        };
        if let Some(part) = declared.next()
            && table[9].is_empty()
        {
            growth.add_column(qualified, name, part, attribute.fill.as_deref());
        }
    }
    growth.from = Some(table_definition(table, columns, parts, added.len()).hash());
    Some(growth)
}

fn add_table(
    draft: &mut Draft,
    table: &[String; 14],
    [columns, of_parent]: [&[ListedColumn]; 2],
    version: i32,
    known: Known<'_>,
) {
    let [
        _,
        _,
        flat,
        namespace,
        name,
        _,
        persistence,
        ..,
        parent,
        _,
        key,
        rows,
        bytes,
    ] = table;
    let object = format!("table {flat}");
    let parts = if parent.is_empty() {
        table_parts(draft, table, columns, known)
    } else {
        partition_parts(draft, table, [columns, of_parent], known.0)
    };
    // The server refuses to update a published table that it must identify by such a column.
    let is_virtual = version >= 18
        && key.is_empty()
        && parent.is_empty()
        && columns.iter().any(|column| column[5] == "v");
    let is_streamed = persistence == "p" && !is_virtual;
    if !is_streamed {
        draft.report().notes.push(format!("{object} is not followed, since the server does not send its changes: each cutover copies it again"));
    }
    let definition = Definition {
        growth: growth(table, columns, &parts, known),
        ..table_definition(table, columns, &parts, 0)
    };
    let omitted_columns = omitted_columns(draft.report(), &object, columns);
    let imported = ImportedTable {
        object,
        namespace: namespace.clone(),
        name: name.clone(),
        is_streamed,
        rows: rows.parse().unwrap_or(0),
        bytes: bytes.parse().unwrap_or(0),
        omitted_columns,
    };
    draft.add_table(&definition, imported);
}

/// The generated columns of a table that the report leaves out.
fn omitted_columns(report: &Report, table: &str, columns: &[ListedColumn]) -> Vec<OmittedColumn> {
    let generated = columns.iter().filter(|column| !column[4].is_empty());
    let omitted = generated.filter_map(|[_, name, declared, ..]| {
        report.omission_of(&format!("generated column {name} of {table}"))?;
        let is_known = Type::named(declared).is_some_and(|ty| ty.is_storable());
        let ty = if is_known { declared } else { "text" };
        Some(OmittedColumn {
            name: name.clone(),
            definition: format!("{} {ty}", quote(name)),
        })
    });
    omitted.collect()
}

/// Whether an import may copy a table again, since the source accepts the writes.
fn can_copy_again(scope: &Scope) -> bool {
    let mut sources = scope.known.sources();
    sources.all(|source| !matches!(source.phase, Phase::Serving | Phase::CuttingBack))
}

/// The parts of a [`table_definition`]. Columns that 0.5.0 has imported as text stay so, unless
/// the source has changed the table in a way for which it is copied again.
fn table_parts(
    draft: &mut Draft,
    table: &[String; 14],
    columns: &[ListedColumn],
    known: Known<'_>,
) -> Vec<String> {
    let (scope, _) = known;
    let object = format!("table {}", table[2]);
    let earlier = known_table(table, &scope.known);
    if columns
        .iter()
        .any(|column| column[2] != "text" && was_text(earlier, column))
    {
        let report = draft.report().clone();
        let parts = column_definitions(draft, &object, columns, scope, earlier);
        let hash = match growth(table, columns, &parts, known) {
            Some(growth) => growth.from,
            None => Some(table_definition(table, columns, &parts, 0).hash()),
        };
        let mut sources = scope.known.sources();
        let imported = sources.find_map(|source| source.imported.get(&object));
        if !can_copy_again(scope) || imported.map(|imported| imported.hash) == hash {
            return parts;
        }
        *draft.report() = report;
    }
    column_definitions(draft, &object, columns, scope, None)
}

fn was_text(earlier: Option<&Table>, column: &ListedColumn) -> bool {
    let found = earlier.and_then(|table| table.column_named(&column[1]));
    found.is_some_and(|(_, found)| found.ty == Type::Text)
}

/// The parts of a partition's [`table_definition`].
fn partition_parts(
    draft: &mut Draft,
    table: &[String; 14],
    [columns, of_parent]: [&[ListedColumn]; 2],
    scope: &Scope,
) -> Vec<String> {
    let names = || columns.iter().map(|column| &column[1]);
    // Version 0.5.0 has given each partition the order of its parent.
    let has_other_order = known_table(table, &scope.known).is_some_and(|earlier| {
        let positions = names().filter_map(|name| Some(earlier.column_named(name)?.0));
        !positions.is_sorted()
    });
    if has_other_order && !can_copy_again(scope) {
        draft.report().leave_out(
            &format!("the order of the columns of table {}", table[2]),
            Importance::Usable,
            "as in pyql 0.5.0, it is the order of the parent",
            "",
        );
        return Vec::new();
    }
    if names().eq(of_parent.iter().map(|column| &column[1])) {
        return Vec::new();
    }
    names().map(|name| quote(name)).collect()
}

/// The columns as CREATE TABLE has them. Those that a data cluster cannot compute are left out,
/// which needs consent, since `SELECT *` silently lacks them.
fn column_definitions(
    draft: &mut Draft,
    table: &str,
    columns: &[ListedColumn],
    scope: &Scope,
    known: Option<&Table>,
) -> Vec<String> {
    let typed: Vec<_> = columns
        .iter()
        .map(|column| {
            let ty = unknown_type(draft, table, column, was_text(known, column))
                .unwrap_or_else(|| carried_type(draft, table, column));
            format!("{} {ty}", quote(&column[1]))
        })
        .collect();
    let plain = typed
        .iter()
        .zip(columns)
        .filter(|(_, column)| column[4].is_empty());
    let plain = joined(plain.map(|(typed, _)| typed.clone()));
    let mut parts = Vec::new();
    for (typed, [_, name, _, not_null, generated, _, identity, ..]) in typed.iter().zip(columns) {
        let mut part = format!(
            "{typed}{} {identity}",
            if not_null == "t" { " NOT NULL" } else { "" }
        );
        if !generated.is_empty() {
            part += &format!("GENERATED ALWAYS AS ({generated}) STORED");
            let is_known = known.is_some_and(|table| table.column_named(name).is_some());
            let may_follow = !scope.lacks_embedded && !is_known;
            if let Some(reason) = not_generated(draft, &format!("{plain}, {part}"), may_follow) {
                let object = format!("generated column {name} of {table}");
                draft
                    .report()
                    .leave_out(&object, Importance::Rule, &reason, generated);
                continue;
            }
        }
        parts.push(part);
    }
    parts
}

/// Why a data cluster cannot compute the last of these columns.
fn not_generated(draft: &Draft, columns: &str, may_follow: bool) -> Option<String> {
    if let Err(error) = draft.accepts(&format!("CREATE TABLE {PROBE} ({columns})")) {
        return Some(error.message().to_owned());
    }
    // A change stream lacks generated values, and a followed source evaluates no calls.
    (may_follow && draft.is_generated_by_server(columns)).then(|| {
        "only PostgreSQL can compute it, which works behind pyql proxy but not in a move".to_owned()
    })
}

/// The name of the table with which columns are tried.
const PROBE: &str = "public.\"pyql probe\"";

/// The kind of the findings about columns whose type pyql does not know.
const UNKNOWN_TYPE: &str = "unknown-type";

/// The type that a column gets if pyql does not know the source's type. `None` for a known type.
fn unknown_type(
    draft: &mut Draft,
    table: &str,
    column: &ListedColumn,
    was_text: bool,
) -> Option<String> {
    let [_, name, declared, ..] = column;
    if Type::named(declared).is_some_and(|ty| ty.is_storable()) {
        return None;
    }
    let ty = draft.column_type(declared);
    let is_opaque = ty.as_ref().is_some_and(|ty| ty.opaque_part().is_some());
    // Version 0.5.0 has imported such columns as text. They stay so, since their rows are there.
    let stays_text = was_text
        && ty.as_ref().is_none_or(|ty| {
            let tables = draft.schema().tables.values();
            let mut rows = tables.filter_map(|table| table.row_type_oid());
            is_opaque || rows.any(|oid| ty.contains(oid))
        });
    if stays_text {
        if column[9] == "p" {
            refuse_partitions(draft, table, name);
        }
        let text = format!(
            "column {name} of {table} is altered: as in pyql 0.5.0, it has the text of its type {declared}, so comparisons can miss rows, and invalid values are not refused"
        );
        draft.report().notes.push(text);
        return Some("text".to_owned());
    }
    if let Some(opaque) = ty.as_ref().and_then(Type::opaque_part)
        && draft.schema().provider_of_type(opaque).is_none()
    {
        let unknown = opaque.catalog_name();
        let text = format!(
            "column {name} of {table} needs type {unknown}, which pyql does not know: you can read and copy its values, but not enter, compare or sort them. To work on their text, change the column's type to text"
        );
        draft.report().ask_consent(UNKNOWN_TYPE, &unknown, text);
    }
    (is_opaque || ty.is_none()).then(|| declared.clone())
}

fn refuse_partitions(draft: &mut Draft, table: &str, column: &str) {
    draft.report().refusals.push(format!(
        "{table}: it is partitioned by column {column}, whose values pyql compares in another way, so queries would miss rows. Change its type or collation."
    ));
}

/// The type that a column gets, with its collation.
fn carried_type(draft: &mut Draft, table: &str, column: &ListedColumn) -> String {
    let [_, name, declared, .., collation, is_deterministic, key] = column;
    let accepts = |draft: &Draft, ty: &str| draft.column_type(ty).is_some();
    let lacks_order = |draft: &Draft| match collation.as_str() {
        "" => !is_deterministic.is_empty() && draft.found.locale.is_none(),
        _ => is_deterministic == "f" || !accepts(draft, &format!("{declared} COLLATE {collation}")),
    };
    if key == "p" && lacks_order(draft) {
        refuse_partitions(draft, table, name);
    }
    let collated = format!("{declared} COLLATE {collation}");
    let own = if collation.is_empty() {
        declared
    } else {
        &collated
    };
    let (ty, how) = match (key.as_str(), is_deterministic == "f") {
        ("k", true) if !declared.ends_with("[]") => (
            citext(draft),
            "in a key it is citext, which ignores only case, so the source may refuse new keys",
        ),
        _ if collation.is_empty() || accepts(draft, own) => return own.clone(),
        (_, true) if !declared.ends_with("[]") => (citext(draft), "as citext it ignores only case"),
        _ => (declared.clone(), "it has the locale of the database"),
    };
    let report = draft.report();
    let list = if key.is_empty() {
        &mut report.notes
    } else {
        &mut report.set_aside
    };
    list.push(format!(
        "the collation of column {name} of {table} is not carried: {how}"
    ));
    ty
}

/// The name of the type `citext`, whose extension is added if it is missing.
fn citext(draft: &mut Draft) -> String {
    if !draft.schema().extensions.contains_key("citext") {
        // The type then only stands in for collations, which know all letters.
        draft.set_ascii_citext(false);
        draft.offer([Definition::citext()]);
    }
    let namespace = draft.schema().namespace_of(Some("citext"));
    namespace.unwrap_or_default().qualify("citext")
}
