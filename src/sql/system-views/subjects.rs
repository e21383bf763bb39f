//! Finds out which tables a query over the catalogs asks about, so that only their rows are made.
//!
//! Each schema change outdates all rows of the catalogs, and migrations ask about one table after
//! each. The query still tests its conditions, so further rows do no harm.

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::schema::{PrimaryKey, Table};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{evaluate, is_known_early};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, From, Query, RelationId};
use pyql_expression::visit;
use pyql_plan::pushdown::{add_terms, terms_of_sides};
use pyql_types::id::TableId;
use pyql_types::{Type, Value};

/// The columns that have the oid or the name of the table or index that their row describes.
const OID_COLUMNS: [(&str, &str); 6] = [
    ("pg_class", "oid"),
    ("pg_attribute", "attrelid"),
    ("pg_attrdef", "adrelid"),
    ("pg_constraint", "conrelid"),
    ("pg_index", "indrelid"),
    ("pg_index", "indexrelid"),
];
const NAME_COLUMNS: [(&str, &str); 8] = [
    ("pg_class", "relname"),
    ("pg_tables", "tablename"),
    ("pg_indexes", "tablename"),
    ("pg_indexes", "indexname"),
    ("tables", "table_name"),
    ("columns", "table_name"),
    ("table_constraints", "table_name"),
    ("key_column_usage", "table_name"),
];

/// The maximum number of system relations in a query that is examined, and of terms on each.
const ITEMS_MAX: usize = 64;
const TERMS_MAX: usize = 256;

/// Some tables, given by their own oids and names or by those of their indexes.
#[derive(Clone, Default)]
pub struct Subjects {
    oids: BTreeSet<i64>,
    names: BTreeSet<String>,
}

impl Subjects {
    pub(crate) fn has(&self, table: &Table) -> bool {
        let has =
            |oid: u32, name: &str| self.oids.contains(&oid.into()) || self.names.contains(name);
        has(table.id.0, &table.name)
            || matches!(&table.key, PrimaryKey::Declared { id, name, .. } if has(id.0, name))
            || table
                .indexes
                .iter()
                .any(|index| has(index.id.0, &index.name))
    }
}

/// The system relations of which a query needs only the rows about some tables.
pub(crate) fn subjects(
    query: &Query,
    parameters: &[Value],
    context: &Context,
) -> BTreeMap<TableId, Subjects> {
    let mut search = SubjectSearch {
        parameters,
        context,
        items: Vec::new(),
        found: BTreeMap::new(),
    };
    search.query(query);
    if search.items.len() > ITEMS_MAX {
        return BTreeMap::new();
    }
    while let Some((relation, subjects)) = search.next() {
        search.found.insert(relation, subjects);
    }
    let mut all: BTreeMap<TableId, Option<Subjects>> = BTreeMap::new();
    for item in &search.items {
        let sum = all
            .entry(item.table.id)
            .or_insert_with(|| Some(Subjects::default()));
        *sum = sum
            .take()
            .zip(search.found.get(&item.relation))
            .map(|(mut sum, own)| {
                sum.oids.extend(&own.oids);
                sum.names.extend(own.names.iter().cloned());
                sum
            });
    }
    all.into_iter()
        .filter_map(|(id, subjects)| Some((id, subjects?)))
        .collect()
}

struct SubjectSearch<'q> {
    parameters: &'q [Value],
    context: &'q Context,
    items: Vec<Item<'q>>,
    found: BTreeMap<RelationId, Subjects>,
}

/// A relation in FROM, with the terms that its rows must satisfy to have an effect.
struct Item<'q> {
    relation: RelationId,
    table: &'q Table,
    terms: Vec<&'q Expression>,
}

#[derive(Clone, Copy, PartialEq)]
enum SubjectColumn {
    Oid,
    Name,
}

impl<'q> SubjectSearch<'q> {
    fn query(&mut self, query: &'q Query) {
        query
            .with
            .iter()
            .for_each(|common| self.query(&common.query));
        visit::own_expressions(query, &mut |expression| self.subqueries(expression));
        match &query.body {
            Body::Select(select) => {
                let mut terms = Vec::new();
                select
                    .filter
                    .iter()
                    .for_each(|filter| add_terms(filter, &mut terms));
                terms.truncate(TERMS_MAX);
                select
                    .from
                    .iter()
                    .for_each(|source| self.item(source, &terms));
            }
            Body::SetOperation { left, right, .. } => {
                [left, right].into_iter().for_each(|side| self.query(side))
            }
            Body::Values(_) => {}
        }
    }

    fn subqueries(&mut self, expression: &'q Expression) {
        visit::subquery(expression)
            .into_iter()
            .for_each(|subquery| self.query(subquery));
        visit::children(expression, &mut |child| self.subqueries(child));
    }

