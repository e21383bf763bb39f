//! Scopes: the names that are visible in a query.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::collation::Collation;
use pyql_catalog::schema::Table;
use pyql_expression::expression::Expression;
use pyql_expression::query::{CommonTableId, Derivation, OutputColumn, RelationId};
use pyql_parser::syntax::{Location, Name, WindowSpec};
use pyql_types::Type;

/// The scope of one query.
#[derive(Default)]
pub struct Scope {
    pub(crate) items: Vec<Item>,
    /// All relations in FROM, to distinguish the query's columns from those of
    /// outer queries.
    pub(crate) relations: Vec<RelationId>,
    /// The relations for which an outer join in this query may have no row.
    pub(crate) nullable: BTreeSet<RelationId>,
    /// The derived relations that need a marker column, which shows whether
    /// they have a row, and their columns.
    pub(crate) marked: BTreeMap<RelationId, Vec<OutputColumn>>,
    /// Whether marker columns can still be added to FROM.
    pub(crate) markable: bool,
    pub(crate) clause: Clause,
    /// Whether LATERAL references to earlier items of the same FROM are allowed
    /// here.
    pub(crate) lateral: bool,
    /// Whether the query has an aggregate.
    pub(crate) aggregates: bool,
    /// Whether the arguments of an aggregate are being bound.
    pub(crate) in_aggregate: bool,
    pub(crate) in_window: bool,
    /// The arguments before WITHIN GROUP, which must be the same for all rows of a group.
    pub(crate) direct_arguments: Vec<Expression>,
    /// Whether the query is a single-row VALUES list in INSERT, which PostgreSQL treats as a
    /// select list.
    pub(crate) single_row: bool,
    /// The value of `xmax`, which exists only in the RETURNING of an INSERT.
    pub(crate) xmax: Option<Expression>,
    /// The location of the first set-returning function, other than in FROM.
    pub(crate) set_call: Option<Location>,
    /// The location and name of the first reference to each column outside
    /// aggregates.
    pub uses: HashMap<(RelationId, usize), (Location, String)>,
    pub(crate) windows: Vec<(String, WindowSpec)>,
    /// The table's relation, if it is the scope of a MERGE.
    pub(crate) merged: Option<RelationId>,
    /// Whether it is the scope of a MERGE with RETURNING.
    pub(crate) merge_returns: bool,
    /// The value of `merge_action()`, which exists only in the RETURNING of a MERGE.
    pub(crate) merge_action: Option<Expression>,
}

/// The clause that is being bound. It determines whether aggregates, window
/// functions and subqueries are allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Clause {
    /// The select list.
    #[default]
    Targets,
    /// An expression in FROM, such as the argument of a function.
    From,
    /// The condition of a join.
    On,
    /// The WHERE of a query or a write.
    Where,
    /// The WHERE of COPY FROM.
    CopyWhere,
    /// The condition in `WHEN MATCHED AND …` of MERGE.
    MergeWhen,
    /// A grouping key.
    GroupBy,
    /// The condition on groups.
    Having,
    /// A sort key.
    OrderBy,
    /// A key of `DISTINCT ON (…)`.
    DistinctOn,
    /// The count of LIMIT or OFFSET.
    Limit,
    /// A row of a VALUES list.
    Values,
    /// A new value in `UPDATE … SET`.
    Set,
    /// The output list of a write.
    Returning,
    /// The condition of a CHECK constraint.
    Check,
    /// A default value.
    Default,
    /// A key of an expression index.
    Index,
    /// The WHERE of a partial index.
    Predicate,
    /// The USING of ALTER COLUMN TYPE.
    Transform,
    /// The expression in `GENERATED ALWAYS AS (…)`.
    Generated,
    /// The definition of a window, as in `OVER (…)`.
    Window,
    /// The arguments of a procedure.
    Call,
    /// The arguments of EXECUTE.
    Execute,
}

impl Scope {
    /// The scope of an expression in a definition, which sees at most the columns of one table.
    pub fn of_table(table: Option<&Arc<Table>>, relation: RelationId, clause: Clause) -> Scope {
        Scope {
            items: table
                .map(|table| Item::table(table, relation, None))
                .into_iter()
                .collect(),
            relations: vec![relation],
            clause,
            ..Scope::default()
        }
    }
}

