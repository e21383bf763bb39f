//! Reads the tables that other programs have created; `docs/mysql-schemas.md` says what becomes
//! of them.
//!
//! The definitions are in the server's [`catalog`]. Some types depend on the rows, and some rows
//! cannot be imported; a [`scan`] finds that out.

mod catalog;
mod column;
mod keys;
mod listed;
mod naming;
mod printed;
mod scan;
mod table;
mod types;

use futures::future::BoxFuture;
use pyql_base::runtime::Runtime;
use pyql_db_server::connection::Result;
use pyql_existing::Existing;

use super::config::Config;
use super::requirements;
use super::session::Session;

use listed::Findings;
pub(super) use listed::ServerCatalog;

/// Describes all tables but pyql's own, without reading rows. So each `tinyint(1)` is taken for a
/// boolean, each `time` for a time of day, and each `bigint unsigned` for a `bigint`.
pub fn read(session: &mut Session) -> BoxFuture<'_, Result<Existing>> {
    Box::pin(async move {
        let catalog = catalog::read(session).await?;
        Ok(table::describe(
            &catalog,
            &catalog.names(),
            &Findings::default(),
        ))
    })
}

/// The definitions of tables, with what a scan of their rows found.
pub struct ExaminedTables {
    pub(super) session: Session,
    /// The names of the tables, and of the views among them.
    names: Vec<String>,
    pub(super) catalog: ServerCatalog,
    findings: Findings,
}

impl ExaminedTables {
    /// Reads the chosen tables. Changes nothing, and keeps no program from writing.
    pub async fn new(
        config: &Config,
        runtime: &Runtime,
        is_chosen: impl Fn(&String) -> bool,
    ) -> Result<ExaminedTables> {
        let mut session = Session::connect(config, runtime).await?;
        // With NO_BACKSLASH_ESCAPES, MySQL cannot open a table whose expressions have a quote.
        session.run("SET sql_mode = 'ANSI_QUOTES'").await?;
        if !session.is_mariadb {
            // Otherwise the positions of AUTO_INCREMENT may be a day old.
            session
                .run("SET information_schema_stats_expiry = 0")
                .await?;
        }
        let catalog = catalog::read(&mut session).await?;
        let mut names = catalog.names();
        names.retain(is_chosen);
        let mut findings = Findings::default();
        findings
            .notes
            .extend(requirements::warning(&mut session).await?);
        findings
            .notes
            .extend(catalog::stored_programs(&mut session).await?);
        let tables: Vec<_> = catalog.chosen(&names).filter(|it| it.is_stored()).collect();
        for table in &tables {
            scan::values(&mut session, table, &mut findings).await?;
        }
        findings.widen_linked(&catalog);
        let refused = table::describe(&catalog, &names, &findings).unsupported;
        for table in tables {
            findings
                .refusals
                .extend(scan::rules(&mut session, table, &refused).await?);
        }
        Ok(ExaminedTables {
            session,
            names,
            catalog,
            findings,
        })
    }

    pub fn describe(&self) -> Existing {
        table::describe(&self.catalog, &self.names, &self.findings)
    }

    /// Reads the definitions again.
    pub(super) async fn refresh(&mut self) -> Result<()> {
        self.catalog = catalog::read(&mut self.session).await?;
        Ok(())
    }
}
