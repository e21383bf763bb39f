//! CREATE STATISTICS and ALTER STATISTICS … SET STATISTICS.

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_catalog::named::{NamedObject, ObjectDefinition, Statistics};
use pyql_catalog::schema::{IndexKey, Namespace};
use pyql_parser::syntax::{Expr, Name, Path, SortItem};

use crate::planner::DdlPlanner;

/// The maximum number of columns and expressions of a statistics object, as in PostgreSQL.
const KEYS_MAX: usize = 8;

/// The maximum statistics target, as in PostgreSQL.
const TARGET_MAX: i32 = 10_000;

impl DdlPlanner<'_> {
    pub(crate) fn new_statistics(
        &self,
        kinds: &[Name],
        keys: &[Expr],
        path: &Path,
    ) -> Result<Statistics> {
        let Some(table) = self.table(path)? else {
            return Err(self.unknown_relation(path));
        };
        self.expect_owner(table.id.0)?;
        if table.namespace == Namespace::Temporary {
            return Err(Error::unsupported(
                "a statistics object for a temporary table",
            ));
        }
        if keys.len() > KEYS_MAX {
            let message = format!("cannot have more than {KEYS_MAX} columns in statistics");
            return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let mut columns = Vec::new();
        let mut expressions = Vec::new();
        for key in keys {
            let item = SortItem {
                by: key.clone(),
                using: None,
                descending: false,
                nulls_first: None,
            };
            match self.index_column(&item, &table, false)?.0.key {
                IndexKey::Column(id) if columns.contains(&id) => {
                    return Err(duplicate("column name"));
                }
                IndexKey::Column(id) => columns.push(id),
                IndexKey::Expression(sql, _) if expressions.contains(&sql) => {
                    return Err(duplicate("expression"));
                }
                IndexKey::Expression(sql, _) => expressions.push(sql),
            }
        }
        columns.sort();
        let kinds = match (columns.len(), expressions.len()) {
            (1, 0) => {
                let message = "extended statistics require at least 2 columns";
                return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
            (0, 1) if kinds.is_empty() => String::new(),
            (0, 1) => {
                let message = "when building statistics on a single expression, statistics kinds may not be specified";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            _ => letters_of(kinds)?,
        };
        Ok(Statistics {
            table: table.id,
            columns,
            expressions,
            kinds,
            target: -1,
        })
    }

    pub(crate) fn explain_statistics(&mut self, name: &str) {
        let message =
            format!("statistics object \"{name}\" is recorded but not built: it changes no plan");
        self.notices.push(StatementNotice::Info(message));
    }

    pub(crate) fn set_statistics_target(
        &mut self,
        mut object: NamedObject,
        target: i64,
    ) -> Result<()> {
        if target < -1 {
            let message = format!("statistics target {target} is too low");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        if let ObjectDefinition::Statistics(statistics) = &mut object.definition {
            statistics.target =
                i32::try_from(target).map_or(TARGET_MAX, |target| target.min(TARGET_MAX));
        }
        self.put_object(object)
    }
}

/// No kind stands for all.
fn letters_of(kinds: &[Name]) -> Result<String> {
    let is_known = |name: &&Name| Statistics::KINDS.iter().any(|kind| kind.0 == name.text);
    if let Some(unknown) = kinds.iter().find(|kind| !is_known(kind)) {
        let message = format!("unrecognized statistics kind \"{}\"", unknown.text);
        return Err(Error::new(SqlState::SYNTAX_ERROR, message));
    }
    let is_chosen = |kind: &str| kinds.is_empty() || kinds.iter().any(|name| name.text == kind);
    Ok(Statistics::KINDS
        .iter()
        .filter(|kind| is_chosen(kind.0))
        .map(|kind| kind.1)
        .collect())
}

fn duplicate(what: &str) -> Error {
    let message = format!("duplicate {what} in statistics definition");
    Error::new(SqlState::DUPLICATE_COLUMN, message)
}
