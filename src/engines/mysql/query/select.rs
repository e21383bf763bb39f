//! Answers what the walk over the clauses asks about MySQL, and translates subqueries.

use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::query::{Query, RelationId, Select};
use pyql_expression::visit;
use pyql_plan::pushdown::add_terms;
use pyql_types::name::joined;
use pyql_types::{Type, Value, label};
use pyql_unparser::walk::{self, Walk, is_one_group, nested, select_of};
use pyql_unparser::{Clause, Clauses, Dialect, Result, SortTerm, refuse};

use super::exact::{Class, ORDERED};
use super::expression::one_of;
use super::local::is_fixed;
use super::times::as_class;
use super::translator::{Relation, SORTED_CHARACTERS_MAX, Source, Term, Translator};
use crate::layout::ORDER;
use crate::names::backquoted;

impl Dialect for Translator<'_> {
    type Term = Term;

    const PLACES_NULLS: bool = false;
    const CORRELATES_FROM: bool = false;
    const RANDOM: &'static str = "RAND()";

    fn walk(&mut self) -> &mut Walk<Term> {
        &mut self.walk
    }

    fn fixed(&self, expression: &Expression) -> Option<Value> {
        is_fixed(expression).then(|| self.evaluate(expression).ok())?
    }

    fn table(&mut self, relation: RelationId, table: &Table) -> Result {
        let schema = self.call.schema;
        let stored = schema.table(table.id);
        let Some(stored) =
            stored.filter(|table| !schema.is_partitioned(table.id) && self.layouts.has(table.id))
        else {
            return refuse("a table that the replica does not store");
        };
        let positions = table.columns.iter().map(|column| {
            let position = stored.position(column.id);
            position.filter(|position| stored.columns[*position].ty == column.ty)
        });
        let Some(positions) = positions.collect() else {
            return refuse("a table that has changed");
        };
        let layout = self.layouts.of(stored);
        let name = backquoted(&layout.name);
        self.relations
            .insert(relation, Relation::Table(layout, positions));
        Ok(name)
    }

    fn no_table(&mut self, select: &Select) -> Result<Option<&'static str>> {
        if self.walk.level.is_in_expression || select.grouped {
            return refuse("a query without FROM");
        }
        Ok(Some("DUAL"))
    }

    fn define(&mut self, relation: RelationId, columns: Vec<Term>) {
        self.relations.insert(relation, Relation::Derived(columns));
    }

    fn derived_column(&mut self, value: &Expression, select: Option<&Select>) -> Result<Term> {
        let mut term = self.listed(value, select)?;
        if matches!(term.class, Class::Text | Class::Citext)
            && let Some((stored, collation)) = self.wrapped(value)
        {
            (term.sql, term.stored_collation) = (stored, Some(collation));
        }
        Ok(term)
    }

    fn selected(term: &Term) -> (&str, Option<&str>) {
        (&term.sql, term.scale.as_deref())
    }

    fn unite(&mut self, operands: &mut [Term]) -> Result<Term> {
        for term in operands.iter_mut() {
            *term = self.in_own_collation(term.clone());
        }
        let form = |term: &Term| Some(term.converted.as_ref()?.form.clone());
        let mut united = match &*operands {
            [first, ..]
                if operands
                    .iter()
                    .all(|term| term.class == Class::Other && form(term) == form(first)) =>
            {
                Term {
                    sql: String::new(),
                    ..first.clone()
                }
            }
            _ => one_of(String::new(), operands)?,
        };
        united = united.with_scale(operands, |_| String::new());
        for term in operands.iter_mut() {
            term.scale = united.scale.as_ref().and_then(|_| term.scale_sql());
        }
        united.is_nullable = operands.iter().any(|term| term.is_nullable);
        // The server may move a condition into each operand, see `meet`.
        let mut sources = operands.iter().map(|term| term.source);
        united.source = sources
            .find(|source| matches!(source, Source::Column(_)))
            .unwrap_or(Source::Computed);
        Ok(united)
    }

    /// The first operand decides the types of the columns. The server reports a later value that
    /// does not fit, and a recursion that is deeper than it allows.
    fn widen(&mut self, term: Term) -> Result<Term> {
        self.can_fail = true;
        let Term { sql, class, .. } = self.in_own_collation(term);
        let sql = match class {
            Class::Bool | Class::Integer => format!("(CAST({sql} AS SIGNED) + {} * 0)", i64::MAX),
            Class::Date | Class::Timestamp | Class::Timestamptz => as_class(&sql, class),
            Class::Text | Class::Citext | Class::Enum => {
                let is_long = format!("CHAR_LENGTH({sql}) > {SORTED_CHARACTERS_MAX}");
                let short = self.failing_if(&is_long, &sql);
                self.converted(&format!("CAST({short} AS CHAR({SORTED_CHARACTERS_MAX}))"))
            }
            _ => return refuse("a recursive query with a column of this type"),
        };
        Ok(Term::new(sql, class))
    }

    fn condition(&mut self, all: &Expression, clause: Clause<'_>) -> Result {
        // These are the relations in which the server could look up the rows for those of another.
        let searched = match clause {
            Clause::Filter => self.walk.level.relations.clone(),
            // MySQL makes it a semijoin, and then skips conditions on the rows that have no partner.
            Clause::OuterJoin(_)
                if !self.is_mariadb
                    && visit::any(all, &mut |part| visit::subquery(part).is_some()) =>
            {
                return refuse("a subquery in the condition of an outer join");
            }
            Clause::OuterJoin(optional) => optional.clone(),
            Clause::Having(keys) => {
                self.having_keys = Some(keys.to_vec());
                let term = self.term(all);
                self.having_keys = None;
                return Ok(term?.sql);
            }
        };
        let mut parts = Vec::new();
        for part in conjuncts(Some(all)) {
            parts.push(match part.kind {
                Kind::AnyQuery { .. } => {
                    nested(self, |translator| translator.membership(part, true))?
                }
                _ => self.term(part)?.sql,
            });
            parts.extend(self.index_search(part)?);
            if let Some((function, left, right)) = part.as_binary_call()
                && function.operator == Some("=")
                && let (Some(left), Some(right)) = (self.stored(left), self.stored(right))
                && left.0 != right.0
            {
                let is_served = [left, right].iter().any(|(relation, layout, position)| {
                    searched.contains(relation) && layout.is_indexed(*position)
                });
                let pair = (left.0.min(right.0), left.0.max(right.0));
                *self.joins.entry(pair).or_default() |= is_served;
            }
        }
        Ok(parts.join(" AND "))
    }

    fn group_key(&mut self, key: &Expression) -> Result {
        let term = self.term(key)?;
        Ok(self.key(term, &key.ty)?.sql)
    }

    fn sort_key(&mut self, by: &Expression, select: Option<&Select>) -> Result<SortTerm> {
        let mut term = self.term(by)?;
        let mut is_indexed = false;
        if let (Class::Enum, Type::Defined(defined)) = (term.class, &by.ty) {
            let labels = defined.labels().iter().map(|own| label::text(&own.value));
            let labels = labels.map(|text| Ok(self.value(Value::text(text), &Type::Text)?.sql));
            let labels = joined(labels.collect::<Result<Vec<_>>>()?);
            term = term.mapped(
                format!("NULLIF(FIELD({}, {labels}), 0)", term.sql),
                Class::Integer,
            );
        } else if !ORDERED.contains(&term.class) && term.class != Class::Citext {
            return refuse(format!("sorting values of type {}", by.ty));
        } else if let Some((relation, layout, position)) = self.stored(by) {
            is_indexed = !term.is_long && layout.is_indexed(position);
            // The index of a long text has only a prefix, but the encoded key is complete.
            let is_plain =
                select.is_some_and(|select| !select.grouped) && term.class != Class::Citext;
            if term.is_long && is_plain && layout.is_ordered && layout.key == [position] {
                (term.sql, term.is_long) = (format!("r{}.{ORDER}", relation.0), false);
            }
        }
        let is_nullable = term.is_nullable && !excludes_null(select, by);
        let mut key = SortTerm::new(self.key(term, &by.ty)?.sql);
        (key.is_nullable, key.is_indexed) = (is_nullable, is_indexed);
        Ok(key)
    }

    fn row_count(&mut self, count: i64) -> String {
        self.placeholder(Value::Int(count), Type::Int8)
    }
}