impl Clause {
    /// Returns the name of the clause in PostgreSQL's error if it must not
    /// contain aggregates.
    pub(crate) fn forbids_aggregates(self) -> Option<&'static str> {
        Some(match self {
            Clause::Targets | Clause::Having | Clause::OrderBy | Clause::DistinctOn => return None,
            Clause::Window => return None,
            Clause::From => "functions in FROM",
            Clause::On => "JOIN conditions",
            Clause::Where => "WHERE",
            Clause::CopyWhere => "COPY FROM WHERE conditions",
            Clause::MergeWhen => "MERGE WHEN conditions",
            Clause::GroupBy => "GROUP BY",
            Clause::Limit => "LIMIT",
            Clause::Values => "VALUES",
            Clause::Set => "UPDATE",
            Clause::Returning => "RETURNING",
            Clause::Check => "check constraints",
            Clause::Default => "DEFAULT expressions",
            Clause::Index => "index expressions",
            Clause::Predicate => "index predicates",
            Clause::Transform => "transform expressions",
            Clause::Generated => "column generation expressions",
            Clause::Call => "CALL arguments",
            Clause::Execute => "EXECUTE parameters",
        })
    }

    /// Returns the name of the clause in PostgreSQL's error if it must not
    /// contain window functions.
    pub(crate) fn forbids_windows(self) -> Option<&'static str> {
        match self {
            Clause::Having => Some("HAVING"),
            Clause::Window => Some("window definitions"),
            other => other.forbids_aggregates(),
        }
    }

    /// Returns the name of the clause in PostgreSQL's error if it must not
    /// contain subqueries, since it belongs to a definition, to CALL or to EXECUTE.
    pub(crate) fn forbids_subqueries(self) -> Option<&'static str> {
        Some(match self {
            Clause::Check => "check constraint",
            Clause::Default => "DEFAULT expression",
            Clause::Index => "index expression",
            Clause::CopyWhere => "COPY FROM WHERE condition",
            Clause::Predicate => "index predicate",
            Clause::Transform => "transform expression",
            Clause::Generated => "column generation expression",
            Clause::Call => "CALL argument",
            Clause::Execute => "EXECUTE parameter",
            _ => return None,
        })
    }
}

/// A visible relation or join.
#[derive(Clone)]
pub(crate) struct Item {
    /// The alias or the name of the relation; empty for a join without an
    /// alias.
    pub(crate) alias: String,
    /// The stored relation, if it can be qualified with its schema.
    pub(crate) table: Option<Arc<Table>>,
    /// Whether the relation has no alias.
    pub(crate) unaliased: bool,
    pub(crate) relation: Option<RelationId>,
    pub(crate) columns: Vec<ItemColumn>,
    /// Whether the item's columns can be referred to as `alias.column`.
    pub(crate) named: bool,
    /// Whether the item's columns can be referred to without a qualifier.
    pub(crate) bare: bool,
    /// Whether the alias of a join hides the item. Its name is then used only in error messages.
    pub(crate) covered: bool,
    /// Whether only LATERAL items can refer to the item at this point.
    pub(crate) lateral_only: bool,
    /// Whether LATERAL items may refer to the item, which depends on the kind of the join.
    pub(crate) lateral_allowed: bool,
    /// Whether the item is a function that returns scalars. Its name used as an expression is then
    /// that value, not a row of one column.
    pub(crate) scalar: bool,
    /// The number of trailing columns that `*` omits.
    pub(crate) unlisted: usize,
}

#[derive(Clone)]
pub(crate) struct ItemColumn {
    pub(crate) name: String,
    pub(crate) expression: Expression,
    /// The table oid and attnum, if it is a stored column.
    pub(crate) origin: Option<(u32, u16)>,
    pub(crate) domain: Option<Type>,
    pub(crate) collation: Derivation,
    pub(crate) hidden: bool,
}

