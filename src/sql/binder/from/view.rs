//! Views: a statement that names one is bound with the view's query in its place.

use std::mem::{replace, take};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::Privileges;
use pyql_catalog::schema::{Table, View};
use pyql_expression::coerce::Strength;
use pyql_expression::expression::Expression;
use pyql_expression::function::older_version;
use pyql_expression::query::{From, Query, RelationId};
use pyql_expression::{stored, visit};
use pyql_parser::parse;
use pyql_parser::syntax::{FromItem, Location, Name, Path};
use pyql_plan::barrier;
use pyql_types::Type;
use pyql_types::ty::Defined;

use super::item::row_columns;
use crate::Binder;
use crate::names::notes::{NotedItem, location_of};
use crate::names::scope::Item;

impl<'a> Binder<'a> {
    /// Finds a view that is not materialized, with its name and columns.
    pub(crate) fn find_view(&self, path: &[Name]) -> Result<Option<(&'a View, &'a Arc<Table>)>> {
        let schema = self.binding.schema;
        if schema.views.is_empty() {
            return Ok(None);
        }
        let heading = self
            .locate(path)?
            .and_then(|(namespace, name)| schema.view_named(namespace, name));
        let named = heading.map(|heading| heading.id.0);
        self.checked.code.borrow_mut().extend(named);
        Ok(heading.and_then(|heading| Some((&**schema.views.get(&heading.id)?, heading))))
    }

    /// Binds a table or a view of either kind in FROM.
    pub(crate) fn table_or_view(
        &mut self,
        path: &Path,
        only: bool,
        relation: RelationId,
        alias: Option<&str>,
    ) -> Result<Option<(From, Item)>> {
        let (table, view) = match self.find_table(path)? {
            Some(_) if only || self.notes.is_some() => (self.unchecked_table(path)?, None),
            Some(_) => (
                self.unchecked_table(path)
                    .map(|table| self.with_partitions(table))?,
                None,
            ),
            None => match self.find_view(path)? {
                Some((view, heading)) => (heading.clone(), Some(view)),
                None => return Ok(None),
            },
        };
        let mut item = Item::table(&table, relation, alias);
        if table.namespace.is_system() && older_version(self.binding.schema).is_some() {
            use_older_names(&mut item);
        }
        let alias = item.alias.clone();
        let is_read = self.notes.is_none();
        if is_read {
            self.open(&table, relation)?;
        }
        if is_read
            && self
                .binding
                .schema
                .views
                .get(&table.id)
                .is_some_and(|view| !view.is_populated())
        {
            let message = format!(
                "materialized view \"{}\" has not been populated",
                table.name
            );
            let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
            return Err(error.hint("Use the REFRESH MATERIALIZED VIEW command."));
        }
        let view = match view {
            Some(view) if is_read => view,
            _ => return Ok(Some((self.rows_to_read(table, relation, alias)?, item))),
        };
        let (rows, types) = self.rows_of_view((view, &table), relation, &alias)?;
        for (column, ty) in item.columns.iter_mut().zip(types) {
            column.expression.ty = ty;
        }
        Ok(Some((rows, item)))
    }

    /// The query of a view as an item of FROM, and the types of its columns.
    pub(crate) fn rows_of_view(
        &mut self,
        (view, heading): (&'a View, &Table),
        relation: RelationId,
        alias: &str,
    ) -> Result<(From, Vec<Type>)> {
        let mut query = Box::new(self.view_query(view)?);
        let types: Vec<Type> = query
            .columns
            .iter()
            .map(|column| column.ty.clone())
            .collect();
        let is_guarded = view.has_option("security_barrier");
        *self.checked.is_guarded.get_mut() |= is_guarded;
        let is_barrier = is_guarded && !barrier::seal_computed(&mut query);
        let inner = if is_barrier {
            self.behind_barrier(heading)
        } else {
            relation
        };
        let rows = From::Subquery {
            relation: inner,
            query,
            alias: alias.to_owned(),
            lateral: false,
        };
        if !is_barrier {
            return Ok((rows, types));
        }
        let row = types.iter().enumerate();
        let row = row.map(|(at, ty)| Expression::column(inner, at, ty.clone()));
        Ok((
            barrier::around((rows, row.collect()), Vec::new(), relation, alias),
            types,
        ))
    }

    /// Binds the stored query of a view, which sees no names of the surrounding statement.
    pub fn view_query(&mut self, view: &'a View) -> Result<Query> {
        if !self.views.contains(&view.id) {
            self.views.push(view.id);
            self.text_bytes += view.query.size();
        }
        let query = parse::parse_query(&stored::text(&view.query, None, self.binding.schema))?;
        self.inside_view(view, |binder| {
            binder.isolated(|binder| binder.query(&query, true))
        })
    }

    /// Binds stored text in isolation from the names of the statement.
    pub(crate) fn isolated<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let names = (take(&mut self.scopes), take(&mut self.commons));
        let source = (take(&mut self.text), replace(&mut self.stored, true));
        let bound = self.nested(inner);
        (self.scopes, self.commons) = names;
        (self.text, self.stored) = source;
        // The client does not have the text to which a position would refer.
        bound.map_err(Error::without_position)
    }

