//! The objects of a session that system relations show: settings, prepared
//! statements and cursors.

use std::sync::Arc;

use pyql_planner::Plan;
use pyql_planner::statement::Statement;
use pyql_system::{CursorView, PreparedView, SessionObjects};

use super::Session;
use super::cursor::Cursor;

impl Session {
    /// Lists a statement that the client prepared by a Parse message.
    pub fn list_statement(&mut self, name: &str, sql: &Arc<str>, plan: &Plan) {
        let listed = PreparedView {
            name: name.to_owned(),
            statement: sql.clone(),
            prepared_at: self.now(),
            parameters: plan.parameters.clone(),
            from_sql: false,
        };
        self.listed_statements.insert(name.to_owned(), listed);
    }

    /// Removes a statement from the list, or without a name all of them.
    pub fn unlist_statement(&mut self, name: Option<&str>) {
        match name {
            Some(name) => drop(self.listed_statements.remove(name)),
            None => self.listed_statements.clear(),
        }
    }

    /// Returns what a query over system relations can show about the session.
    pub(super) fn objects(&self) -> SessionObjects {
        let own = self.prepared.iter().map(|(name, prepared)| PreparedView {
            name: name.clone(),
            statement: prepared.source.clone(),
            prepared_at: prepared.prepared_at,
            parameters: prepared.parameters.clone(),
            from_sql: true,
        });
        let cursors = self.cursors.iter();
        let mut settings = self.variables.described();
        for setting in &mut settings {
            if let Some(mode) = self.shown_mode(setting.name) {
                setting.value = mode;
            }
        }
        SessionObjects {
            settings,
            prepared: own
                .chain(self.listed_statements.values().cloned())
                .collect(),
            cursors: cursors.map(|(name, cursor)| shown(name, cursor)).collect(),
        }
    }
}

fn shown(name: &str, cursor: &Cursor) -> CursorView {
    // PostgreSQL allows SCROLL by default if the plan can run backward.
    let can_scroll = matches!(&cursor.plan.statement, Statement::Query(query)
        if query.locks.is_empty() && query.without_clauses().is_none());
    CursorView {
        name: name.to_owned(),
        statement: cursor.source.clone(),
        is_holdable: cursor.hold,
        is_binary: cursor.binary,
        is_scrollable: cursor.scroll.unwrap_or(can_scroll),
        declared_at: cursor.declared_at,
    }
}
