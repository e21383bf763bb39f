//! Lists the objects that a source has and pyql does not, so that no backup seems to have them.

use std::sync::Arc;
use std::time::Duration;

use pyql_catalog::schema::Schema;
use pyql_catalog::source::{Phase, Source};
use pyql_engine::source::message::{Scope, SourceAnswer, SourceRequest};
use pyql_replication::cluster::DataCluster;

/// The timeout for a source's answer. A backup is better than a complete list.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The limits that keep the list within the head of a backup.
const LINES_MAX: usize = 100;
const LINE_BYTES_MAX: usize = 300;

/// The words by which the report of an import marks what it leaves out.
const NOT_CARRIED: &str = " not carried";

/// Describes what the sources have beyond a schema.
pub(super) async fn list(cluster: &DataCluster, schema: &Schema) -> Vec<String> {
    let mut lines = Vec::new();
    let sources = schema.sources();
    for source in sources.filter(|source| source.phase != Phase::HandedOver) {
        match examine(cluster, schema, source).await {
            Some(found) => lines.extend(found),
            None => lines.push(format!(
                "{} did not answer, so this list may be incomplete",
                source.location
            )),
        }
        if !source.chosen.is_empty() {
            lines.push(format!(
                "the tables of {} that were not chosen for the import",
                source.location
            ));
        }
    }
    for (id, original) in &schema.originals {
        let table = schema.table(*id).map_or("", |table| &table.name);
        for trigger in &original.lacking_triggers {
            let object = format!("trigger {trigger} of table {table}");
            if !lines.iter().any(|line| line.starts_with(&object)) {
                lines.push(format!("{object}, as the source defines it"));
            }
        }
    }
    if lines.len() > LINES_MAX {
        let rest = lines.split_off(LINES_MAX);
        lines.push(format!("{} more objects", rest.len()));
    }
    for line in &mut lines {
        line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
    }
    lines
}

async fn examine(cluster: &DataCluster, schema: &Schema, source: &Source) -> Option<Vec<String>> {
    let handle = cluster.replicas.source_in(source.database)?;
    let mut in_sync = cluster.replicas.handles_in_sync().into_iter();
    if source.phase == Phase::Serving && !in_sync.any(|own| own.id == handle.id) {
        return None;
    }
    let scope = Scope {
        chosen: source.chosen.clone(),
        known: Arc::new(schema.adopted_by(source.database)),
        lacks_embedded: true,
        skips_stream: true,
        takes_large_objects: true,
        ..Scope::default()
    };
    let asked = handle.endpoint.ask_source(SourceRequest::Examine(scope));
    let answer = cluster.runtime.timeout(ANSWER_MAX, asked).await;
    let SourceAnswer::Examined(definitions) = answer.ok()?.ok()? else {
        return None;
    };
    let report = definitions.forecast();
    let mut lines = [report.notes, report.set_aside].concat();
    lines.retain(|line| line.contains(NOT_CARRIED));
    // Other programs may have created tables since the import.
    let unknown = definitions.tables.iter().filter(|table| {
        let namespace = schema.namespace_named(&table.namespace);
        namespace.is_none_or(|own| schema.table_named(own, &table.name).is_none())
    });
    lines.extend(unknown.map(|table| format!("{}, which was not imported", table.object)));
    Some(lines)
}

/// The lines that tell an operator what a backup lacks; none if it lacks nothing.
pub fn describe(lacks: &[String]) -> Vec<String> {
    let heading = "warning: the backup lacks these objects of the source. Keep the server's own backups for them:";
    let heading = (!lacks.is_empty()).then(|| heading.to_owned());
    let lines = lacks.iter().map(|line| format!("  {line}"));
    heading.into_iter().chain(lines).collect()
}
