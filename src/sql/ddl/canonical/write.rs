//! Rewrites INSERT, UPDATE, DELETE and MERGE. The relation that they write to gets an alias, and
//! an INSERT the list of its columns.

use pyql_base::error::Result;
use pyql_binder::names::notes::{NotedItem, target_location};
use pyql_binder::write::partial_assignment::part_type;
use pyql_catalog::schema::PrimaryKey;
use pyql_parser::syntax::{
    Alias, Assignment, ConflictTarget, Expr, FromItem, Insert, Merge, MergeAction, Name, Node,
    OnConflict, Path, Statement, Step,
};
use pyql_types::id::TableId;

use super::{Rewriter, name, unresolved};

impl<'a> Rewriter<'a> {
    /// Rewrites a query or a write. `is_named` says whether anything can refer to the columns of
    /// its result by their names.
    pub(super) fn statement(&mut self, statement: &mut Statement, is_named: bool) -> Result<()> {
        let outer = self.aliases.clone();
        match statement {
            Statement::Query(query) => self.query(query, &[], is_named).map(drop)?,
            Statement::Insert(insert) => {
                self.insert(insert)?;
                self.targets(&mut insert.returning, &[], is_named)?;
            }
            Statement::Update(update) => {
                self.with(&mut update.with)?;
                let target = self.name_target(&mut update.table, &mut update.alias)?;
                self.other_relations(&mut update.from)?;
                self.assignments(target, &mut update.set)?;
                self.expressions(&mut update.filter)?;
                self.targets(&mut update.returning, &[], is_named)?;
            }
            Statement::Delete(delete) => {
                self.with(&mut delete.with)?;
                self.name_target(&mut delete.table, &mut delete.alias)?;
                self.other_relations(&mut delete.using)?;
                self.expressions(&mut delete.filter)?;
                self.targets(&mut delete.returning, &[], is_named)?;
            }
            Statement::Merge(merge) => {
                self.merge(merge)?;
                self.targets(&mut merge.returning, &[], is_named)?;
            }
            _ => return Err(unresolved()),
        }
        self.aliases = outer;
        Ok(())
    }

