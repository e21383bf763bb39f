//! The objects of a session that system relations show: settings, prepared
//! statements and cursors.

use std::sync::Arc;

use super::Session;
use super::cursor::Cursor;
use crate::plan::Plan;
use crate::plan::deparse::identifier;
use crate::system::{CursorView, PreparedView, SessionObjects};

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
        let own = self.prepared.iter().map(|(name, prepared)| {
            let types = prepared.types.iter().flatten().map(ToString::to_string);
            let types: Vec<String> = types.collect();
            let types = match types.is_empty() {
                true => String::new(),
                false => format!(" ({})", types.join(", ")),
            };
            let (shown, text) = (identifier(name), &prepared.text);
            PreparedView {
                name: name.clone(),
                statement: Arc::from(format!("PREPARE {shown}{types} AS {text}")),
                prepared_at: prepared.prepared_at,
                parameters: prepared.parameters.clone(),
                from_sql: true,
            }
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
    let binary = if cursor.binary { " BINARY" } else { "" };
    let scroll = match cursor.scroll {
        Some(true) => " SCROLL",
        Some(false) => " NO SCROLL",
        None => "",
    };
    let hold = if cursor.hold { " WITH HOLD" } else { "" };
    let (shown, text) = (identifier(name), &cursor.text);
    CursorView {
        name: name.to_owned(),
        statement: match cursor.is_of_script {
            true => text.clone(),
            false => format!("DECLARE {shown}{binary}{scroll} CURSOR{hold} FOR {text}"),
        },
        is_holdable: cursor.hold,
        is_binary: cursor.binary,
        is_scrollable: cursor.scroll != Some(false),
        declared_at: cursor.declared_at,
    }
}
