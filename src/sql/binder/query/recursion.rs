//! SEARCH and CYCLE, which add columns to both terms of a recursive query.
//!
//! Each keeps a *trail*: the values of some columns of a row, either appended to those of the rows
//! that led to it, or after the depth of the recursion.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::coerce::{self, Strength};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{
    Body, CommonTableId, Derivation, Distinct, From, OutputColumn, Query, RelationId, Select,
};
use pyql_expression::visit;
use pyql_parser::syntax::{CommonTable, Cycle, Location, Name};
use pyql_types::{Type, Value};

use crate::Binder;
use crate::expression::node::boolean;

/// The columns that SEARCH and CYCLE add to a CTE.
pub(crate) struct Tracking {
    name: String,
    trails: Vec<Trail>,
}

struct Trail {
    name: String,
    /// The positions of the tracked columns.
    columns: Vec<usize>,
    /// The type of the record of one row.
    row: Type,
    collation: Derivation,
    kind: RecursionClause,
}

enum RecursionClause {
    DepthFirst,
    BreadthFirst,
    /// The name of the mark, which comes before the trail, and its values.
    Cycle(String, Box<[Expression; 2]>),
}

impl Tracking {
    pub(crate) fn columns(&self) -> Vec<OutputColumn> {
        let column = |name: &String, ty| OutputColumn {
            name: name.clone(),
            ty,
            collation: Default::default(),
            origin: None,
            domain: None,
        };
        let mut all = Vec::new();
        for trail in &self.trails {
            if let RecursionClause::Cycle(mark, values) = &trail.kind {
                all.push(column(mark, values[0].ty.clone()));
            }
            all.push(OutputColumn {
                collation: trail.collation.clone(),
                ..column(&trail.name, trail.ty())
            });
        }
        all
    }
}

impl Trail {
    fn ty(&self) -> Type {
        match self.kind {
            RecursionClause::BreadthFirst => self.row.clone(),
            _ => Type::Array(Box::new(self.row.clone())),
        }
    }

    fn record(&self, fields: Vec<Expression>) -> Expression {
        let record = Expression {
            kind: ExpressionKind::Record(fields),
            ty: Type::Record,
        };
        Expression {
            kind: ExpressionKind::Cast {
                operand: Box::new(record),
                explicit: true,
            },
            ty: self.row.clone(),
        }
    }
}

