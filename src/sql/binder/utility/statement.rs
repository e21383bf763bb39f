//! Utility statements, which are neither queries nor DDL.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::Privileges;
use pyql_catalog::schema::Table;
use pyql_expression::query::OutputColumn;
use pyql_parser::admin::AdminStatement;
use pyql_parser::command::{LockMode, SessionStatement, TransactionStatement};
use pyql_parser::keywords::ExplainFormat;
use pyql_parser::parse;
use pyql_parser::syntax::{Path, Statement, TypeName};
use pyql_plan::Plan;
use pyql_plan::statement::Statement as PlannedStatement;
use pyql_types::Type;
use pyql_types::id::TableId;
use pyql_types::packed::Kind;

use crate::Binder;

type UtilityPlan = Result<(PlannedStatement, Vec<OutputColumn>)>;

impl Binder<'_> {
    /// Binds EXPLAIN. The plan of the explained statement has the same
    /// parameters.
    pub(crate) fn explain(
        &mut self,
        statement: &Statement,
        analyze: bool,
        format: ExplainFormat,
    ) -> UtilityPlan {
        let (inner, columns) = self.statement(statement)?;
        let plan = Plan {
            statement: inner,
            parameters: Vec::new(),
            columns,
            tables: self.tables.clone(),
            partitions: self.partitions.clone(),
            system: self.system,
            locking: self.locking,
            is_guarded: self.checked.is_guarded.get(),
            schema_version: self.binding.schema.planning_version(),
            search_path: self.binding.context.settings.search_path.clone(),
            ..Plan::empty()
        };
        let planned = PlannedStatement::Explain {
            plan: std::sync::Arc::new(plan),
            analyze,
            format,
        };
        Ok((planned, explained_columns(format)))
    }

    pub(crate) fn truncate(
        &mut self,
        paths: &[(Path, bool)],
        restart_identity: bool,
        cascade: bool,
    ) -> UtilityPlan {
        let mut tables: Vec<TableId> = Vec::with_capacity(paths.len());
        for (path, only) in paths {
            self.refuse_view(path, |_, name| format!("\"{name}\" is not a table"))?;
            let table = self.unplaced(path, |binder, path| {
                binder.written_table(path, Privileges::TRUNCATE)
            })?;
            if *only && self.binding.schema.is_partitioned(table.id) {
                let error = Error::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    "cannot truncate only a partitioned table",
                );
                return Err(error.hint("Omit ONLY, or truncate single partitions."));
            }
            let mut all = if *only {
                vec![table.id]
            } else {
                self.binding.schema.table_tree(table.id)
            };
            all.retain(|id| !tables.contains(id));
            tables.extend(all);
            self.with_partitions(table);
        }
        // Tables with foreign keys to these must be truncated too; without
        // CASCADE, this is an error.
        let mut at = 0;
        while at < tables.len() {
            let parent = tables[at];
            let children: Vec<_> = self.binding.schema.references_to(parent).collect();
            for (child, key) in children {
                if tables.contains(&child.id) {
                    continue;
                }
                if !cascade {
                    return Err(self.truncate_refused(parent, &child.name, &key.name));
                }
                self.need(&self.checked.open(child.id), Privileges::TRUNCATE)?;
                self.uses(child);
                tables.push(child.id);
            }
            at += 1;
        }
        if restart_identity {
            self.expect_own_sequences(&tables)?;
        }
        let planned = PlannedStatement::Truncate {
            tables,
            restart_identity,
        };
        Ok((planned, Vec::new()))
    }

    fn expect_own_sequences(&self, tables: &[TableId]) -> Result<()> {
        let schema = self.binding.schema;
        let mut all = schema
            .sequences
            .values()
            .filter(|sequence| !sequence.hidden);
        let foreign = all.find(|sequence| {
            sequence
                .owner
                .is_some_and(|owner| tables.contains(&owner.0))
                && !self.checked.actor.owns(schema, sequence.id.0)
        });
        foreign.map_or(Ok(()), |sequence| {
            let message = format!("must be owner of sequence {}", sequence.name);
            Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
        })
    }

    /// Finds a table of a utility statement. If there is none, PostgreSQL's
    /// error has no position.
    pub(crate) fn unplaced<'p>(
        &mut self,
        path: &'p Path,
        find: impl FnOnce(&mut Self, &'p Path) -> Result<Arc<Table>>,
    ) -> Result<Arc<Table>> {
        if self.find_table(path)?.is_none() {
            return Err(Error::new(
                SqlState::UNDEFINED_TABLE,
                format!("relation \"{}\" does not exist", crate::dotted(path)),
            )
            .missing(crate::unqualified(path)));
        }
        find(self, path)
    }

    fn truncate_refused(&self, parent: TableId, child: &str, key: &str) -> Error {
        let parent = self.binding.schema.table(parent);
        let parent = parent.map_or("", |table| table.name.as_str());
        let _ = key;
        Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "cannot truncate a table referenced in a foreign key constraint",
        )
        .detail(format!("Table \"{child}\" references \"{parent}\"."))
        .hint(format!(
            "Truncate table \"{child}\" at the same time, or use TRUNCATE ... CASCADE."
        ))
    }

    pub(crate) fn lock(&mut self, paths: &[Path], mode: LockMode, no_wait: bool) -> UtilityPlan {
        let mut wanted =
            Privileges::UPDATE | Privileges::DELETE | Privileges::TRUNCATE | Privileges::MAINTAIN;
        match mode {
            LockMode::AccessShare => wanted |= Privileges::SELECT | Privileges::INSERT,
            LockMode::RowExclusive => wanted |= Privileges::INSERT,
            LockMode::RowShare | LockMode::Share | LockMode::Exclusive => {}
        }
        for path in paths {
            if !self.use_view(path, wanted)? {
                let table =
                    self.unplaced(path, |binder, path| binder.written_table(path, wanted))?;
                self.with_partitions(table);
            }
        }
        self.system = false;
        let tables = self.tables.clone();
        let planned = PlannedStatement::Transaction(TransactionStatement::Lock {
            tables,
            mode,
            no_wait,
        });
        Ok((planned, Vec::new()))
    }

    pub(crate) fn session(&mut self, statement: &SessionStatement) -> UtilityPlan {
        if let SessionStatement::Declare { text, .. } = statement {
            self.take_parameters_of(text)?;
        }
        let columns = match statement {
            SessionStatement::Show { name } => {
                vec![column(&setting_display_name(name), Type::Text)]
            }
            SessionStatement::ExecuteWithin {
                explained: Some(format),
                ..
            } => explained_columns(*format),
            SessionStatement::ShowAll => ["name", "setting", "description"]
                .map(|name| column(name, Type::Text))
                .to_vec(),
            _ => Vec::new(),
        };
        Ok((PlannedStatement::Session(statement.clone()), columns))
    }

    /// Binds the query of DECLARE, so that the statement gets the query's
    /// parameters.
    fn take_parameters_of(&mut self, text: &str) -> Result<()> {
        let behind = self.text.find(text).unwrap_or_default();
        let before = &self.text[..behind];
        let parsed = parse::parse(text).map_err(|error| error.shift_position(before))?;
        if let [query] = parsed.as_slice() {
            let plan = crate::plan(query, &self.binding, &self.parameters, None)
                .map_err(|error| error.shift_position(before))?;
            self.parameters = plan.parameters.into_iter().map(Some).collect();
        }
        Ok(())
    }

    pub(crate) fn prepare(
        &mut self,
        name: &str,
        types: &[TypeName],
        text: &str,
        source: &str,
    ) -> UtilityPlan {
        let types = types.iter().map(|ty| self.declared_type(ty));
        let planned = PlannedStatement::Session(SessionStatement::Prepare {
            name: name.to_owned(),
            types: types.collect::<Result<_>>()?,
            text: text.to_owned(),
            source: source.to_owned(),
        });
        Ok((planned, Vec::new()))
    }

    pub(crate) fn admin(&mut self, statement: &AdminStatement) -> UtilityPlan {
        Ok((PlannedStatement::Admin(statement.clone()), Vec::new()))
    }
}

fn explained_columns(format: ExplainFormat) -> Vec<OutputColumn> {
    let ty = match format {
        ExplainFormat::Text | ExplainFormat::Yaml => Type::Text,
        ExplainFormat::Xml => Type::Packed(Kind::Xml, None),
        ExplainFormat::Json => Type::Json,
    };
    vec![column("QUERY PLAN", ty)]
}

fn column(name: &str, ty: Type) -> OutputColumn {
    OutputColumn {
        name: name.to_owned(),
        ty,
        collation: Default::default(),
        origin: None,
        domain: None,
    }
}

/// Returns the name of a setting in PostgreSQL's spelling, which has capital
/// letters for some.
fn setting_display_name(name: &str) -> String {
    match name.to_ascii_lowercase().as_str() {
        "timezone" => "TimeZone".to_owned(),
        "datestyle" => "DateStyle".to_owned(),
        "intervalstyle" => "IntervalStyle".to_owned(),
        other => other.to_owned(),
    }
}
