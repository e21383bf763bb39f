//! CREATE, ALTER and DROP POLICY, and what happens to policies when the objects in their
//! conditions change.

use std::collections::{BTreeMap, BTreeSet};

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_binder::dotted;
use pyql_catalog::object_privileges::{Policy, PolicyCondition};
use pyql_catalog::privilege::{Privileges, Role};
use pyql_catalog::stored_sql::StoredSql;
use pyql_parser::syntax::{Name, Path, PolicyAction, PolicyClauses};
use pyql_types::id::{ColumnId, ObjectId, TableId};

use crate::canonical::Analysed;
use crate::planner::DdlPlanner;
use crate::table::drop::has_dependents;

/// The oids of the relations that a definition names, with the columns that it uses.
type UsedColumns = BTreeMap<u32, BTreeSet<ColumnId>>;

impl DdlPlanner<'_> {
    pub(crate) fn policy(
        &mut self,
        name: &Name,
        path: &Path,
        action: &PolicyAction,
    ) -> Result<&'static str> {
        let name = &name.text;
        let may_lack = *action == PolicyAction::Drop { if_exists: true };
        let Some(table) = self.heading(path)? else {
            self.skip_missing(path, format!("relation \"{}\"", dotted(path)));
            return may_lack
                .then_some("DROP POLICY")
                .ok_or_else(|| self.unknown_relation(path));
        };
        self.expect_owner(table.id.0)?;
        self.expect_table(table.id.0)?;
        self.enter(table.namespace);
        let mut privileges = self.schema.privileges_of(table.id.0).clone();
        let found = privileges
            .policies
            .iter()
            .position(|policy| policy.name == *name);
        let tag = match (action, found) {
            (PolicyAction::Create { .. }, Some(_)) => return Err(name_taken(name, &table.name)),
            (
                PolicyAction::Create {
                    is_permissive,
                    command,
                    clauses,
                },
                None,
            ) => {
                let mut policy = Policy::new(self.object(), name, *is_permissive, *command);
                self.set_clauses(&mut policy, clauses)?;
                privileges.policies.push(policy);
                "CREATE POLICY"
            }
            (_, None) if may_lack => {
                let missing = format!("policy \"{name}\" for relation \"{}\"", dotted(path));
                self.skip_missing(path, missing);
                "DROP POLICY"
            }
            (_, None) => return Err(unknown_policy(name, &table.name)),
            (PolicyAction::Drop { .. }, Some(at)) => {
                privileges.policies.remove(at);
                "DROP POLICY"
            }
            (PolicyAction::Rename(new), Some(at)) => {
                if privileges
                    .policies
                    .iter()
                    .any(|policy| policy.name == new.text)
                {
                    return Err(name_taken(&new.text, &table.name));
                }
                privileges.policies[at].name.clone_from(&new.text);
                "ALTER POLICY"
            }
            (PolicyAction::Comment(text), Some(at)) => {
                privileges.policies[at].comment.clone_from(text);
                "COMMENT"
            }
            (PolicyAction::Alter(clauses), Some(at)) => {
                self.set_clauses(&mut privileges.policies[at], clauses)?;
                "ALTER POLICY"
            }
        };
        privileges
            .policies
            .sort_by(|one, other| one.name.cmp(&other.name));
        self.put_privileges(table.id.0, privileges).map(|()| tag)
    }

    /// Fails unless a relation can have row security.
    pub(crate) fn expect_table(&self, oid: u32) -> Result<()> {
        match self.schema.describe(oid) {
            ("table", ..) => Ok(()),
            (_, name, _) => {
                let message = format!("\"{name}\" is not a table");
                Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
        }
    }

    fn set_clauses(&self, policy: &mut Policy, clauses: &PolicyClauses) -> Result<()> {
        let invalid = |message| Err(Error::new(SqlState::SYNTAX_ERROR, message));
        match policy.command {
            Some(Privileges::SELECT | Privileges::DELETE) if clauses.check.is_some() => {
                return invalid("WITH CHECK cannot be applied to SELECT or DELETE");
            }
            Some(Privileges::INSERT) if clauses.using.is_some() => {
                return invalid("only WITH CHECK expression allowed for INSERT");
            }
            _ => {}
        }
        if let Some(names) = &clauses.roles {
            policy.roles = self.roles_or_public(names, false)?;
            if policy.roles.contains(&Role::Public) {
                policy.roles = vec![Role::Public];
            }
        }
        for (kept, given) in [
            (&mut policy.using, &clauses.using),
            (&mut policy.check, &clauses.check),
        ] {
            let Some(query) = given else { continue };
            let written = Analysed::written(self.text, query, &self.binding)?;
            *kept = Some(self.stored_condition(&written).map_err(|error| {
                Error::unsupported("a policy with this condition")
                    .detail(error.message().to_owned())
            })?);
        }
        Ok(())
    }

    fn stored_condition(&self, query: &Analysed) -> Result<PolicyCondition> {
        let query = query.canonical(&["one".to_owned()], &self.schema, &self.binding)?;
        Ok(PolicyCondition {
            uses: query.notes.uses(),
            types: query.notes.user_types(&self.schema),
            query: query.resolved(&self.schema, &self.binding)?,
        })
    }

    /// Adapts the policies to the columns and types that the statement has changed. A policy that
    /// uses a dropped object is dropped with CASCADE, and is an error without.
    pub(crate) fn retype_policies(&mut self, cascade: bool) -> Result<()> {
        for (oid, old) in &self.binding.schema.privileges {
            if old.policies.is_empty() || !self.schema.has_object(*oid) {
                continue;
            }
            let mut privileges = self.schema.privileges_of(*oid).clone();
            let table = self.describe_object(*oid);
            for mut policy in std::mem::take(&mut privileges.policies) {
                let description = format!("policy {} on {table}", policy.name);
                let is_old = old.policies.contains(&policy);
                let dropped = if is_old {
                    policy.conditions().find_map(|condition| {
                        self.dropped_dependency(&condition.query, &condition.uses, &condition.types)
                    })
                } else {
                    None
                };
                match dropped {
                    Some(_) if cascade => {
                        self.notices
                            .push(StatementNotice::Cascade(description.clone()));
                        continue;
                    }
                    Some(what) => {
                        return Err(has_dependents(
                            &what,
                            &[format!("{description} depends on {what}")],
                        ));
                    }
                    None => {}
                }
                if is_old {
                    for condition in policy.using.iter_mut().chain(&mut policy.check) {
                        self.retype_condition(condition, &description)?;
                    }
                }
                privileges.policies.push(policy);
            }
            self.put_privileges(*oid, privileges)?;
        }
        Ok(())
    }

    /// The kind and the name that an object had before the statement.
    fn describe_object(&self, oid: u32) -> String {
        let before = self.binding.schema;
        match (before.routines.get(&ObjectId(oid)), before.describe(oid)) {
            (Some(routine), _) => format!("function {}", self.routine_display_name(routine)),
            (_, (kind, name, Some(namespace))) => {
                format!("{kind} {}", self.relation_display_name(namespace, &name))
            }
            (_, (kind, name, None)) => format!("{kind} {name}"),
        }
    }

    /// Describes a dependency of a definition that the statement has dropped.
    pub(crate) fn dropped_dependency(
        &self,
        sql: &StoredSql,
        uses: &UsedColumns,
        types: &BTreeSet<u32>,
    ) -> Option<String> {
        let before = self.binding.schema;
        let after = &self.schema;
        let named = uses.keys().chain(types).copied();
        let mut objects = named.chain(sql.calls().map(|id| id.0));
        if let Some(oid) = objects.find(|oid| before.has_object(*oid) && !after.has_object(*oid)) {
            return Some(self.describe_object(oid));
        }
        let mut dropped = sql.constants().filter(|object| !after.contains(*object));
        if let Some(what) = dropped.find_map(|object| self.described_before(object)) {
            return Some(what);
        }
        columns(uses).find_map(|(table, id)| {
            let name = &before.heading(table)?.column(id)?.name;
            let is_lost = after.heading(table)?.column(id).is_none();
            is_lost.then(|| format!("column {name} of {}", self.describe_object(table.0)))
        })
    }

    /// The name of a column that a definition uses and whose type the statement has changed.
    pub(crate) fn retyped_column(&self, uses: &UsedColumns) -> Option<&str> {
        columns(uses).find_map(|(table, id)| {
            let old = self.binding.schema.heading(table)?.column(id)?;
            let new = self.schema.heading(table)?.column(id)?;
            let is_same = (old.ty.oid(), old.ty.modifier()) == (new.ty.oid(), new.ty.modifier());
            (!is_same).then_some(old.name.as_str())
        })
    }

    /// Whether the statement has changed a relation, a type or a routine so that a definition must
    /// be bound again.
    pub(crate) fn is_outdated(
        &self,
        sql: &StoredSql,
        uses: &UsedColumns,
        types: &BTreeSet<u32>,
    ) -> bool {
        let before = self.binding.schema;
        uses.keys().any(|oid| self.has_changed(*oid))
            || (types.iter()).any(|oid| before.type_with(*oid) != self.schema.type_with(*oid))
            || self.has_other_results(sql)
            || before.extensions != self.schema.extensions
    }

    fn retype_condition(&self, condition: &mut PolicyCondition, description: &str) -> Result<()> {
        if let Some(column) = self.retyped_column(&condition.uses) {
            let message = "cannot alter type of a column used in a policy definition";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .detail(format!("{description} depends on column \"{column}\"")));
        }
        if self.is_outdated(&condition.query, &condition.uses, &condition.types) {
            let query = Analysed::stored(&condition.query, &self.binding)?;
            *condition = self.stored_condition(&query).map_err(|error| {
                let message =
                    format!("cannot make this change because {description} depends on it");
                Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .detail(error.message().to_owned())
            })?;
        }
        Ok(())
    }
}

/// The error for a name that another policy of the table has.
fn name_taken(name: &str, table: &str) -> Error {
    Error::new(
        SqlState::DUPLICATE_OBJECT,
        format!("policy \"{name}\" for table \"{table}\" already exists"),
    )
}

/// The error for a policy that a table does not have.
fn unknown_policy(name: &str, table: &str) -> Error {
    Error::new(
        SqlState::UNDEFINED_OBJECT,
        format!("policy \"{name}\" for table \"{table}\" does not exist"),
    )
}

fn columns(uses: &UsedColumns) -> impl Iterator<Item = (TableId, ColumnId)> {
    (uses.iter()).flat_map(|(table, columns)| columns.iter().map(|id| (TableId(*table), *id)))
}
