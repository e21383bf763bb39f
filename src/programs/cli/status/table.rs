//! The state of a cluster as tables for people.

use clap::Args;
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use pyql_base::terminal::printable;
use serde_json::Value as Json;

const SOURCES: [&str; 6] = ["DATABASE", "SOURCE", "PHASE", "LAG", "RETAINED", "NOTE"];

const TRANSACTIONS: [&str; 9] = [
    "DATABASE",
    "SESSION",
    "PID",
    "USER",
    "STATE",
    "AGE",
    "TABLES",
    "WAITS FOR",
    "BLOCKED BY",
];

const DATABASES: [&str; 6] = [
    "DATABASE",
    "OWNER",
    "IN SYNC",
    "LEADER",
    "NODES",
    "LAST CHANGE",
];

const REPLICAS: [&str; 7] = [
    "DATABASE", "REPLICA", "ENGINE", "ADDRESS", "STATE", "BEHIND", "NOTE",
];

const JOBS: [&str; 6] = ["JOB", "DATABASE", "REPLICA", "STATE", "PROGRESS", "NOTE"];

/// The number of rows that a table has at most, without `--all`.
const ROWS_MAX: usize = 10;

#[derive(Args, Default)]
pub(super) struct Selection {
    /// Shows only the databases whose names contain this text
    #[arg(long, value_name = "TEXT", conflicts_with = "json")]
    filter: Option<String>,
    /// Shows every row. Otherwise a long table shows the ten rows that matter most
    #[arg(long, conflicts_with = "json")]
    all: bool,
}

/// Ranks a row of a table that is too long. Lower ranks come first, and `None` is left out.
type Rank<'a> = &'a dyn Fn(&Json) -> Option<u8>;

impl Selection {
    /// Chooses among rows that belong to databases, and notes how many `nouns` are left out.
    fn choose<'a>(
        &self,
        rows: &'a Json,
        nouns: &str,
        rank: Rank<'_>,
        omitted: &mut Vec<String>,
    ) -> Vec<&'a Json> {
        // The system database has no replicas.
        let mut rows: Vec<_> = rows
            .as_array()
            .into_iter()
            .flatten()
            .filter(|row| row["replicas"] != 0)
            .collect();
        if let Some(filter) = &self.filter {
            let name = |row: &Json| text(row.get("cluster").unwrap_or(&row["name"]));
            rows.retain(|row| name(row).to_lowercase().contains(&filter.to_lowercase()));
        }
        let count = rows.len();
        if !self.all && count > ROWS_MAX {
            rows.retain(|row| rank(row).is_some());
            rows.sort_by_cached_key(|row| (rank(row), cell(row, "name")));
            rows.truncate(ROWS_MAX);
            omitted.push(format!("{} of {count} {nouns}", count - rows.len()));
        }
        rows
    }
}

/// Returns the tables for the answer of a node.
pub(super) fn tables(answer: &str, selection: &Selection) -> serde_json::Result<String> {
    let answer: Json = serde_json::from_str(answer)?;
    let rows = |view: &str| answer[view].as_array().into_iter().flatten();
    let has_places = rows("nodes").any(|row| !place(row).is_empty());
    let places = if has_places { "ZONE AND LABELS" } else { "" };
    let nodes = rows("nodes").map(|row| {
        let [id, address, state, behind] =
            ["id", "address", "state", "behind"].map(|column| cell(row, column));
        [id, address, state, behind, place(row)]
    });
    let warning = answer.get("node").filter(|id| id.is_u64()).map(|id| {
        let node = with_address(id, &answer["nodes"]);
        format!("No leader answers. This is the view of node {node}, which may be out of date:\n")
    });
    let mut tables = vec![
        warning.unwrap_or_default(),
        table(
            ["LEADER", "VOTERS REACHED", "LOG"],
            rows("quorum").map(|row| quorum(row, &answer["nodes"])),
        ),
        table(["NODE", "ADDRESS", "STATE", "BEHIND", places], nodes),
    ];
    tables.extend(database_tables(&answer, selection));
    tables.retain(|table| !table.is_empty());
    Ok(tables.join("\n"))
}