    /// Fails if a path names a view of either kind. `message` gets the kind and the name.
    pub(crate) fn refuse_view(&self, path: &Path, message: fn(&str, &str) -> String) -> Result<()> {
        let schema = self.binding.schema;
        let found = self
            .find_table(path)?
            .or(self.find_view(path)?.map(|view| view.1));
        match found.filter(|table| schema.views.contains_key(&table.id)) {
            Some(view) => Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                message(schema.kind_of(view.id.0), &view.name),
            )),
            None => Ok(()),
        }
    }

    /// Records that the statement uses the tables of a view, with one of these privileges.
    /// Returns whether it is one.
    pub(crate) fn use_view(&mut self, path: &Path, wanted: Privileges) -> Result<bool> {
        let Some((view, _)) = self.find_view(path)? else {
            return Ok(false);
        };
        self.need(&self.checked.open(view.id), wanted)?;
        let earlier = self.checked.opened.len();
        self.view_query(view)?;
        let mut inner = self.checked.opened[earlier..].iter();
        inner
            .try_for_each(|entry| self.need(&entry.1, wanted))
            .map(|()| true)
    }

    /// Builds parts of a plan that are not in the text, without recording their resolution.
    pub(crate) fn unnoted<T>(&mut self, build: impl FnOnce(&mut Self) -> T) -> T {
        let notes = self.notes.take();
        let built = build(self);
        self.notes = notes;
        built
    }

    /// Coerces an expression, and records the cast for the canonical text.
    pub(crate) fn coerce_noted(
        &mut self,
        expression: Expression,
        to: &Type,
        strength: Strength,
        location: Location,
    ) -> Result<Expression> {
        let mut notes = self.notes.take().unwrap_or_default();
        let key = (*to != Type::Unknown).then(|| notes.take_operand(&expression, location));
        let result = self.coerce(expression, to, strength, location);
        if let (Some(key), Ok(result)) = (key.flatten(), &result) {
            notes.converted(key, result, strength == Strength::Implicit);
        }
        self.notes = Some(notes);
        result
    }

    pub(crate) fn note_star<'c>(
        &mut self,
        location: Location,
        columns: impl Iterator<Item = (&'c String, &'c Expression)>,
    ) {
        if let Some(notes) = &mut self.notes {
            notes.stars.insert(
                location,
                columns
                    .map(|(name, expression)| (name.clone(), expression.clone()))
                    .collect(),
            );
        }
    }

    pub(crate) fn note_item(
        &mut self,
        written: &FromItem,
        from: &From,
        items: &[Item],
    ) -> Result<()> {
        let (
            Some(_),
            [
                item @ Item {
                    relation: Some(relation),
                    ..
                },
            ],
        ) = (&self.notes, items)
        else {
            return Ok(());
        };
        let found = match (written, from) {
            (FromItem::Table { path, .. }, From::Table { .. } | From::Subquery { .. }) => {
                self.locate(path)?
            }
            _ => None,
        };
        let found = found.and_then(|(namespace, name)| {
            self.definitions(namespace).relation_named(namespace, name)
        });
        let mut is_lateral = false;
        if let (From::Function { call, .. }, Some(scope)) = (from, self.scopes.last()) {
            visit::columns(call, &mut |relation, _| {
                is_lateral |= scope.relations.contains(&relation)
            });
        }
        let noted = NotedItem {
            relation: *relation,
            oid: found.map(|relation| relation.oid),
            table: item.table.clone(),
            alias: item.alias.clone(),
            columns: item
                .columns
                .iter()
                .map(|column| match (from, &column.domain) {
                    // A column definition list must keep its domains.
                    (From::Function { .. }, Some(domain)) => (column.name.clone(), domain.clone()),
                    _ => (column.name.clone(), column.expression.ty.clone()),
                })
                .collect(),
            is_lateral,
            composites: composites(from),
        };
        self.notes
            .get_or_insert_default()
            .items
            .insert(location_of(written), noted);
        Ok(())
    }
}

/// See [`NotedItem::composites`].
fn composites(from: &From) -> Vec<(usize, Arc<Defined>)> {
    let From::Function {
        call,
        more,
        columns,
        ..
    } = from
    else {
        return Vec::new();
    };
    let mut found = Vec::new();
    let mut start = 0;
    for call in std::iter::once(call).chain(more) {
        let end = start + row_columns(call, "", None).len();
        if let Type::Defined(ty) = &call.ty
            && call.is_spread()
            && end <= columns.len()
        {
            found.push((start, Arc::clone(ty)));
        }
        start = end;
    }
    found
}

/// Gives the columns of a system relation the names that they had before PostgreSQL 17. Clients choose
/// their queries by the reported version.
fn use_older_names(item: &mut Item) {
    for column in &mut item.columns {
        match column.name.as_str() {
            "colllocale" => column.name = "colliculocale".to_owned(),
            "datlocale" => column.name = "daticulocale".to_owned(),
            _ => {}
        }
    }
}
