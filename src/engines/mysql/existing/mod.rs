//! Reads the tables that other programs have created; `docs/reference/mysql-schemas.md` says what becomes
//! of them.
//!
//! The definitions are in the server's [`catalog`]. Some types depend on the rows, which a [`scan`]
//! looks at.

pub(crate) mod catalog;
pub(crate) mod charset;
pub(crate) mod collation;
mod column;
mod keys;
pub(crate) mod listed;
mod naming;
pub(crate) mod printed;
mod scan;
mod table;
pub(crate) mod types;

use futures::future::BoxFuture;
use pyql_catalog::schema::Namespace;
use pyql_db_server::connection::Result;
use pyql_engine::source::message::Scope;
use pyql_introspection::Existing;

use self::listed::{Findings, ServerCatalog};
use super::session::Session;

/// Describes all tables but pyql's own, without reading rows. So each `tinyint(1)` is taken for a
/// boolean, each `time` for a time of day, and each `bigint unsigned` for a `bigint`.
pub(crate) fn read(session: &mut Session) -> BoxFuture<'_, Result<Existing>> {
    Box::pin(async move {
        let catalog = catalog::read(session).await?;
        Ok(table::describe(
            &catalog,
            &catalog.names(),
            &Findings::default(),
        ))
    })
}

/// Describes the tables with these names for an import. It reads the rows of those that are not
/// known, and keeps no program from writing.
pub(crate) async fn examine(
    session: &mut Session,
    catalog: &ServerCatalog,
    names: &[String],
    scope: &Scope,
) -> Result<Existing> {
    let mut findings = Findings {
        scope: Some(scope.clone()),
        taken: scope.taken.clone(),
        ..Findings::default()
    };
    findings
        .taken
        .extend(naming::avoided(catalog, &scope.known));
    findings
        .notes
        .extend(catalog::stored_programs(session).await?);
    for table in catalog.chosen(names).filter(|table| table.is_stored()) {
        scan::values(
            session,
            table,
            scope.known.table_named(Namespace::Public, &table.name),
            &mut findings,
        )
        .await?;
    }
    findings.widen_linked(catalog);
    Ok(table::describe(catalog, names, &findings))
}
