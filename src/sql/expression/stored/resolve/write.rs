//! Replaces the names in INSERT, UPDATE, DELETE and MERGE by ids.

use pyql_base::error::{Error, Result};
use pyql_catalog::stored_sql::{Fragment, RangeEntry};
use pyql_parser::syntax::{
    Assignment, ConflictTarget, Insert, Merge, MergeAction, Name, Node, OnConflict, Statement, Step,
};

use super::NameResolver;

impl NameResolver<'_> {
    pub(super) fn statement(&mut self, statement: &mut Statement) -> Result<()> {
        let outer = self.visible.len();
        match statement {
            Statement::Query(query) => self.query(query)?,
            Statement::Insert(insert) => self.insert(insert)?,
            Statement::Update(update) => {
                self.with(&mut update.with)?;
                let target = self.target(&update.table, update.alias.as_ref())?;
                (update.from.iter_mut()).try_for_each(|item| self.item(item, &[]))?;
                self.assignments(target, &mut update.set)?;
                self.expressions(&mut update.filter)?;
                self.targets(&mut update.returning)?;
            }
            Statement::Delete(delete) => {
                self.with(&mut delete.with)?;
                self.target(&delete.table, delete.alias.as_ref())?;
                (delete.using.iter_mut()).try_for_each(|item| self.item(item, &[]))?;
                self.expressions(&mut delete.filter)?;
                self.targets(&mut delete.returning)?;
            }
            Statement::Merge(merge) => self.merge(merge)?,
            _ => return Err(Error::unsupported("this statement in a stored body")),
        }
        self.visible.truncate(outer);
        Ok(())
    }

    /// Adds the relation that a statement writes to, and returns its position in the range table.
    /// Canonical text gives it an alias, since a write has no room for a list of columns.
    fn target(&mut self, path: &[Name], alias: Option<&Name>) -> Result<usize> {
        let schema = &self.context.schema;
        let mut entry = RangeEntry {
            alias: alias.map_or_else(String::new, |alias| alias.text.clone()),
            is_aliased: true,
            ..RangeEntry::default()
        };
        if let [first, name] = path
            && let Some(namespace) = schema.namespace_named(&first.text)
            && let Some(relation) = schema.relation_named(namespace, &name.text)
        {
            entry.relation = Some(relation.oid);
            self.replace_path(first.location, 2, Fragment::Relation(relation.oid))?;
        }
        self.add_range(entry);
        Ok(self.range_table.len() - 1)
    }

    /// Replaces the name of a column of the relation at `target`, which has no qualifier.
    fn target_column(&mut self, target: usize, name: &Name) -> Result<()> {
        match (self.heading(target)).and_then(|table| table.column_named(&name.text)) {
            Some((_, column)) => {
                self.replace_path(name.location, 1, Fragment::RangeColumn(target, column.id))
            }
            None => Ok(()),
        }
    }

    fn assignments(&mut self, target: usize, set: &mut [Assignment]) -> Result<()> {
        for assignment in set {
            (assignment.columns.iter()).try_for_each(|name| self.target_column(target, name))?;
            self.expressions(assignment.part.iter_mut().flat_map(Step::subscripts_mut))?;
            self.expression(&mut assignment.value)?;
        }
        Ok(())
    }

    fn insert(&mut self, insert: &mut Insert) -> Result<()> {
        self.with(&mut insert.with)?;
        let target = self.target(&insert.table, insert.alias.as_ref())?;
        self.inserted(target, insert)?;
        if let Some(conflict) = &mut insert.on_conflict {
            self.on_conflict(target, conflict)?;
        }
        self.targets(&mut insert.returning)
    }

    /// Handles the columns and the rows of an INSERT.
    fn inserted(&mut self, target: usize, insert: &mut Insert) -> Result<()> {
        (insert.columns.iter().flatten()).try_for_each(|name| self.target_column(target, name))?;
        let steps = insert.parts.iter_mut().flatten();
        self.expressions(steps.flat_map(Step::subscripts_mut))?;
        (insert.source.iter_mut()).try_for_each(|query| self.query(query))
    }

    fn on_conflict(&mut self, target: usize, conflict: &mut OnConflict) -> Result<()> {
        if let ConflictTarget::Columns(keys, filter) = &mut conflict.target {
            for key in keys {
                match &key.node {
                    Node::Column(path) if path.len() == 1 => {
                        self.target_column(target, &path[0])?
                    }
                    _ => self.expression(key)?,
                }
            }
            self.expressions(filter)?;
        }
        let Some((set, filter)) = &mut conflict.update else {
            return Ok(());
        };
        self.add_range(RangeEntry {
            alias: "excluded".to_owned(),
            ..self.range_table[target].clone()
        });
        self.assignments(target, set)?;
        self.expressions(filter)
    }

    fn merge(&mut self, merge: &mut Merge) -> Result<()> {
        self.with(&mut merge.with)?;
        let target = self.target(&merge.table, merge.alias.as_ref())?;
        self.item(&mut merge.source, &[])?;
        self.expression(&mut merge.on)?;
        for clause in &mut merge.clauses {
            self.expressions(&mut clause.condition)?;
            match &mut clause.action {
                MergeAction::Insert(insert) => self.inserted(target, insert)?,
                MergeAction::Update(update) => self.assignments(target, &mut update.set)?,
                MergeAction::Delete(_) | MergeAction::Nothing => {}
            }
        }
        self.targets(&mut merge.returning)
    }
}
