//! VACUUM, ANALYZE, CHECKPOINT, REINDEX and CLUSTER.

use std::collections::BTreeMap;

use pyql_base::error::{Error, Result, SqlState};

use super::Parser;
use crate::syntax::{Maintained, Maintenance, MaintenanceCommand, Name, Path, Statement};

const VACUUM_OPTIONS: &[&str] = &[
    "analyze",
    "disable_page_skipping",
    "freeze",
    "full",
    "index_cleanup",
    "parallel",
    "process_toast",
    "skip_locked",
    "truncate",
    "verbose",
];

/// The maximum number of workers in VACUUM (PARALLEL n), as in PostgreSQL.
const WORKERS_MAX: i64 = 1024;

type MaintenanceOptions = BTreeMap<&'static str, String>;

const ON: &str = "true";

impl Parser<'_> {
    pub(super) fn maintenance(&mut self, word: &str) -> Result<Statement> {
        self.advance();
        let (command, (target, options)) = match word {
            "checkpoint" => (
                MaintenanceCommand::Checkpoint,
                (Maintained::Tables(Vec::new()), MaintenanceOptions::new()),
            ),
            "vacuum" => (MaintenanceCommand::Vacuum, self.vacuum()?),
            "cluster" => (
                MaintenanceCommand::Cluster,
                (self.cluster()?, MaintenanceOptions::new()),
            ),
            "reindex" => return self.reindex(),
            _ => {
                let options =
                    self.maintenance_options("ANALYZE", &["skip_locked", "verbose"], &["verbose"])?;
                (
                    MaintenanceCommand::Analyze,
                    (Maintained::Tables(self.analyzed_tables()?), options),
                )
            }
        };
        Ok(Statement::Maintenance(Box::new(Maintenance {
            command,
            target,
            concurrently: false,
            options,
        })))
    }

    fn vacuum(&mut self) -> Result<(Maintained, MaintenanceOptions)> {
        let bare = ["full", "freeze", "verbose", "analyze", "analyse"];
        let mut options = self.maintenance_options("VACUUM", VACUUM_OPTIONS, &bare)?;
        if let Some(value) = options.remove("analyse") {
            options.insert("analyze", value);
        }
        let tables = self.analyzed_tables()?;
        let is_on = |name: &str| {
            options
                .get(name)
                .is_some_and(|value| value != "false" && value != "0")
        };
        let analyzes = is_on("analyze");
        let message = if is_on("full") && is_on("parallel") {
            "VACUUM FULL cannot be performed in parallel"
        } else if !analyzes && tables.iter().any(|table| !table.1.is_empty()) {
            "ANALYZE option must be specified when a column list is provided"
        } else if is_on("full") && is_on("disable_page_skipping") {
            "VACUUM option DISABLE_PAGE_SKIPPING cannot be used with FULL"
        } else if is_on("full") && options.contains_key("process_toast") && !is_on("process_toast")
        {
            "PROCESS_TOAST required with VACUUM FULL"
        } else {
            return Ok((Maintained::Tables(tables), options));
        };
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }

    fn analyzed_tables(&mut self) -> Result<Vec<(Path, Vec<Name>)>> {
        if self.at_end() {
            return Ok(Vec::new());
        }
        self.list(|parser| {
            let path = parser.path()?;
            let columns = parser
                .is_mark("(")
                .then(|| parser.parenthesized(Self::name));
            Ok((path, columns.transpose()?.unwrap_or_default()))
        })
    }

    fn cluster(&mut self) -> Result<Maintained> {
        self.maintenance_options("CLUSTER", &["verbose"], &["verbose"])?;
        if self.at_end() {
            return Ok(Maintained::Database);
        }
        // The old form names the index first.
        if self.word(1) == Some("on") {
            let index = self.name()?;
            self.advance();
            return Ok(Maintained::Clustered(self.path()?, Some(index)));
        }
        let table = self.path()?;
        let index = self.take_keyword("using").then(|| self.name());
        Ok(Maintained::Clustered(table, index.transpose()?))
    }

    fn reindex(&mut self) -> Result<Statement> {
        let mut options =
            self.maintenance_options("REINDEX", &["concurrently", "tablespace", "verbose"], &[])?;
        let Some(kind) = self.take_one_of(&["index", "table", "schema", "database", "system"])
        else {
            return self.unexpected();
        };
        if self.take_keyword("concurrently") {
            options.insert("concurrently", ON.to_owned());
        }
        let concurrently = options.get("concurrently").is_some_and(|value| value == ON);
        let target = match kind {
            "index" => Maintained::Index(self.path()?),
            "table" => Maintained::Table(self.path()?),
            "schema" => Maintained::Schema(self.name()?),
            "system" if concurrently => return self.unsupported("REINDEX SYSTEM CONCURRENTLY"),
            _ => {
                if !self.at_end() {
                    self.name()?;
                }
                if kind == "system" {
                    Maintained::Catalogs
                } else {
                    Maintained::Database
                }
            }
        };
        Ok(Statement::Maintenance(Box::new(Maintenance {
            command: MaintenanceCommand::Reindex,
            target,
            concurrently,
            options,
        })))
    }

    /// Parses a list of `known` options in parentheses, or else the `bare` ones in their order.
    fn maintenance_options(
        &mut self,
        tag: &str,
        known: &[&'static str],
        bare: &[&'static str],
    ) -> Result<MaintenanceOptions> {
        if !self.is_mark("(") {
            let taken = bare.iter().filter(|keyword| self.take_keyword(keyword));
            return Ok(taken.map(|keyword| (*keyword, ON.to_owned())).collect());
        }
        let options = self.parenthesized(|parser| {
            let written = parser.label()?;
            let text = written.text.replace("analyse", "analyze");
            let Some(name) = known.iter().find(|option| **option == text) else {
                let message = format!("unrecognized {tag} option \"{text}\"");
                return Err(parser.failure(written.location, message));
            };
            let value = match *name {
                "parallel" => parser.workers()?.to_string(),
                "tablespace" => parser.word_or_string().map(|_| ON.to_owned())?,
                "index_cleanup" if parser.take_keyword("auto") => "auto".to_owned(),
                _ => parser.boolean_option()?.to_string(),
            };
            Ok((*name, value))
        })?;
        Ok(options.into_iter().collect())
    }

    fn workers(&mut self) -> Result<i64> {
        let location = self.location();
        let count = self.signed_integer()?;
        if !(0..=WORKERS_MAX).contains(&count) {
            let message =
                format!("parallel workers for vacuum must be between 0 and {WORKERS_MAX}");
            return Err(self.failure(location, message));
        }
        Ok(count)
    }
}
