//! CREATE and REFRESH MATERIALIZED VIEW.

use pyql_base::error::{Error, Result, SqlState};
use pyql_binder::Binder;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::privilege::{Kind, Privileges};
use pyql_catalog::schema::{View, ViewKind};
use pyql_expression::function::names;
use pyql_parser::syntax::{CreateTableAs, Path};

use super::create::not_storable;
use crate::planner::DdlPlanner;
use crate::table::constraint::column_ids;

impl DdlPlanner<'_> {
    pub(crate) fn create_materialized(
        &mut self,
        create: &CreateTableAs,
        binder: &mut Binder<'_>,
    ) -> Result<&'static str> {
        const TAG: &str = "CREATE MATERIALIZED VIEW";
        let written = self.analyse(&create.query, "materialized views")?;
        if super::create::uses_temporary(&written) {
            let message = "materialized views must not use temporary tables or views";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let tag = self.create_table_as(create, written.bound.clone())?;
        let Some(id) = self.changes.iter().find_map(|change| change.table()) else {
            return Ok(TAG);
        };
        let table = self.current(id)?;
        let kind = ViewKind::Materialized {
            is_populated: create.with_data,
        };
        let view = self
            .define_view(&written, &table, kind)
            .map_err(not_storable)?;
        self.put_view(view)?;
        if !create.with_data {
            return Ok(TAG);
        }
        self.fill = Some(Box::new(binder.query(&create.query, true)?));
        Ok(tag)
    }

    /// Replaces all rows. Readers never wait for that, so CONCURRENTLY only adds
    /// PostgreSQL's conditions.
    pub(crate) fn refresh(
        &mut self,
        path: &Path,
        concurrently: bool,
        with_data: bool,
        binder: &mut Binder<'_>,
    ) -> Result<&'static str> {
        let id = self.view_of_kind(path, "materialized view")?;
        let view = id.and_then(|id| binder.binding.schema.views.get(&id));
        let view = view.ok_or_else(|| self.unknown_relation(path))?;
        let actor = self.actor();
        let before = self.binding.schema;
        if !actor.owns(before, view.id.0) {
            actor.expect(before, view.id.0, Kind::Table, Privileges::MAINTAIN)?;
        }
        if concurrently {
            self.check_concurrent(view, with_data)?;
        }
        if with_data {
            let query = binder.view_query(view)?;
            let table = self.current(view.id)?;
            // A restored definition may come from anywhere.
            let stored = table.visible().map(|(_, column)| column.ty.oid());
            if !stored.eq(query.columns.iter().map(|column| column.ty.oid())) {
                let message = format!(
                    "the query of \"{}\" has other types than its columns",
                    table.name
                );
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
            self.fill = Some(Box::new(query));
        }
        self.emptied = Some(view.id);
        binder.unchecked_table(path)?;
        let kind = ViewKind::Materialized {
            is_populated: with_data,
        };
        let view = View {
            kind,
            ..View::clone(view)
        };
        if self.schema.source.is_some() {
            // A source cannot take rows for its view. It refreshes the view when it sees this change.
            self.change(SchemaChange::PutView(Box::new(view)))?;
        } else {
            self.put_view(view)?;
        }
        Ok("REFRESH MATERIALIZED VIEW")
    }

    fn check_concurrent(&self, view: &View, with_data: bool) -> Result<()> {
        if !view.is_populated() {
            let message = "CONCURRENTLY cannot be used when the materialized view is not populated";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if !with_data {
            let message = "CONCURRENTLY and WITH NO DATA options cannot be used together";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        let table = self.current(view.id)?;
        if table
            .indexes
            .iter()
            .any(|index| index.unique && index.predicate.is_none() && column_ids(index).is_some())
        {
            return Ok(());
        }
        let name = names::full_name(table.namespace, &table.name);
        let message = format!("cannot refresh materialized view \"{name}\" concurrently");
        let hint = "Create a unique index with no WHERE clause on one or more columns of the materialized view.";
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(hint))
    }
}
