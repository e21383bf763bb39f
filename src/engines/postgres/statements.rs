//! The prepared statements of a session, by their text.

use std::collections::HashMap;

use crate::protocol::Statement;

/// A bounded cache. A statement that is dropped is closed on the server too.
pub(super) struct Statements {
    capacity: usize,
    /// Each with the value of `uses` at its last use. `None` for a text that is only noted.
    known: HashMap<String, (Option<Statement>, u64)>,
    uses: u64,
}

impl Statements {
    pub(super) fn new(capacity: usize) -> Statements {
        Statements {
            capacity,
            known: HashMap::new(),
            uses: 0,
        }
    }

    /// Returns `Some(None)` if the text was noted without being prepared.
    pub(super) fn get(&mut self, sql: &str) -> Option<Option<Statement>> {
        let (statement, used) = self.known.get_mut(sql)?;
        self.uses += 1;
        *used = self.uses;
        Some(statement.clone())
    }

    /// Adds a text, and drops the least recently used one if there are too many.
    pub(super) fn insert(&mut self, sql: &str, statement: Option<Statement>) {
        self.uses += 1;
        self.known.insert(sql.to_owned(), (statement, self.uses));
        if self.known.len() > self.capacity {
            let oldest = self.known.values().map(|entry| entry.1).min();
            self.known.retain(|_, entry| Some(entry.1) != oldest);
        }
    }

    pub(super) fn remove(&mut self, sql: &str) {
        self.known.remove(sql);
    }

    pub(super) fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.known.retain(|sql, _| stays(sql));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_statement_is_dropped() {
        let mut statements = Statements::new(2);
        statements.insert("a", None);
        statements.insert("b", None);
        statements.get("a");
        statements.insert("c", None);
        let known = ["a", "b", "c"].map(|sql| statements.get(sql).is_some());
        assert_eq!(known, [true, false, true]);
    }
}