    fn item(&mut self, item: &'q From, terms: &[&'q Expression]) {
        match item {
            From::Table {
                relation, table, ..
            } => self.items.push(Item {
                relation: *relation,
                table,
                terms: terms.iter().copied().take(TERMS_MAX).collect(),
            }),
            From::Subquery { query, .. } => self.query(query),
            From::Join {
                kind,
                left,
                right,
                on,
            } => {
                let [of_left, of_right] = terms_of_sides(*kind, on.as_ref(), terms);
                self.item(left, &of_left);
                self.item(right, &of_right);
            }
            From::Common { .. } | From::Function { .. } => {}
        }
    }

    /// A further relation whose subjects follow from a value, or from those of another relation.
    fn next(&self) -> Option<(RelationId, Subjects)> {
        let mut open = self
            .items
            .iter()
            .filter(|item| !self.found.contains_key(&item.relation));
        open.find_map(|item| {
            // A copied subquery repeats its relations, perhaps under other conditions.
            let is_single = self
                .items
                .iter()
                .filter(|other| other.relation == item.relation)
                .count()
                == 1;
            if !is_single {
                return None;
            }
            let mut terms = item.terms.iter();
            Some((
                item.relation,
                terms.find_map(|term| self.by_term(item.relation, term))?,
            ))
        })
    }

    fn by_term(&self, relation: RelationId, term: &Expression) -> Option<Subjects> {
        let own = |operand| {
            self.column(operand)
                .filter(|column| column.0 == relation)
                .map(|column| column.1)
        };
        match &term.kind {
            ExpressionKind::InList {
                operand,
                list,
                equal,
                negated: false,
            } if equal.operator == Some("=") => {
                let column = own(operand)?;
                of_values(
                    column,
                    list.iter()
                        .map(|element| self.value(element))
                        .collect::<Option<_>>()?,
                )
            }
            ExpressionKind::AnyArray {
                operand,
                array,
                operator,
                all: false,
            } if operator.operator == Some("=") => match (own(operand)?, self.value(array)?) {
                (column, Value::Array(array)) => of_values(column, array.values.to_vec()),
                _ => None,
            },
            _ => {
                let (_, left, right) = term
                    .as_binary_call()
                    .filter(|call| call.0.operator == Some("="))?;
                [[left, right], [right, left]]
                    .into_iter()
                    .find_map(|[operand, other]| {
                        match (own(operand)?, self.column(other)) {
                            (column, None) => of_values(column, vec![self.value(other)?]),
                            (SubjectColumn::Oid, Some((of, SubjectColumn::Oid))) => {
                                self.found.get(&of).cloned()
                            }
                            // Tables in other namespaces may have the name that belongs to an oid.
                            (SubjectColumn::Name, Some((of, SubjectColumn::Name)))
                                if self.has_only_names(of) =>
                            {
                                self.found.get(&of).cloned()
                            }
                            _ => None,
                        }
                    })
            }
        }
    }

    /// Whether a relation has one column for subjects, so that they are that column's values.
    fn has_only_names(&self, relation: RelationId) -> bool {
        let item = self.items.iter().find(|item| item.relation == relation);
        let columns = || OID_COLUMNS.iter().chain(&NAME_COLUMNS);
        item.is_some_and(|item| {
            columns()
                .filter(|column| column.0 == item.table.name)
                .count()
                == 1
        })
    }

    /// The column for subjects that an expression is, apart from casts that keep its value.
    fn column(&self, expression: &Expression) -> Option<(RelationId, SubjectColumn)> {
        match &expression.kind {
            ExpressionKind::Cast { operand, .. } => self
                .column(operand)
                .filter(|column| kind_of(&expression.ty) == Some(column.1)),
            ExpressionKind::Column { relation, column } => {
                let table = self
                    .items
                    .iter()
                    .find(|item| item.relation == *relation)?
                    .table;
                let name = (
                    table.name.as_str(),
                    table.columns.get(*column)?.name.as_str(),
                );
                let oid = OID_COLUMNS.contains(&name).then_some(SubjectColumn::Oid);
                Some((
                    *relation,
                    oid.or(NAME_COLUMNS.contains(&name).then_some(SubjectColumn::Name))?,
                ))
            }
            _ => None,
        }
    }

    fn value(&self, expression: &Expression) -> Option<Value> {
        kind_of(expression.ty.element())?;
        if !is_known_early(expression) {
            return None;
        }
        evaluate(expression, self.parameters, self.context).ok()
    }
}

/// What the values of a type can be compared with, so that only identical ones are equal.
fn kind_of(ty: &Type) -> Option<SubjectColumn> {
    match ty {
        Type::Oid | Type::Regclass | Type::Int4 | Type::Int8 => Some(SubjectColumn::Oid),
        Type::Name | Type::Text | Type::Varchar(None) => Some(SubjectColumn::Name),
        _ => None,
    }
}

fn of_values(column: SubjectColumn, values: Vec<Value>) -> Option<Subjects> {
    let mut subjects = Subjects::default();
    for value in values.into_iter().filter(|value| !value.is_null()) {
        match (column, value) {
            (SubjectColumn::Oid, Value::Int(oid @ 1..)) => subjects.oids.insert(oid),
            (SubjectColumn::Name, Value::Text(name)) => subjects.names.insert(name.to_string()),
            _ => return None,
        };
    }
    Some(subjects)
}
