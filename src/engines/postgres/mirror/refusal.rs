//! Drops what has refused a row, since every mirror would refuse the same row.
//!
//! The dropped parts are due. After the rows are written, the server takes back those that hold for
//! them, and the others stay pending.

use std::sync::Arc;

use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_types::id::ObjectId;
use pyql_types::write::Failure;

use super::account::Retry;
use super::{Editor, exceeds_limit, is_refusal, reason_of};
use crate::ddl::creation::describe;
use crate::ddl::parts::{self, Part, Phase};
use crate::ddl::table;
use crate::errors::has_class;

impl Editor<'_> {
    /// See [`pyql_source::mirror::Mirror::give_way`].
    pub(super) async fn give_way(
        &mut self,
        table: &Table,
        schema: &Arc<Schema>,
        refusal: &StorageError,
    ) -> Result<bool> {
        let Some(failure) = refusal.failure() else {
            return Ok(false);
        };
        if !is_refusal(refusal)
            || self.connection.decides && self.is_refused_by_all(table, schema, refusal)
        {
            return Ok(false);
        }
        for mut suspects in suspects(table, schema, failure) {
            suspects.retain(|part| self.account.has(*part));
            let mut has_dropped = false;
            for part in suspects {
                if self.discard(part, schema).await? {
                    let object = describe(part, schema);
                    let reason = reason_of(refusal);
                    tracing::info!(
                        object,
                        reason,
                        "dropped from the mirror, since it may have refused a row"
                    );
                    // Such a part could be created again, and would then refuse the next row.
                    if failure.state.starts_with(b"42") {
                        self.account.set_pending(part, reason, Retry::Never);
                    }
                    has_dropped = true;
                }
            }
            if has_dropped {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a source would refuse a row, too. With a plain column, the mirror may compute other results.
    fn is_refused_by_all(&self, table: &Table, schema: &Schema, refusal: &StorageError) -> bool {
        let mut own = parts::of_object(table.id.0, schema).into_iter();
        let is_exact =
            own.all(|part| part.phase(schema) != Phase::Tables || self.account.has(part));
        let is_for_values = [*b"22", *b"23", *b"P0"]
            .iter()
            .any(|class| has_class(refusal, *class));
        // A NOT VALID check refuses the old rows that a schema change writes again.
        let is_validated = table.checks.iter().all(|check| !check.not_valid);
        exceeds_limit(refusal) || is_exact && is_validated && is_for_values
    }
}

/// The parts that may have caused an error, in groups from the most likely. There are none if the
/// error is for something that another program has done to the table.
fn suspects(table: &Table, schema: &Schema, failure: &Failure) -> Vec<Vec<Part>> {
    let id = table.id;
    let own = parts::of_object(id.0, schema);
    let among = |is_wanted: &dyn Fn(&Part) -> bool| own.iter().copied().filter(is_wanted).collect();
    let domains = schema.types.values().filter(|user| {
        let mut columns = table.columns.iter();
        columns.any(|column| column.declared().contains(user.id().0))
    });
    let domain_checks = domains.flat_map(|user| user.checks.iter().map(|check| (user.id(), check)));
    let attachments = schema
        .lineage(id)
        .filter(|own| schema.partition_parent(*own).is_some());
    let attachments = attachments.map(|own| vec![Part::Attachment(own)]);

    if let Some(name) = &failure.constraint {
        let lookup = name
            .strip_prefix("_pyql_extra_")
            .and_then(|number| number.parse().ok());
        let lookup = lookup.map(|number| Part::LookupIndex(id, ObjectId(number)));
        let of_table = table::part_named(table, name).map(|part| parts::of_constraint(table, part));
        let of_domains = domain_checks.filter(|(_, check)| check.name == *name);
        let of_domains = of_domains.map(|(domain, check)| Part::DomainCheck(domain, check.id));
        return vec![
            of_table
                .into_iter()
                .chain(lookup)
                .chain(of_domains)
                .collect(),
        ];
    }
    let typed = among(&|part| {
        let column = part.column().and_then(|id| table.column(id));
        matches!(part, Part::ColumnType(..))
            && column.is_some_and(|own| own.declared().element().is_defined())
    });
    match &failure.state {
        b"23502" => match failure
            .column
            .as_ref()
            .and_then(|name| table.column_named(name))
        {
            Some((_, column)) => vec![
                vec![Part::NotNull(id, column.id)],
                among(&|part| *part == Part::Generated(id, column.id)),
            ],
            None => vec![typed],
        },
        b"23514" => attachments.collect(),
        // A label of an enum that the transaction has added.
        b"55P04" => vec![typed],
        [b'2', b'3', ..] => Vec::new(),
        // The error of an expression does not name what it belongs to.
        _ => {
            let mut computing: Vec<_> = among(&|part| match part {
                Part::Check(..) | Part::Index(..) => !part.expressions(schema).is_empty(),
                _ => false,
            });
            computing
                .extend(domain_checks.map(|(domain, check)| Part::DomainCheck(domain, check.id)));
            let generated = among(&|part| matches!(part, Part::Generated(..)));
            let indexes = among(&|part| matches!(part, Part::Index(..) | Part::LookupIndex(..)));
            let mut groups = vec![computing, generated];
            groups.extend(attachments);
            // An index names itself unless the value exceeds a whole page.
            groups.extend((failure.state == *b"54000").then_some(indexes));
            groups
        }
    }
}