impl Binder<'_> {
    /// Fails if a CTE that is not recursive has SEARCH or CYCLE.
    pub(crate) fn refuse_tracking(&self, common: &CommonTable) -> Result<()> {
        if common.search.is_some() || common.cycle.is_some() {
            self.misused(
                common.name.location,
                "WITH query is not recursive".to_owned(),
            )
        } else {
            Ok(())
        }
    }

    fn misused<T>(&self, location: Location, message: String) -> Result<T> {
        Err(self.error(SqlState::SYNTAX_ERROR, location, message))
    }

    /// Binds SEARCH and CYCLE of a CTE with these columns.
    pub(crate) fn tracking(
        &mut self,
        common: &CommonTable,
        all: &[OutputColumn],
    ) -> Result<Tracking> {
        let mut trails = Vec::new();
        if let Some(search) = &common.search {
            let kind = if search.is_depth_first {
                RecursionClause::DepthFirst
            } else {
                RecursionClause::BreadthFirst
            };
            trails.push(self.trail(
                kind,
                (&search.sequence, &search.columns),
                all,
                search.location,
            )?);
        }
        if let Some(cycle) = &common.cycle {
            let kind =
                RecursionClause::Cycle(cycle.mark.text.clone(), Box::new(self.marks(cycle)?));
            trails.push(self.trail(kind, (&cycle.path, &cycle.columns), all, cycle.location)?);
        }
        self.check_added_names(common, all)?;
        let name = common.name.text.clone();
        Ok(Tracking { name, trails })
    }

    fn trail(
        &self,
        kind: RecursionClause,
        (name, names): (&Name, &[Name]),
        all: &[OutputColumn],
        location: Location,
    ) -> Result<Trail> {
        let (clause, mut fields) = match kind {
            RecursionClause::DepthFirst => ("search", Vec::new()),
            RecursionClause::BreadthFirst => ("search", vec![("*DEPTH*".to_owned(), Type::Int8)]),
            RecursionClause::Cycle(..) => ("cycle", Vec::new()),
        };
        let mut collations = vec![Derivation::default(); fields.len()];
        let mut columns = Vec::new();
        for Name { text, .. } in names {
            let Some(at) = all.iter().position(|column| column.name == *text) else {
                let message = format!("{clause} column \"{text}\" not in WITH query column list");
                return self.misused(location, message);
            };
            if columns.contains(&at) {
                let message = format!("{clause} column \"{text}\" specified more than once");
                return Err(self.error(SqlState::DUPLICATE_COLUMN, location, message));
            }
            columns.push(at);
            collations.push(all[at].collation.clone());
            fields.push((text.clone(), all[at].ty.clone()));
        }
        Ok(Trail {
            name: name.text.clone(),
            columns,
            row: Type::Row(fields.into()),
            collation: Derivation::of_row(collations),
            kind,
        })
    }

    fn marks(&mut self, cycle: &Cycle) -> Result<[Expression; 2]> {
        let [closing, other] = &cycle.values;
        let values = [self.expression(closing)?, self.expression(other)?];
        let ty = coerce::common_type(&values.clone().map(|value| value.ty), "CYCLE")
            .map_err(|error| error.with_position(self.position(other.location)))?;
        self.groupable(&ty, closing.location)?;
        let [first, second] = values;
        Ok([
            self.coerce(first, &ty, Strength::Implicit, closing.location)?,
            self.coerce(second, &ty, Strength::Implicit, other.location)?,
        ])
    }

    fn check_added_names(&self, common: &CommonTable, all: &[OutputColumn]) -> Result<()> {
        let search = common.search.iter();
        let mut added: Vec<_> = search
            .map(|search| ("search sequence", &search.sequence.text, search.location))
            .collect();
        if let Some(cycle) = &common.cycle {
            added.push(("cycle mark", &cycle.mark.text, cycle.location));
            added.push(("cycle path", &cycle.path.text, cycle.location));
        }
        for (at, (role, name, location)) in added.iter().enumerate() {
            if all.iter().any(|column| column.name == **name) {
                let used = "already used in WITH query column list";
                return self.misused(*location, format!("{role} column name \"{name}\" {used}"));
            }
            if let Some((first, _, location)) =
                added[..at].iter().find(|earlier| earlier.1 == *name)
            {
                let message = format!("{first} column name and {role} column name are the same");
                return self.misused(*location, message);
            }
        }
        Ok(())
    }

    /// Adds the columns of SEARCH and CYCLE to both terms of the CTE `id`.
    pub(crate) fn track(
        &mut self,
        union: &mut Query,
        tracking: &Tracking,
        id: CommonTableId,
    ) -> Result<()> {
        let Body::SetOperation { left, right, .. } = &mut union.body else {
            return Ok(());
        };
        if tracking.trails.is_empty() {
            return Ok(());
        }
        let types: Vec<Type> = left
            .columns
            .iter()
            .map(|column| column.ty.clone())
            .collect();
        let locations = vec![Location(0); types.len()];
        self.unnoted(|binder| binder.wrap(left, &types, Strength::Implicit, &locations))?;
        let (Body::Select(first), Body::Select(next)) = (&mut left.body, &mut right.body) else {
            let message =
                "with a SEARCH or CYCLE clause, the right side of the UNION must be a SELECT";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        };
        let Some(earlier) = next.from.iter().find_map(|source| reference(source, id)) else {
            let message = format!(
                "with a SEARCH or CYCLE clause, the recursive reference to WITH query \"{}\" must be at the top level of its right-hand SELECT",
                tracking.name
            );
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        };
        if next.grouped || next.distinct != Distinct::No || !right.order_by.is_empty() {
            let what = "SEARCH or CYCLE with DISTINCT, GROUP BY or ORDER BY in the recursive term";
            return Err(Error::unsupported(what));
        }
        for trail in &tracking.trails {
            begin_trail(first, trail);
            self.unnoted(|binder| binder.continue_trail(next, trail, earlier))?;
        }
        for columns in [&mut left.columns, &mut right.columns, &mut union.columns] {
            columns.extend(tracking.columns());
        }
        Ok(())
    }

    /// Adds the columns of a trail to the recursive term, in which `earlier` is the row before.
    fn continue_trail(
        &mut self,
        next: &mut Select,
        trail: &Trail,
        earlier: RelationId,
    ) -> Result<()> {
        let location = Location(0);
        let own = trail
            .columns
            .iter()
            .map(|at| self.copy_of(&next.projection[*at]));
        let mut fields = own.collect::<Result<Vec<_>>>()?;
        if fields.iter().any(visit::is_volatile) {
            return Err(Error::unsupported("SEARCH or CYCLE by a volatile column"));
        }
        let at =
            next.projection.len() + usize::from(matches!(trail.kind, RecursionClause::Cycle(..)));
        let before = Expression::column(earlier, at, trail.ty());
        if let RecursionClause::BreadthFirst = trail.kind {
            let depth = self.field_at(before, 0, Type::Int8, location)?;
            fields.insert(0, self.apply("+", depth, number(1), location)?);
            next.projection.push(trail.record(fields));
            return Ok(());
        }
        let arguments = vec![before, trail.record(fields)];
        if let RecursionClause::Cycle(_, values) = &trail.kind {
            let [closing, other] = (**values).clone();
            let mark = Expression::column(earlier, at - 1, closing.ty.clone());
            let is_open = self.apply("<>", mark, closing.clone(), location)?;
            let terms = std::iter::once(is_open).chain(next.filter.take());
            next.filter = Some(boolean(ExpressionKind::And(terms.collect())));
            let is_repeated = boolean(ExpressionKind::IsNull {
                operand: Box::new(self.builtin("array_position", arguments.clone(), location)?),
                negated: true,
            });
            next.projection.push(Expression {
                ty: closing.ty.clone(),
                kind: ExpressionKind::Case {
                    operand: None,
                    branches: vec![(is_repeated, closing)],
                    otherwise: Some(Box::new(other)),
                },
            });
        }
        next.projection
            .push(self.builtin("array_append", arguments, location)?);
        Ok(())
    }
}

/// Adds the columns of a trail to the term that is not recursive.
fn begin_trail(first: &mut Select, trail: &Trail) {
    let own = trail.columns.iter().map(|at| first.projection[*at].clone());
    let mut fields: Vec<Expression> = own.collect();
    if let RecursionClause::BreadthFirst = trail.kind {
        fields.insert(0, number(0));
        return first.projection.push(trail.record(fields));
    }
    if let RecursionClause::Cycle(_, values) = &trail.kind {
        first.projection.push(values[1].clone());
    }
    first.projection.push(Expression {
        kind: ExpressionKind::Array(vec![trail.record(fields)]),
        ty: trail.ty(),
    });
}

fn number(value: i64) -> Expression {
    Expression::constant(Value::Int(value), Type::Int8)
}

/// Finds the relation of a CTE, outside of subqueries.
fn reference(item: &From, id: CommonTableId) -> Option<RelationId> {
    match item {
        From::Common {
            relation, common, ..
        } => (*common == id).then_some(*relation),
        From::Join { left, right, .. } => reference(left, id).or_else(|| reference(right, id)),
        _ => None,
    }
}
