//! Applies policies: to the rows that a statement sees by a [`barrier`], and to those that it
//! writes by checks.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::object_privileges::{Policy, PolicyCondition};
use pyql_catalog::privilege::Privileges;
use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{From, Query, RelationId};
use pyql_expression::query_builder::{from_table, whole_row};
use pyql_expression::{stored, visit};
use pyql_parser::parse;
use pyql_parser::syntax::FromItem;
use pyql_plan::barrier;
use pyql_plan::statement::{CheckedRow, OnConflict, Returning, ViewCheck};
use pyql_types::id::ObjectId;
use pyql_types::{Type, Value};

use super::state::RelationAccess;
use crate::Binder;
use crate::expression::node::boolean;
use crate::names::scope::{Clause, Item, Scope};
use crate::write::view::Written;

/// What a row must satisfy, with the name of the policy if that is restrictive.
type Conditions<'a> = Vec<(Option<&'a str>, Expression)>;

impl<'a> Binder<'a> {
    /// Whether policies apply. Fails if they do, and `row_security` is off.
    pub(crate) fn has_row_security(
        &self,
        RelationAccess { id, actor }: &RelationAccess,
    ) -> Result<bool> {
        let schema = self.binding.schema;
        let applies = actor.has_row_security(schema, *id);
        if applies && !actor.filters_rows {
            let message = format!(
                "query would be affected by row-level security policy for table \"{}\"",
                schema.describe(id.0).1
            );
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        self.checked
            .is_guarded
            .update(|is_guarded| is_guarded || applies);
        Ok(applies)
    }

    /// The rows of a table that a query sees.
    pub(crate) fn rows_to_read(
        &mut self,
        table: Arc<Table>,
        relation: RelationId,
        alias: String,
    ) -> Result<From> {
        let opened = self.checked.open(table.id);
        if self.notes.is_none() && self.has_row_security(&opened)? {
            self.filtered(&opened, &table, &[Privileges::SELECT], (relation, &alias))
        } else {
            Ok(From::Table {
                relation,
                table,
                alias,
            })
        }
    }

    /// A barrier with the rows of a table that pass the policies of all these commands.
    fn filtered(
        &mut self,
        opened: &RelationAccess,
        table: &Arc<Table>,
        commands: &[Privileges],
        (relation, alias): (RelationId, &str),
    ) -> Result<From> {
        let inner = self.behind_barrier(table);
        let mut all = Vec::new();
        for command in commands {
            let conditions = self.policies((opened, table, inner), *command, false)?;
            all.extend(conditions.into_iter().map(|condition| condition.1));
        }
        let rows = (from_table(table, inner), whole_row(table, inner));
        Ok(barrier::around(rows, all, relation, alias))
    }

    /// Returns a new relation for the inside of the barrier of a table or view.
    pub(crate) fn behind_barrier(&mut self, of: &Table) -> RelationId {
        let inner = self.relation();
        let owner = self.binding.schema.owner_of(of.id.0);
        self.checked.barriers.push((inner, owner));
        inner
    }

    /// Checks that the rows of a table or view in FROM may be locked. Returns whether `query` is
    /// the barrier of a table, which then hides the rows that may not be updated.
    pub(crate) fn check_lock(
        &mut self,
        relation: RelationId,
        query: Option<&mut Query>,
    ) -> Result<bool> {
        let mut all = self.checked.opened.iter();
        let Some(opened) = all
            .find(|entry| entry.0 == relation)
            .map(|entry| entry.1.clone())
        else {
            return Ok(false);
        };
        let schema = self.binding.schema;
        if let Some(table) = schema.table(opened.id)
            && schema.views.contains_key(&table.id)
        {
            let message = format!("cannot lock rows in materialized view \"{}\"", table.name);
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        self.need(&opened, Privileges::UPDATE)?;
        let Some((table, query)) = self.binding.schema.table(opened.id).zip(query) else {
            return Ok(false);
        };
        let inner = barrier::inside(query).map(|inside| inside.1);
        let inner = inner.ok_or_else(|| Error::unsupported("locking rows at this place"))?;
        for (_, condition) in self.policies((&opened, table, inner), Privileges::UPDATE, false)? {
            barrier::add(query, condition);
        }
        Ok(true)
    }

    /// The rows that an UPDATE or DELETE sees, unless these are all of its table.
    pub(crate) fn rows_to_change(
        &mut self,
        written: &Written,
        commands: &[Privileges],
    ) -> Result<Option<From>> {
        // A definition has neither policies nor the queries of views in it.
        if self.notes.is_some() {
            return Ok(None);
        }
        let table = &written.table;
        let opened = &written.levels[0].opened;
        let ends: Vec<usize> = written
            .levels
            .iter()
            .filter_map(|level| level.barrier)
            .collect();
        let mut relations: Vec<_> = ends.iter().map(|_| self.relation()).collect();
        relations.push(written.relation);
        let view = self.binding.schema.views.get(&table.id);
        let mut rows = match (view, self.has_row_security(opened)?) {
            (Some(view), _) => {
                self.rows_of_view((view, table), relations[0], &table.name)?
                    .0
            }
            (_, true) => self.filtered(opened, table, commands, (relations[0], &table.name))?,
            _ if ends.is_empty() => return Ok(None),
            _ => from_table(table, relations[0]),
        };
        let mut start = 0;
        for (end, pair) in ends.into_iter().zip(relations.windows(2)) {
            let conditions = written.conditions[start..end].iter();
            let moved = conditions
                .map(|condition| barrier::moved(&condition.filter, written.relation, pair[0]));
            let inside = (rows, whole_row(table, pair[0]));
            (rows, start) = (
                barrier::around(inside, moved.collect(), pair[1], &table.name),
                end,
            );
        }
        Ok(Some(rows))
    }

    /// The checks by the policies for these commands on one kind of row of a write.
    pub(crate) fn policy_checks(
        &mut self,
        written: &Written,
        row: CheckedRow,
        commands: &[Privileges],
    ) -> Result<Vec<ViewCheck>> {
        let opened = &written.levels[0].opened;
        let mut checks = Vec::new();
        if !self.has_row_security(opened)? {
            return Ok(checks);
        }
        for command in commands {
            let is_new = !matches!(row, CheckedRow::Conflicting | CheckedRow::Merged)
                && *command != Privileges::SELECT;
            let target = (opened, &written.table, written.relation);
            for (name, condition) in self.policies(target, *command, is_new)? {
                checks.push(self.check_of(written, (row, name.unwrap_or_default()), condition)?);
            }
        }
        Ok(checks)
    }

    /// Checks the privileges of an INSERT that assigns to these positions. Returns the checks
    /// by policies.
    pub(crate) fn secure_insert(
        &mut self,
        written: &Written,
        assigned: &[usize],
        conflict: Option<&OnConflict>,
        returning: &Option<Returning>,
    ) -> Result<Vec<ViewCheck>> {
        self.secure(written, Privileges::INSERT, assigned)?;
        let mut inserts = commands(Privileges::INSERT, written, returned(returning), &[]);
        if self.scopes.iter().any(|scope| scope.merge_returns) {
            inserts = vec![Privileges::INSERT, Privileges::SELECT];
        }
        if let Some(keys) = conflict.and_then(|conflict| conflict.target.as_ref()) {
            // A conflict tells that a row has these values.
            let positions = keys
                .iter()
                .flat_map(|key| key_positions(&written.table, key.0));
            self.read_positions(written, &positions.collect::<Vec<_>>())?;
            inserts = vec![Privileges::INSERT, Privileges::SELECT];
        }
        let mut checks = self.policy_checks(written, CheckedRow::New, &inserts)?;
        if let Some(update) = conflict.and_then(|conflict| conflict.update.as_ref()) {
            let assigned: Vec<usize> = update.set.iter().map(|assignment| assignment.0).collect();
            self.secure(written, Privileges::UPDATE, &assigned)?;
            self.checked
                .unsecured
                .retain(|relation| *relation != update.excluded);
            checks.extend(self.conflict_checks(written)?);
            for row in [CheckedRow::Conflicting, CheckedRow::Upserted] {
                let commands = [Privileges::UPDATE, Privileges::SELECT];
                checks.extend(self.policy_checks(written, row, &commands)?);
            }
        }
        Ok(checks)
    }

    /// Binds the policies of a table for a command, over the row `relation`: their WITH CHECK
    /// if it is new, otherwise their USING.
    fn policies(
        &mut self,
        (opened, table, relation): (&RelationAccess, &Arc<Table>, RelationId),
        command: Privileges,
        is_new: bool,
    ) -> Result<Conditions<'a>> {
        let mut permissive = Vec::new();
        let mut all = Vec::new();
        let outside = std::mem::replace(&mut self.checked.actor, opened.actor.clone());
        for policy in &self.binding.schema.privileges_of(table.id.0).policies {
            let applies = policy
                .command
                .is_none_or(|policy_command| policy_command == command)
                && policy.roles.iter().any(|role| opened.actor.acts_as(*role));
            if !applies {
                continue;
            }
            let check = if is_new { policy.check.as_ref() } else { None };
            let Some(condition) = check.or(policy.using.as_ref()) else {
                continue;
            };
            let bound = self.policy((policy, condition), table, relation)?;
            if policy.is_permissive {
                permissive.push(bound)
            } else {
                all.push((Some(policy.name.as_str()), bound))
            }
        }
        self.checked.actor = outside;
        let any = match permissive.len() {
            0 => Expression::constant(Value::Bool(false), Type::Bool),
            1 => permissive.remove(0),
            _ => boolean(ExpressionKind::Or(permissive)),
        };
        all.insert(0, (None, any));
        Ok(all)
    }

    fn policy(
        &mut self,
        (policy, condition): (&Policy, &'a PolicyCondition),
        table: &Arc<Table>,
        relation: RelationId,
    ) -> Result<Expression> {
        let used = &mut self.checked.policies;
        let at = used
            .iter()
            .position(|entry| entry.0 == policy.id)
            .unwrap_or_else(|| {
                self.text_bytes += policy
                    .conditions()
                    .map(|condition| condition.query.size())
                    .sum::<usize>();
                used.push((policy.id, false));
                used.len() - 1
            });
        if std::mem::replace(&mut used[at].1, true) {
            let message = format!(
                "infinite recursion detected in policy for relation \"{}\"",
                table.name
            );
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let (from, expr) =
            parse::parse_condition(&stored::text(&condition.query, None, self.binding.schema))?;
        let alias = match &from {
            FromItem::Table { alias, .. } => alias.as_ref(),
            _ => None,
        };
        let mut item = Item::table(table, relation, alias.map(|alias| alias.name.text.as_str()));
        self.rename_columns(&mut item, alias)?;
        // A policy may read columns that the user may not.
        item.columns
            .iter_mut()
            .for_each(|column| column.origin = None);
        let bound = self.isolated(|binder| {
            binder.scopes.push(Scope {
                items: vec![item],
                relations: vec![relation],
                clause: Clause::Where,
                ..Scope::default()
            });
            binder.condition(&expr, "POLICY")
        });
        self.checked.policies[at].1 = false;
        bound
    }

    /// Pushes leakproof conditions into the barriers of a query, so that it can use indexes.
    /// `is_whole` if the query is the whole statement.
    pub(crate) fn push_into_barriers(&self, query: &mut Query, is_whole: bool) {
        let Some((_, owner)) = self.checked.barriers.first() else {
            return;
        };
        barrier::pass_conditions(query);
        // The policies of one owner must not see what those of another hide.
        if is_whole
            && self
                .checked
                .barriers
                .iter()
                .all(|barrier| barrier.1 == *owner)
        {
            let barriers: Vec<_> = self
                .checked
                .barriers
                .iter()
                .map(|barrier| barrier.0)
                .collect();
            barrier::remove_needless(query, &barriers);
        }
    }
}

/// The positions of the columns of a unique index or key.
fn key_positions(table: &Table, key: ObjectId) -> Vec<usize> {
    let Some(index) = table.indexes.iter().find(|index| index.id == key) else {
        return table.key_positions();
    };
    // An index with expressions may tell something about any column.
    let columns = index.plain_columns();
    let all = table.visible();
    all.filter(|column| {
        columns
            .as_ref()
            .is_none_or(|ids| ids.contains(&column.1.id))
    })
    .map(|column| column.0)
    .collect()
}

pub(crate) fn returned(returning: &Option<Returning>) -> impl Iterator<Item = &Expression> {
    returning
        .iter()
        .flat_map(|returning| &returning.expressions)
}

/// The commands whose policies apply to a write: its own, and SELECT if these of its
/// expressions or items of FROM read its table.
pub(crate) fn commands<'e>(
    command: Privileges,
    written: &Written,
    expressions: impl IntoIterator<Item = &'e Expression>,
    from: &'e [From],
) -> Vec<Privileges> {
    let mut reads = false;
    let mut look =
        |expression| visit::columns(expression, &mut |of, _| reads |= of == written.relation);
    expressions.into_iter().for_each(&mut look);
    from.iter()
        .for_each(|source| visit::from_expressions(source, &mut look));
    let select = reads.then_some(Privileges::SELECT);
    [command].into_iter().chain(select).collect()
}