/// A visible CTE.
#[derive(Clone)]
pub(crate) struct CommonEntry {
    pub(crate) name: String,
    pub(crate) id: CommonTableId,
    pub(crate) columns: Vec<OutputColumn>,
    /// The columns of SEARCH and CYCLE, while the recursive term is bound. `*` omits them.
    pub(crate) tracked: Vec<OutputColumn>,
    /// The number of references to the CTE. This shows whether a query is recursive.
    pub(crate) references: usize,
    pub(crate) gives: ReferenceResult,
}

/// What a reference to a CTE returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReferenceResult {
    Rows,
    /// An error, since it is a writing statement without RETURNING.
    Nothing,
    /// An error at this offset: a writing statement refers to its own CTE.
    Itself(Location),
}

impl Item {
    /// Returns the item for a stored relation.
    pub(crate) fn table(table: &Arc<Table>, relation: RelationId, alias: Option<&str>) -> Item {
        let user = !table.namespace.is_system();
        let column = |(position, column): (usize, &pyql_catalog::schema::Column)| ItemColumn {
            name: column.name.clone(),
            expression: Expression::column(relation, position, column.ty.clone()),
            origin: (user || table.id.0 != 0).then_some((table.id.0, column.id.0)),
            domain: column.domain.clone(),
            collation: Derivation::implicit(
                column
                    .collation
                    .or((!user).then_some(Collation::C))
                    .unwrap_or_default(),
            ),
            hidden: column.hidden,
        };
        Item {
            alias: alias.unwrap_or(&table.name).to_owned(),
            table: Some(Arc::clone(table)),
            unaliased: alias.is_none(),
            relation: Some(relation),
            columns: table.columns.iter().enumerate().map(column).collect(),
            named: true,
            bare: true,
            covered: false,
            lateral_only: false,
            lateral_allowed: true,
            scalar: false,
            unlisted: 0,
        }
    }

    /// Returns the item for a subquery, CTE or function.
    pub(crate) fn derived(alias: &str, relation: RelationId, columns: &[OutputColumn]) -> Item {
        let column = |(position, column): (usize, &OutputColumn)| ItemColumn {
            name: column.name.clone(),
            expression: Expression::column(relation, position, column.ty.clone()),
            origin: column.origin,
            domain: column.domain.clone(),
            collation: column.collation.to_implicit(),
            hidden: false,
        };
        Item {
            alias: alias.to_owned(),
            table: None,
            unaliased: false,
            relation: Some(relation),
            columns: columns.iter().enumerate().map(column).collect(),
            named: true,
            bare: true,
            covered: false,
            lateral_only: false,
            lateral_allowed: true,
            scalar: false,
            unlisted: 0,
        }
    }

    /// The columns that `*` stands for.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &ItemColumn> {
        self.visible().take(self.columns.len() - self.unlisted)
    }

    pub(crate) fn visible(&self) -> impl Iterator<Item = &ItemColumn> {
        self.columns.iter().filter(|column| !column.hidden)
    }
}

pub(crate) fn duplicate_alias(alias: &str) -> Error {
    Error::new(
        SqlState::DUPLICATE_ALIAS,
        format!("table name \"{alias}\" specified more than once"),
    )
}

/// Whether two items have the same name. Tables of the same name in different
/// schemas are allowed.
pub(crate) fn clashes(one: &Item, other: &Item) -> bool {
    let apart = match (&one.table, &other.table) {
        (Some(a), Some(b)) => {
            one.unaliased && other.unaliased && (a.namespace, a.id) != (b.namespace, b.id)
        }
        _ => false,
    };
    let covered = one.covered || other.covered;
    one.named && other.named && one.alias == other.alias && !apart && !covered
}

/// Returns the column names of NATURAL, which are those that both sides have.
pub(crate) fn natural_names(left: &[Item], right: &[Item], location: Location) -> Vec<Name> {
    let has = |items: &[Item], name: &str| {
        let mut bare = items.iter().filter(|item| item.bare);
        bare.any(|item| item.visible().any(|column| column.name == name))
    };
    let columns = left.iter().filter(|item| item.bare).flat_map(Item::visible);
    let common = columns.filter(|column| has(right, &column.name));
    common
        .map(|column| Name {
            text: column.name.clone(),
            location,
        })
        .collect()
}
