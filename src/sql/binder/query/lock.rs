//! FOR UPDATE and similar clauses: finds the relations of a query that they
//! lock.
//!
//! A lock on a subquery in FROM applies to the tables in it, as if the subquery
//! had the clause itself. Functions, VALUES and CTEs have no rows to
//! lock.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::query::{Body, Distinct, From, Query as Bound, RelationId, RowLock, Select};
use pyql_expression::visit;
use pyql_optimizer::reduce_outer_joins;
use pyql_parser::keywords::{JoinKind, LockStrength};
use pyql_parser::syntax::{Lock, Query};

use crate::Binder;

impl Binder<'_> {
    /// Returns the relations that the clauses of a SELECT lock. `summary` names
    /// a clause of the query that does not allow locks, if there is one.
    pub(crate) fn locks(
        &mut self,
        query: &Query,
        from: &mut [From],
        summary: Option<&str>,
    ) -> Result<Vec<RowLock>> {
        let mut locks = Vec::with_capacity(query.locks.len());
        for lock in &query.locks {
            let name = lock_name(lock.strength);
            if let Some(what) = summary {
                return Err(refused(format!("{name} is not allowed with {what}")));
            }
            let mut relations = Vec::new();
            if lock.of.is_empty() {
                for item in from.iter_mut() {
                    self.lock_item(item, lock, false, &mut relations)?;
                }
            }
            for path in &lock.of {
                let [alias] = &path[..] else {
                    return Err(self.error(
                        SqlState::SYNTAX_ERROR,
                        lock.location,
                        format!("{name} must specify unqualified relation names"),
                    ));
                };
                let mut items = from.iter_mut();
                let Some((item, nullable)) =
                    items.find_map(|source| named(source, &alias.text, false))
                else {
                    let relation = &alias.text;
                    let message = format!(
                        "relation \"{relation}\" in {name} clause not found in FROM clause"
                    );
                    return Err(self.error(SqlState::UNDEFINED_TABLE, alias.location, message));
                };
                let other = match item {
                    From::Common { .. } => Some("a WITH query"),
                    From::Function { .. } => Some("a function"),
                    _ => None,
                };
                if let Some(other) = other {
                    return Err(self.error(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        alias.location,
                        format!("{name} cannot be applied to {other}"),
                    ));
                }
                self.lock_item(item, lock, nullable, &mut relations)?;
            }
            locks.push(row_lock(lock, relations));
            self.locking = true;
        }
        Ok(locks)
    }

    /// Locks all tables of an item. `nullable` means that an outer join may
    /// have no row for it; its tables cannot be locked then.
    fn lock_item(
        &mut self,
        item: &mut From,
        lock: &Lock,
        nullable: bool,
        relations: &mut Vec<RelationId>,
    ) -> Result<()> {
        match item {
            From::Table { .. } | From::Subquery { .. } if nullable => Err(refused(format!(
                "{} cannot be applied to the nullable side of an outer join",
                lock_name(lock.strength)
            ))),
            From::Table { relation, .. } => {
                relations.push(*relation);
                self.check_lock(*relation, None).map(drop)
            }
            From::Subquery {
                relation, query, ..
            } => {
                if !self.check_lock(*relation, Some(query))? {
                    return self.lock_query(query, lock);
                }
                relations.push(*relation);
                Ok(())
            }
            From::Join {
                kind, left, right, ..
            } => {
                let (of_left, of_right) = nullable_sides(*kind);
                self.lock_item(left, lock, nullable || of_left, relations)?;
                self.lock_item(right, lock, nullable || of_right, relations)
            }
            From::Common { .. } | From::Function { .. } => Ok(()),
        }
    }

    fn lock_query(&mut self, query: &mut Bound, lock: &Lock) -> Result<()> {
        let what = match &query.body {
            Body::SetOperation { .. } => Some("UNION/INTERSECT/EXCEPT"),
            Body::Select(select) => forbidding(select),
            Body::Values(_) => return Ok(()),
        };
        if let Some(what) = what {
            let name = lock_name(lock.strength);
            return Err(refused(format!("{name} is not allowed with {what}")));
        }
        let mut relations = Vec::new();
        if let Body::Select(select) = &mut query.body {
            reduce_outer_joins(&mut select.from, select.filter.as_ref());
            for item in &mut select.from {
                self.lock_item(item, lock, false, &mut relations)?;
            }
        }
        if !relations.is_empty() {
            query.locks.push(row_lock(lock, relations));
            self.locking = true;
        }
        Ok(())
    }
}

fn row_lock(lock: &Lock, relations: Vec<RelationId>) -> RowLock {
    RowLock {
        strength: lock.strength,
        relations,
        wait: lock.wait,
    }
}

/// Finds the item with this alias. Also returns whether an outer join may have
/// no row for it.
fn named<'a>(item: &'a mut From, wanted: &str, nullable: bool) -> Option<(&'a mut From, bool)> {
    match item {
        From::Table { alias, .. }
        | From::Common { alias, .. }
        | From::Subquery { alias, .. }
        | From::Function { alias, .. }
            if alias == wanted =>
        {
            Some((item, nullable))
        }
        From::Join {
            kind, left, right, ..
        } => {
            let (of_left, of_right) = nullable_sides(*kind);
            let left = named(left, wanted, nullable || of_left);
            left.or_else(|| named(right, wanted, nullable || of_right))
        }
        _ => None,
    }
}

fn nullable_sides(kind: JoinKind) -> (bool, bool) {
    match kind {
        JoinKind::Cross | JoinKind::Inner => (false, false),
        JoinKind::Left => (false, true),
        JoinKind::Right => (true, false),
        JoinKind::Full => (true, true),
    }
}

/// Returns the clause because of which the rows of a SELECT do not correspond
/// to rows of its tables.
fn forbidding(select: &Select) -> Option<&'static str> {
    if select.distinct != Distinct::No {
        Some("DISTINCT clause")
    } else if !select.group_by.is_empty() {
        Some("GROUP BY clause")
    } else if select.having.is_some() {
        Some("HAVING clause")
    } else if select.grouped {
        Some("aggregate functions")
    } else {
        select
            .projection
            .iter()
            .any(visit::contains_window)
            .then_some("window functions")
    }
}

fn refused(message: String) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

pub(crate) fn lock_name(strength: LockStrength) -> &'static str {
    match strength {
        LockStrength::Update => "FOR UPDATE",
        LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
        LockStrength::Share => "FOR SHARE",
        LockStrength::KeyShare => "FOR KEY SHARE",
    }
}