/// The tables that grow with the number of databases.
fn database_tables(answer: &Json, selection: &Selection) -> Vec<String> {
    let rows = |view: &str| answer[view].as_array().into_iter().flatten();
    let mut omitted = Vec::new();
    let mut choose = |view: &str, nouns: &str, rank: Rank<'_>| {
        selection
            .choose(&answer[view], nouns, rank, &mut omitted)
            .into_iter()
    };
    let databases = choose(
        "clusters",
        "databases",
        &|row| match row["in_sync"].as_u64() {
            None | Some(0) => Some(0),
            Some(count) => Some(1 + u8::from(row["replicas"] == count)),
        },
    );
    let has_no_match = selection.filter.is_some() && databases.as_slice().is_empty();
    let databases = databases.map(|row| {
        cluster(
            row,
            rows("members").find(|member| member["cluster_id"] == row["id"]),
        )
    });
    // The row of a missing node stands for its replicas and their repairs.
    let is_missing = |row: &Json| {
        rows("nodes").any(|node| node["address"] == row["address"] && node["state"] == "missing")
    };
    let replicas = choose("replicas", "replicas", &|row| {
        (row["state"] != "in_sync" && !is_missing(row)).then(|| u8::from(row["phase"].is_null()))
    });
    let missing: Vec<_> = rows("replicas")
        .filter(|replica| is_missing(replica))
        .map(|replica| &replica["id"])
        .collect();
    let jobs = choose("jobs", "jobs", &|row| {
        let is_routine = row["kind"] == "compare" || row["kind"] == "compact_log";
        let is_resting = row["state"] == "queued" && row["note"].is_null();
        (!is_routine && !is_resting && !missing.contains(&&row["replica"])).then_some(0)
    });
    let sources = choose("source", "sources", &|row| {
        Some(row["error"].is_null().into())
    });
    let transactions = choose("transactions", "transactions", &|row| {
        Some(transaction_rank(row, &answer["transactions"]))
    });
    let mut tables = vec![
        table(DATABASES, databases),
        table(REPLICAS, replicas.map(|row| replica(row, is_missing(row)))),
        table(JOBS, jobs.map(job)),
        table(SOURCES, sources.map(source)),
        table(TRANSACTIONS, transactions.map(transaction)),
    ];
    if has_no_match {
        tables.push("No database matches --filter.\n".to_owned());
    }
    if !omitted.is_empty() {
        let omitted = omitted.join(", ");
        tables.push(format!(
            "Not shown: {omitted}. Use --filter NAME or --all.\n"
        ));
    }
    tables
}

/// Transactions that block others come first, and then the transactions that wait.
fn transaction_rank(row: &Json, all: &Json) -> u8 {
    let others = all
        .as_array()
        .into_iter()
        .flatten()
        .filter(|other| other["cluster"] == row["cluster"]);
    let mut blockers = others.filter_map(|other| other["blocked_by"].as_array());
    if blockers.any(|sessions| sessions.contains(&row["session"])) {
        return 0;
    }
    1 + u8::from(row["waits_for"].is_null())
}

fn place(node: &Json) -> String {
    ["zone", "labels"]
        .map(|column| cell(node, column))
        .join(" ")
        .trim()
        .to_owned()
}

fn cluster(row: &Json, member: Option<&Json>) -> [String; 6] {
    let in_sync = format!("{} of {}", cell(row, "in_sync"), cell(row, "replicas"));
    let in_sync = if row["replicas"].is_null() {
        "unknown".to_owned()
    } else {
        in_sync
    };
    let reason = member
        .map(|member| cell(member, "reason"))
        .unwrap_or_default();
    let [name, owner, leader, nodes] =
        ["name", "owner", "leader", "nodes"].map(|column| cell(row, column));
    let is_closed = member.is_some_and(|member| member["state"] == "closed");
    let leader = if is_closed {
        "hibernating".to_owned()
    } else {
        leader
    };
    [name, owner, in_sync, leader, nodes, reason]
}

fn replica(row: &Json, is_node_missing: bool) -> [String; 7] {
    let [cluster, id, engine, address, state, behind] =
        ["cluster", "id", "engine", "address", "state", "behind"].map(|column| cell(row, column));
    let note = if is_node_missing {
        "its node is unreachable".to_owned()
    } else {
        note(row)
    };
    [cluster, id, engine, address, state, behind, note]
}

