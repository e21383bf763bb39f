//! Answers what the walk over the clauses asks about SQLite.

use std::collections::HashMap;

use pyql_catalog::schema::Table;
use pyql_db_server::query::QueryCall;
use pyql_expression::evaluate::evaluate;
use pyql_expression::expression::Expression;
use pyql_expression::query::{RelationId, Select};
use pyql_plan::point::is_fixed;
use pyql_source::layout::{Layouts, StoredColumn};
use pyql_types::Value;
use pyql_unparser::walk::{self, Walk};
use pyql_unparser::{Clause, Dialect, Result, SortTerm, refuse, simplify};

use super::aggregate::AggregateCall;
use super::expression::{ARGUMENTS, Computation, Output, is_plain_text};
use crate::values::ENCODED;

/// A translated expression. Its name is its SQL, and the rest says how its values are stored.
pub(super) type Term = StoredColumn;

pub(super) struct Translator<'a> {
    call: QueryCall<'a>,
    layouts: &'a Layouts,
    pub(super) walk: Walk<Term>,
    /// The columns of the items of FROM so far.
    pub(super) relations: HashMap<RelationId, Vec<Term>>,
    pub(super) computations: Vec<Computation>,
    pub(super) aggregates: Vec<AggregateCall>,
    /// Whether the statement may be refused after its first row.
    pub(super) can_fail: bool,
}

impl<'a> Translator<'a> {
    pub(super) fn new(call: QueryCall<'a>, layouts: &'a Layouts) -> Translator<'a> {
        Translator {
            call,
            layouts,
            walk: Walk::default(),
            relations: HashMap::new(),
            computations: Vec::new(),
            aggregates: Vec::new(),
            can_fail: false,
        }
    }

    /// Returns the SQL of the query, and its columns.
    pub(super) fn statement(&mut self) -> Result<(String, Vec<Term>)> {
        let query = &simplify(self.call.query)?;
        let clauses = walk::outermost(self, query)?;
        let (select, shown) = walk::select_of(query)?;
        let columns = shown.iter().map(|value| self.term(value));
        let columns: Vec<Term> = columns.collect::<Result<_>>()?;
        let mut list: Vec<_> = columns.iter().map(|column| column.name.clone()).collect();
        if walk::lacks_aggregate(select, shown) {
            list.push("count(*)".to_owned());
        }
        Ok((clauses.statement(self, &list), columns))
    }

    fn name_columns(&mut self, relation: RelationId, mut columns: Vec<Term>) {
        for column in &mut columns {
            column.name = format!("r{}.{}", relation.0, column.name);
        }
        self.relations.insert(relation, columns);
    }
}

impl Dialect for Translator<'_> {
    type Term = Term;

    const PLACES_NULLS: bool = true;
    const CORRELATES_FROM: bool = true;
    const RANDOM: &'static str = "random()";

    fn walk(&mut self) -> &mut Walk<Term> {
        &mut self.walk
    }

    fn fixed(&self, expression: &Expression) -> Option<Value> {
        let value = || evaluate(expression, self.call.parameters, self.call.context).ok();
        is_fixed(expression).then(value)?
    }

    fn table(&mut self, relation: RelationId, table: &Table) -> Result {
        let Some(layout) = self.layouts.get(&table.id) else {
            return refuse("a table that the replica does not store");
        };
        self.name_columns(relation, layout.columns.to_vec());
        Ok(layout.name.clone())
    }

    fn no_table(&mut self, _: &Select) -> Result<Option<&'static str>> {
        Ok(None)
    }

    fn define(&mut self, relation: RelationId, mut columns: Vec<Term>) {
        for (at, column) in columns.iter_mut().enumerate() {
            column.name = format!("c{at}");
        }
        self.name_columns(relation, columns);
    }

    fn derived_column(&mut self, value: &Expression, _: Option<&Select>) -> Result<Term> {
        self.term(value)
    }

    fn selected(term: &Term) -> (&str, Option<&str>) {
        (&term.name, None)
    }

    fn unite(&mut self, operands: &mut [Term]) -> Result<Term> {
        if !operands.iter().all(is_plain_text) {
            for term in operands.iter_mut() {
                *term = self.widen(term.clone())?;
            }
        }
        operands
            .first()
            .cloned()
            .map_or_else(|| refuse("an empty list of rows"), Ok)
    }

    /// A computed value has no affinity, by which SQLite would convert those of another operand.
    fn widen(&mut self, term: Term) -> Result<Term> {
        if term.form == ENCODED && !term.ty.is_integer() {
            return Ok(term);
        }
        let value = Expression::column(ARGUMENTS, 0, term.ty.clone());
        Ok(self.computation(value, vec![term], Output::Value))
    }

    fn condition(&mut self, condition: &Expression, clause: Clause<'_>) -> Result {
        match clause {
            Clause::Having(_) => Ok(self.term(condition)?.name),
            Clause::Filter | Clause::OuterJoin(_) => self.filter(condition),
        }
    }

    /// Equal values may be stored differently. SQLite takes the values from any row of a group.
    fn group_key(&mut self, key: &Expression) -> Result {
        self.key(key)
    }

    fn sort_key(&mut self, key: &Expression, _: Option<&Select>) -> Result<SortTerm> {
        Ok(SortTerm::new(self.key(key)?))
    }

    fn row_count(&mut self, count: i64) -> String {
        count.to_string()
    }
}
