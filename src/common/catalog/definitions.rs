//! Finds and replaces the [`StoredSql`] in the objects of a schema.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_types::Type;
use pyql_types::id::ColumnId;

use super::named::ObjectDefinition;
use super::partition::KeyPart;
use super::schema::{Index, IndexColumn, IndexKey, Schema, Table, ViewKind};
use super::stored_sql::{ObjectRef, StoredSql};
use super::user_type::UserType;

/// The syntactic kind of a [`StoredSql`] in a schema.
#[derive(Clone, Copy)]
pub enum SqlKind<'a> {
    /// An expression, with the table whose columns it may use.
    Expression(Option<&'a Table>),
    /// The query of a view or a policy.
    Query,
    /// A query or a write in the body of a routine.
    Statement,
}

impl Schema {
    /// Whether the object exists in this schema.
    pub fn contains(&self, object: ObjectRef) -> bool {
        match object {
            ObjectRef::Relation(oid) => self.relation_with(oid).is_some(),
            ObjectRef::Type(oid) => self.type_with(oid).is_some(),
            ObjectRef::Routine(id) => self.routines.contains_key(&id),
            ObjectRef::Named(id) => self.objects.contains_key(&id),
            ObjectRef::Namespace(oid) => self.namespaces().any(|namespace| namespace.oid() == oid),
        }
    }

    /// The objects that constants such as `'t'::regclass` name. Policies and the defaults of serial
    /// columns are left out, since the statements that drop objects check those themselves.
    pub fn named_by_constants(&self) -> BTreeSet<ObjectRef> {
        let tables = self.tables_naming_objects().chain(self.view_headings());
        let triggers = self.triggers.values().flatten();
        let routines = self.routines.values();
        let parameters = routines.flat_map(|routine| &routine.parameters);
        (tables.flat_map(|table| table.expressions()))
            .filter(|sql| sql.serial_sequence().is_none())
            .chain(self.types.values().flat_map(|ty| ty.expressions()))
            .chain(self.views.values().map(|view| &view.query))
            .chain(triggers.flat_map(|trigger| &trigger.condition))
            .chain(parameters.flat_map(|parameter| &parameter.default))
            .flat_map(StoredSql::constants)
            .collect()
    }

    /// Returns the schema with the result of `map` in place of each expression and query. Each keeps
    /// its [mark](StoredSql::marked).
    pub fn try_map_sql<E>(
        &self,
        map: &dyn Fn(&StoredSql, SqlKind<'_>) -> Result<StoredSql, E>,
    ) -> Result<Schema, E> {
        let replace = |sql: &mut StoredSql, kind: SqlKind<'_>| -> Result<(), E> {
            *sql = map(sql, kind)?.with_mark_of(sql);
            Ok(())
        };
        let over = |id| SqlKind::Expression(self.heading(id).map(Arc::as_ref));
        let mut schema = self.clone();
        for old in self.tables.values() {
            let mut table = Table::clone(old);
            (table.expressions_mut()).try_for_each(|sql| replace(sql, over(old.id)))?;
            schema.tables.insert(table.id, Arc::new(table));
        }
        for view in schema.views.values_mut().map(Arc::make_mut) {
            replace(&mut view.query, SqlKind::Query)?;
            if let ViewKind::Plain(heading) = &mut view.kind {
                let mut defaults = Arc::make_mut(heading).expressions_mut();
                defaults.try_for_each(|sql| replace(sql, SqlKind::Expression(None)))?;
            }
        }
        for ty in schema.types.values_mut().map(Arc::make_mut) {
            let table = ty.value_table();
            let kind = SqlKind::Expression(Some(&table));
            (ty.expressions_mut()).try_for_each(|sql| replace(sql, kind))?;
        }
        for routine in schema.routines.values_mut().map(Arc::make_mut) {
            let parameters = routine.parameters.iter_mut();
            let mut defaults = parameters.flat_map(|parameter| &mut parameter.default);
            defaults.try_for_each(|sql| replace(sql, SqlKind::Expression(None)))?;
            (routine.statements_mut())
                .try_for_each(|statement| replace(&mut statement.sql, SqlKind::Statement))?;
        }
        for (id, partitioning) in &mut schema.partitioning {
            let key = Arc::make_mut(partitioning).key.iter_mut();
            for part in key.flat_map(|key| &mut key.parts) {
                if let KeyPart::Expression(sql, _) = part {
                    replace(sql, over(*id))?;
                }
            }
        }
        for object in schema.objects.values_mut().map(Arc::make_mut) {
            if let ObjectDefinition::Statistics(statistics) = &mut object.definition {
                let kind = over(statistics.table);
                (statistics.expressions.iter_mut()).try_for_each(|sql| replace(sql, kind))?;
            }
        }
        for (id, old) in &self.triggers {
            let mut triggers = old.clone();
            let all = triggers.iter_mut().map(Arc::make_mut);
            (all.flat_map(|trigger| &mut trigger.condition))
                .try_for_each(|sql| replace(sql, over(*id)))?;
            schema.triggers.insert(*id, triggers);
        }
        for (oid, old) in &self.privileges {
            let mut privileges = old.clone();
            for policy in &mut Arc::make_mut(&mut privileges).policies {
                for condition in policy.using.iter_mut().chain(&mut policy.check) {
                    replace(&mut condition.query, SqlKind::Query)?;
                }
            }
            schema.privileges.insert(*oid, privileges);
        }
        Ok(schema)
    }
}