    fn expressions<'e>(&mut self, all: impl IntoIterator<Item = &'e mut Expr>) -> Result<()> {
        all.into_iter().try_for_each(|expr| self.expression(expr))
    }

    fn noted_target(&self, path: &[Name], alias: Option<&Name>) -> Result<&'a NotedItem> {
        let noted = self.notes.items.get(&target_location(path, alias));
        noted.ok_or_else(unresolved)
    }

    /// Names the relation that a statement writes to, like an item of FROM.
    fn name_target(&mut self, path: &mut Path, alias: &mut Option<Name>) -> Result<&'a NotedItem> {
        let noted = self.noted_target(path, alias.as_ref())?;
        let key = Name {
            text: noted.alias.clone(),
            location: target_location(path, alias.as_ref()),
        };
        let mut item = FromItem::Table {
            path: vec![key.clone()],
            only: false,
            alias: Some(Alias {
                name: key,
                columns: Vec::new(),
                types: Vec::new(),
            }),
            sample: None,
        };
        self.name_item(&mut item, &mut Vec::new())?;
        if let FromItem::Table {
            path: qualified,
            alias: chosen,
            ..
        } = item
        {
            *path = qualified;
            *alias = chosen.map(|chosen| chosen.name);
        }
        Ok(noted)
    }

    fn other_relations(&mut self, items: &mut [FromItem]) -> Result<()> {
        (items.iter_mut()).try_for_each(|item| self.name_item(item, &mut Vec::new()))?;
        items.iter_mut().try_for_each(|item| self.item(item))
    }

    /// Gives a column of the relation that is written to the name that it has now.
    fn rename_column(&self, target: &NotedItem, column: &mut Name) -> Result<()> {
        let table = target.table.as_ref().ok_or_else(unresolved)?;
        let (_, old) = table.column_named(&column.text).ok_or_else(unresolved)?;
        let heading = self.binding.schema.heading(table.id);
        let new = heading.and_then(|heading| heading.column(old.id));
        *column = name(&new.ok_or_else(unresolved)?.name);
        Ok(())
    }

    /// Gives the fields in the target of an assignment the names that they have now. `column` must
    /// not be renamed yet.
    fn rename_fields(&self, target: &NotedItem, column: &Name, steps: &mut [Step]) -> Result<()> {
        let table = target.table.as_ref().ok_or_else(unresolved)?;
        let (_, column) = table.column_named(&column.text).ok_or_else(unresolved)?;
        // The type of each part is found by the old names before it.
        for at in (0..steps.len()).rev() {
            let ty = part_type(&column.ty, &steps[..at]);
            if let Step::Field(field) = &mut steps[at] {
                self.rename_field(&ty, field)?;
            }
        }
        Ok(())
    }

    fn assignments(&mut self, target: &NotedItem, set: &mut [Assignment]) -> Result<()> {
        for assignment in set {
            if let [column] = assignment.columns.as_slice() {
                self.rename_fields(target, column, &mut assignment.part)?;
            }
            (assignment.columns.iter_mut())
                .try_for_each(|name| self.rename_column(target, name))?;
            self.expressions(assignment.part.iter_mut().flat_map(Step::subscripts_mut))?;
            self.expression(&mut assignment.value)?;
        }
        Ok(())
    }

    fn insert(&mut self, insert: &mut Insert) -> Result<()> {
        self.with(&mut insert.with)?;
        // The rows come first, since they do not see the target and need not avoid its alias.
        self.inserted(
            self.noted_target(&insert.table, insert.alias.as_ref())?,
            insert,
        )?;
        let target = self.name_target(&mut insert.table, &mut insert.alias)?;
        (insert.on_conflict.iter_mut()).try_for_each(|conflict| self.on_conflict(target, conflict))
    }

    /// Rewrites the columns and the rows of an INSERT.
    fn inserted(&mut self, target: &NotedItem, insert: &mut Insert) -> Result<()> {
        let Some(source) = &mut insert.source else {
            return Ok(());
        };
        let width = self.query(source, &[], false)?.len();
        if insert.columns.is_none() && width > 0 {
            let visible = target.table.iter().flat_map(|table| table.visible());
            let leading = visible.take(width).map(|(_, column)| name(&column.name));
            insert.columns = Some(leading.collect());
        }
        for (column, steps) in insert.columns.iter().flatten().zip(&mut insert.parts) {
            self.rename_fields(target, column, steps)?;
        }
        let mut columns = insert.columns.iter_mut().flatten();
        columns.try_for_each(|column| self.rename_column(target, column))?;
        let steps = insert.parts.iter_mut().flatten();
        self.expressions(steps.flat_map(Step::subscripts_mut))
    }

    fn on_conflict(&mut self, target: &NotedItem, conflict: &mut OnConflict) -> Result<()> {
        match &mut conflict.target {
            ConflictTarget::Any => {}
            ConflictTarget::Columns(keys, filter) => {
                for key in keys {
                    match &mut key.node {
                        Node::Column(path) if path.len() == 1 => {
                            self.rename_column(target, &mut path[0])?
                        }
                        _ => self.expression(key)?,
                    }
                }
                self.expressions(filter)?;
            }
            ConflictTarget::Constraint(constraint) => {
                *constraint = self
                    .arbiter_name(target, constraint)
                    .ok_or_else(unresolved)?;
            }
        }
        let Some((set, filter)) = &mut conflict.update else {
            return Ok(());
        };
        let excluded = Name {
            text: "excluded".to_owned(),
            location: conflict.location,
        };
        self.name_target(&mut Vec::new(), &mut Some(excluded))?;
        self.assignments(target, set)?;
        self.expressions(filter)
    }

    /// The name that the constraint of ON CONFLICT ON CONSTRAINT has now.
    fn arbiter_name(&self, target: &NotedItem, written: &Name) -> Option<Name> {
        let wanted = self.notes.arbiters.get(&written.location)?;
        let table = self.binding.schema.table(TableId(target.oid?))?;
        match &table.key {
            PrimaryKey::Declared { id, name: own, .. } if id == wanted => Some(name(own)),
            _ => Some(name(
                &table.indexes.iter().find(|index| index.id == *wanted)?.name,
            )),
        }
    }

    fn merge(&mut self, merge: &mut Merge) -> Result<()> {
        self.with(&mut merge.with)?;
        let target = self.name_target(&mut merge.table, &mut merge.alias)?;
        self.other_relations(std::slice::from_mut(&mut merge.source))?;
        self.expression(&mut merge.on)?;
        for clause in &mut merge.clauses {
            self.expressions(&mut clause.condition)?;
            match &mut clause.action {
                MergeAction::Insert(insert) => self.inserted(target, insert)?,
                MergeAction::Update(update) => self.assignments(target, &mut update.set)?,
                MergeAction::Delete(_) | MergeAction::Nothing => {}
            }
        }
        Ok(())
    }
}