impl Translator<'_> {
    /// Translates an item of the select list of a subquery.
    fn listed(&mut self, value: &Expression, select: Option<&Select>) -> Result<Term> {
        let mut term = self.term(value)?;
        term.is_nullable &= select.is_some_and(is_one_group) || !excludes_null(select, value);
        Ok(term)
    }

    /// Translates a subquery of one column.
    fn subquery(&mut self, query: &Query, is_set: bool) -> Result<(Clauses, Term)> {
        let column = |translator: &mut Self, value: &Expression, select: &Select| {
            translator.listed(value, Some(select))
        };
        let (clauses, columns) =
            self.apart(|translator| walk::subquery(translator, query, is_set, column))?;
        let Ok([mut term]) = <[Term; 1]>::try_from(columns) else {
            return refuse("a subquery with several columns");
        };
        term.sql = clauses.subquery(self, &[term.sql]);
        term.scale = term.scale.map(|scale| clauses.subquery(self, &[scale]));
        Ok((clauses, term))
    }

    /// Translates the subquery of IN.
    pub(super) fn set(&mut self, query: &Query) -> Result<Term> {
        Ok(self.subquery(query, true)?.1)
    }

    /// Translates a subquery that is used as a value. It fails if it has several rows.
    pub(super) fn scalar(&mut self, query: &Query) -> Result<Term> {
        let (clauses, mut value) = self.subquery(query, false)?;
        self.can_fail |= !is_one_group(select_of(query)?.0) && !clauses.is_limited_to_one();
        value.is_nullable = true;
        Ok(value)
    }
}

fn conjuncts(condition: Option<&Expression>) -> Vec<&Expression> {
    let mut all = Vec::new();
    condition.inspect(|condition| add_terms(condition, &mut all));
    all
}

/// Whether no row in which the expression is NULL passes the filter of a SELECT.
fn excludes_null(select: Option<&Select>, expression: &Expression) -> bool {
    let parts = conjuncts(select.and_then(|select| select.filter.as_ref()));
    parts.iter().any(|part| match &part.kind {
        Kind::Call {
            function,
            arguments,
        } => function.strict && arguments.contains(expression),
        Kind::IsNull { operand, negated } => *negated && **operand == *expression,
        _ => false,
    })
}