impl Table {
    /// The table's defaults, generated columns, checks and index expressions.
    pub fn expressions(&self) -> impl Iterator<Item = &StoredSql> {
        let columns = self.columns.iter();
        (columns.flat_map(|column| column.default.iter().chain(&column.generated)))
            .chain(self.checks.iter().map(|check| &check.expression))
            .chain(self.indexes.iter().flat_map(Index::expressions))
    }

    fn expressions_mut(&mut self) -> impl Iterator<Item = &mut StoredSql> {
        let columns = self.columns.iter_mut();
        (columns.flat_map(|column| column.default.iter_mut().chain(&mut column.generated)))
            .chain(self.checks.iter_mut().map(|check| &mut check.expression))
            .chain(self.indexes.iter_mut().flat_map(Index::expressions_mut))
    }

    /// The id of the column that has the same name as a column of `model`.
    pub fn column_like(&self, id: ColumnId, model: &Table) -> ColumnId {
        let name = model.column(id).map(|column| &column.name);
        let found = name.and_then(|name| self.column_named(name));
        found.map_or(id, |(_, column)| column.id)
    }

    /// Converts an expression of `model` to one over the columns with the same names.
    pub fn expression_like(&self, sql: &StoredSql, model: &Table) -> StoredSql {
        sql.with_columns(|id| self.column_like(id, model))
    }

    /// Converts an index of `model` to one over the columns with the same names.
    pub fn index_like(&self, index: &Index, model: &Table) -> Index {
        let mut index = index.clone();
        for sql in index.expressions_mut() {
            *sql = self.expression_like(sql, model);
        }
        let keys = index.columns.iter_mut().map(|column| &mut column.key);
        let keys = keys.filter_map(|key| match key {
            IndexKey::Column(id) => Some(id),
            IndexKey::Expression(..) => None,
        });
        for id in keys.chain(&mut index.options.include) {
            *id = self.column_like(*id, model);
        }
        index
    }
}

impl Index {
    /// The index's key expressions and its predicate, both as they are computed and as they were written.
    pub fn expressions(&self) -> impl Iterator<Item = &StoredSql> {
        let inlined = self.options.inlined.iter();
        self.computed_expressions()
            .chain(inlined.flat_map(|inlined| inlined.keys.values().chain(&inlined.predicate)))
    }

    /// The keys as they were written, with calls in place of the bodies of routines.
    pub fn written_columns(&self, table: &Table) -> Vec<IndexColumn> {
        let mut columns = self.columns.clone();
        for (at, sql) in self
            .options
            .inlined
            .iter()
            .flat_map(|inlined| &inlined.keys)
        {
            if let Some(column) = columns.get_mut(*at) {
                let ty = match &column.key {
                    IndexKey::Expression(_, ty) => ty,
                    IndexKey::Column(id) => table
                        .column(*id)
                        .map_or(&Type::Unknown, |column| &column.ty),
                };
                column.key = IndexKey::Expression(sql.clone(), ty.clone());
            }
        }
        columns
    }

    /// The condition of a partial index as it was written, before routines were inlined.
    pub fn written_predicate(&self) -> Option<&StoredSql> {
        let inlined = self.options.inlined.as_ref();
        inlined
            .and_then(|inlined| inlined.predicate.as_ref())
            .or(self.predicate.as_ref())
    }

    /// The key expressions and the predicate that are evaluated for each row.
    pub fn computed_expressions(&self) -> impl Iterator<Item = &StoredSql> {
        let keys = self.columns.iter().filter_map(|column| match &column.key {
            IndexKey::Expression(sql, _) => Some(sql),
            IndexKey::Column(_) => None,
        });
        keys.chain(&self.predicate)
    }

    /// All stored SQL of the index, for rewriting.
    pub fn expressions_mut(&mut self) -> impl Iterator<Item = &mut StoredSql> {
        let keys = self.columns.iter_mut().map(|column| &mut column.key);
        let keys = keys.filter_map(|key| match key {
            IndexKey::Expression(sql, _) => Some(sql),
            IndexKey::Column(_) => None,
        });
        let inlined = self.options.inlined.iter_mut();
        keys.chain(&mut self.predicate).chain(
            inlined.flat_map(|inlined| inlined.keys.values_mut().chain(&mut inlined.predicate)),
        )
    }
}

impl UserType {
    /// The checks and the default of a domain.
    pub fn expressions(&self) -> impl Iterator<Item = &StoredSql> {
        let checks = self.checks.iter().map(|check| &check.expression);
        checks.chain(&self.default)
    }

    /// The checks and the default of a domain, for rewriting.
    pub fn expressions_mut(&mut self) -> impl Iterator<Item = &mut StoredSql> {
        let checks = self.checks.iter_mut().map(|check| &mut check.expression);
        checks.chain(&mut self.default)
    }
}