fn source(row: &Json) -> [String; 6] {
    let [cluster, location, phase, activity, error] =
        ["cluster", "location", "phase", "activity", "error"].map(|column| cell(row, column));
    let retained = row["retained_bytes"]
        .as_u64()
        .map(|bytes| format!("{} MiB", bytes.div_ceil(1 << 20)));
    let copied = (!activity.is_empty() && !row["rows_done"].is_null())
        .then(|| format!("{} of about {} rows", row["rows_done"], row["rows_total"]));
    let mut notes = vec![activity, copied.unwrap_or_default(), error];
    notes.retain(|note| !note.is_empty());
    [
        cluster,
        location,
        phase,
        seconds(row, "lag_seconds"),
        retained.unwrap_or_default(),
        notes.join(", "),
    ]
}

/// The id of a node with its address, since the id alone does not tell the machine.
fn with_address(id: &Json, nodes: &Json) -> String {
    let mut nodes = nodes.as_array().into_iter().flatten();
    match nodes.find(|node| node["id"] == *id) {
        Some(node) => format!("{id} ({})", cell(node, "address")),
        None => text(id),
    }
}

fn quorum(row: &Json, nodes: &Json) -> [String; 3] {
    let [reached, voters, needed, applied] =
        ["reached", "voters", "needed", "applied"].map(|column| cell(row, column));
    let leader = with_address(&row["leader"], nodes);
    let leader = if leader.is_empty() {
        "none".to_owned()
    } else {
        leader
    };
    [
        leader,
        format!("{reached} of {voters}, {needed} needed"),
        applied,
    ]
}

fn job(row: &Json) -> [String; 6] {
    let [kind, cluster, replica, state, note] =
        ["kind", "cluster", "replica", "state", "note"].map(|column| cell(row, column));
    let progress = match ["done", "total", "unit"].map(|column| cell(row, column)) {
        [done, ..] if done.is_empty() => done,
        [done, total, unit] if total.is_empty() || total == "0" => format!("{done} {unit}"),
        [done, total, unit] => format!("{done} of {total} {unit}"),
    };
    let progress = match row.get("seconds_left").and_then(Json::as_f64) {
        Some(seconds) if !progress.is_empty() => format!("{progress}, {seconds:.0} s left"),
        _ => progress,
    };
    [kind, cluster, replica, state, progress, note]
}

fn transaction(row: &Json) -> [String; 9] {
    let of = |column| cell(row, column);
    let wait = format!("{} {}", of("waits_for"), seconds(row, "waiting_seconds"));
    [
        of("cluster"),
        of("session"),
        of("pid"),
        of("user_name"),
        of("state"),
        seconds(row, "seconds"),
        of("tables"),
        wait,
        of("blocked_by"),
    ]
}

fn seconds(row: &Json, column: &str) -> String {
    let seconds = row.get(column).and_then(Json::as_f64);
    seconds
        .map(|seconds| format!("{seconds:.1}s"))
        .unwrap_or_default()
}

/// Returns a value as text; an empty text for null and for a missing column.
pub(crate) fn cell(row: &Json, column: &str) -> String {
    row.get(column).map(text).unwrap_or_default()
}

fn text(value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        // Names and reasons must not control the terminal.
        Json::String(text) => printable(text),
        Json::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// What a repair does and how far it is, or why the replica is not in sync.
fn note(replica: &Json) -> String {
    let number = |column: &str| replica.get(column).and_then(Json::as_f64);
    let rows = match (cell(replica, "rows_done"), cell(replica, "rows_total")) {
        (done, total) if total.is_empty() => done,
        (done, total) => format!("{done} of {total}"),
    };
    let parts = [
        Some(cell(replica, "phase")),
        Some(rows)
            .filter(|rows| !rows.is_empty())
            .map(|rows| format!("{rows} rows")),
        number("rows_per_second").map(|rate| format!("{rate:.0} rows/s")),
        number("seconds_left").map(|seconds| format!("{seconds:.0} s left")),
        Some(cell(replica, "reason")),
    ];
    let parts = parts.into_iter().flatten().filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join(", ")
}

/// Returns a table whose columns are as wide as their longest value; nothing without rows.
pub(crate) fn table<const N: usize>(
    heads: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(heads).add_rows(rows);
    if table.is_empty() {
        return String::new();
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt() + "\n"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn columns_fit_their_values() {
        let answer = r#"{
            "nodes": [
                {"id": 1, "name": "a", "address": "node1:8080", "state": "leader", "behind": 0,
                 "zone": "east", "labels": ["disk=ssd", "rack=7"]},
                {"id": 2, "name": "b", "address": "n2:8080", "state": "missing", "behind": null}],
            "clusters": [
                {"id": "x", "name": "pyql", "owner": null, "replicas": 0, "in_sync": 0},
                {"id": "y", "name": "company", "owner": "demo", "replicas": 2, "in_sync": 1,
                 "leader": 1, "nodes": [1, 2]}],
            "members": [{"cluster_id": "y", "reason": "node 3 is lost"}],
            "replicas": [
                {"id": 1, "cluster": "company", "engine": "sqlite", "address": "node1:8080",
                 "state": "in_sync", "behind": 0, "phase": null, "reason": null},
                {"id": 2, "cluster": "company", "engine": "postgres", "address": "db:8080",
                 "state": "copying", "behind": 12, "phase": "copying", "rows_done": 5,
                 "rows_total": 20, "rows_per_second": 2.4, "seconds_left": 6.2,
                 "reason": "it is new"}]}"#;
        let expected = "\
NODE  ADDRESS     STATE    BEHIND  ZONE AND LABELS
1     node1:8080  leader   0       east disk=ssd,rack=7
2     n2:8080     missing

DATABASE  OWNER  IN SYNC  LEADER  NODES  LAST CHANGE
company   demo   1 of 2   1       1,2    node 3 is lost

DATABASE  REPLICA  ENGINE    ADDRESS     STATE    BEHIND  NOTE
company   1        sqlite    node1:8080  in_sync  0
company   2        postgres  db:8080     copying  12      copying, 5 of 20 rows, 2 rows/s, 6 s left, it is new
";
        assert_eq!(tables(answer, &Selection::default()).unwrap(), expected);
    }

    #[test]
    fn nodes_are_named_with_their_addresses() {
        let answer = json!({
            "node": 2,
            "quorum": [{"leader": 3, "reached": 2, "voters": 3, "needed": 2, "applied": 9}],
            "nodes": [{"id": 2, "address": "node3:8080"}, {"id": 3, "address": "node2:8080"}],
        });
        let shown = tables(&answer.to_string(), &Selection::default()).unwrap();
        for text in ["the view of node 2 (node3:8080),", "LOG\n3 (node2:8080)"] {
            assert!(shown.contains(text), "{shown}");
        }
    }

    #[test]
    fn long_tables_show_the_rows_that_matter() {
        let database = |id: u32| json!({"name": format!("d{id}"), "replicas": 3, "in_sync": if id == 77 { 0 } else { 2 }});
        let replica = |id: u32| {
            let address = if id == 88 { "agent" } else { "n3" };
            json!({"id": id, "cluster": format!("d{id}"), "address": address, "state": "out_of_sync"})
        };
        let answer = json!({
            "nodes": [{"id": 3, "address": "n3", "state": "missing"}],
            "clusters": (0..100).map(database).collect::<Vec<_>>(),
            "replicas": (0..100).map(replica).collect::<Vec<_>>(),
        });
        let shown = |filter: Option<&str>, all| {
            let filter = filter.map(str::to_owned);
            tables(&answer.to_string(), &Selection { filter, all }).unwrap()
        };
        let short = shown(None, false);
        for text in [
            "CHANGE\nd77",
            "NOTE\nd88",
            "90 of 100 databases, 99 of 100 replicas",
        ] {
            assert!(short.contains(text), "{short}");
        }
        assert_eq!(shown(Some("D42"), false).matches("\nd").count(), 2);
        assert_eq!(shown(None, true).matches("\nd").count(), 200);
    }
}
