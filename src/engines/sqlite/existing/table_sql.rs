//! Parses a CREATE TABLE into its columns and clauses, and edits single ones.
//!
//! An edit replaces whole tokens, so that all other text stays as its author wrote it, including
//! comments. It invalidates the [`Clause`]s that were found before.

use std::ops::Range;

use pyql_types::name::quote;

use super::clauses::{enclosed, written};
use super::token::{Token, Tokens, names_in};

/// The words with which the constraints after the columns begin.
const CONSTRAINT_WORDS: [&str; 5] = ["CONSTRAINT", "PRIMARY", "UNIQUE", "CHECK", "FOREIGN"];

/// A CREATE TABLE that SQLite has accepted.
pub struct TableSql {
    sql: Tokens,
    columns: Vec<ColumnSql>,
    clauses: Vec<Clause>,
    /// The position of the parenthesis after the last column or constraint.
    close: usize,
}

/// The positions of a column's tokens.
struct ColumnSql {
    name: String,
    declared: Range<usize>,
    end: usize,
}

/// What a [`Clause`] declares.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ClauseKind {
    /// `PRIMARY KEY`, with `AUTOINCREMENT` if it has that.
    PrimaryKey,
    /// `UNIQUE`.
    Unique,
    /// `CHECK (…)`.
    Check,
    /// `REFERENCES` or `FOREIGN KEY`, with the actions.
    ForeignKey,
    /// `NOT NULL`.
    NotNull,
    /// `NULL`, which has no effect.
    Null,
    /// `DEFAULT`.
    Default,
    /// `COLLATE`.
    Collate,
    /// `GENERATED ALWAYS AS (…)`.
    Generated,
}

/// A constraint of a table, or what follows the type of a column.
#[derive(Clone, Debug)]
pub struct Clause {
    /// What the clause declares.
    pub kind: ClauseKind,
    /// The name after `CONSTRAINT`.
    pub name: Option<String>,
    /// The columns that the clause concerns, spelled as in their definitions. For a check, the
    /// columns that it reads.
    pub columns: Vec<String>,
    tokens: Range<usize>,
    /// The position of the first token after the name.
    keyword: usize,
}

impl TableSql {
    /// Parses a text from `sqlite_schema`.
    pub fn parse(text: String) -> TableSql {
        let sql = Tokens::of(text);
        let items = sql.first_list();
        let mut table = TableSql {
            close: items.last().map_or(0, |item| item.end),
            columns: Vec::new(),
            clauses: Vec::new(),
            sql,
        };
        for item in items {
            table.add_item(item);
        }

        // A check may read the columns that follow it.
        let mut clauses = std::mem::take(&mut table.clauses);
        for clause in &mut clauses {
            if clause.kind == ClauseKind::Check || clause.columns.is_empty() {
                clause.columns = table.columns_in(clause);
            }
        }
        table.clauses = clauses;
        table
    }

    /// Adds what stands between two commas.
    fn add_item(&mut self, item: Range<usize>) {
        let all = &self.sql.all;
        let first = &all[item.start];
        let is_column = !CONSTRAINT_WORDS.iter().any(|word| first.is(word));
        let column = is_column.then(|| first.text().to_owned());
        let start = item.start + usize::from(is_column);

        let mut clauses: Vec<Clause> = Vec::new();
        for at in self.sql.outer(start..item.end) {
            let Some(kind) = clause_at(all, at, is_column) else {
                continue;
            };
            let is_named = at >= start + 2 && all[at - 2].is("CONSTRAINT");
            let begin = if is_named { at - 2 } else { at };
            if let Some(previous) = clauses.last_mut() {
                previous.tokens.end = begin;
            }
            clauses.push(Clause {
                kind,
                name: is_named.then(|| all[at - 1].text().to_owned()),
                columns: column.iter().cloned().collect(),
                tokens: begin..item.end,
                keyword: at,
            });
        }
        self.columns.extend(column.map(|name| {
            ColumnSql {
                name,
                declared: start
                    ..clauses
                        .first()
                        .map_or(item.end, |clause| clause.tokens.start),
                end: item.end,
            }
        }));
        self.clauses.extend(clauses);
    }

    fn columns_in(&self, clause: &Clause) -> Vec<String> {
        let inner = self.parenthesized(clause);
        let names: Vec<&str> = if clause.kind == ClauseKind::Check {
            names_in(inner).collect()
        } else {
            let keys = inner.split(|token| token.is(","));
            keys.filter_map(|key| Some(key.first()?.text())).collect()
        };
        let mut columns = Vec::new();
        for column in names.into_iter().filter_map(|name| self.column(name)) {
            if !columns.contains(&column.name) {
                columns.push(column.name.clone());
            }
        }
        columns
    }

    fn column(&self, name: &str) -> Option<&ColumnSql> {
        let mut columns = self.columns.iter();
        columns.find(|column| column.name.eq_ignore_ascii_case(name))
    }

    fn body(&self, clause: &Clause) -> &[Token] {
        &self.sql.all[clause.keyword..clause.tokens.end]
    }

    fn parenthesized(&self, clause: &Clause) -> &[Token] {
        let body = self.body(clause);
        let open = body.iter().position(|token| token.is("("));
        open.map_or(&[][..], |at| enclosed(&body[at..]))
    }

    pub(super) fn tokens(&self) -> &[Token] {
        &self.sql.all
    }

    /// The statement, with all edits so far.
    pub fn text(&self) -> &str {
        &self.sql.text
    }

    /// The clauses of a kind, in the order in which they are written.
    pub fn clauses(&self, kind: ClauseKind) -> impl Iterator<Item = &Clause> {
        self.clauses
            .iter()
            .filter(move |clause| clause.kind == kind)
    }

    /// The first clause of a kind that concerns a column.
    pub fn clause_of(&self, column: &str, kind: ClauseKind) -> Option<&Clause> {
        self.clauses(kind)
            .find(|clause| clause.columns.iter().any(|name| name == column))
    }

    /// The keys of a kind over these columns. `parent` is empty unless they are foreign keys.
    pub fn keys(
        &self,
        kind: ClauseKind,
        columns: &[String],
        parent: &str,
    ) -> impl Iterator<Item = &Clause> {
        self.clauses(kind).filter(move |clause| {
            let referenced = self.name_after(clause, "REFERENCES").unwrap_or_default();
            clause.columns == columns && referenced.eq_ignore_ascii_case(parent)
        })
    }

    /// The expression of a check or of a generated column.
    pub fn expression(&self, clause: &Clause) -> String {
        written(self.parenthesized(clause))
    }

    /// The name that follows a keyword in a clause, such as `REFERENCES` or `COLLATE`.
    pub fn name_after(&self, clause: &Clause, keyword: &str) -> Option<&str> {
        let mut pairs = self.body(clause).windows(2);
        Some(pairs.find(|pair| pair[0].is(keyword))?[1].text())
    }

    /// Whether the definition of a column was found. Edits of any other column have no effect.
    pub fn has_column(&self, name: &str) -> bool {
        self.column(name).is_some()
    }

    /// Whether a column is declared as `INTEGER`, which as a primary key is the rowid.
    pub fn is_integer(&self, column: &str) -> bool {
        self.column(column).is_some_and(|column| {
            matches!(&self.sql.all[column.declared.clone()], [only] if only.text().eq_ignore_ascii_case("INTEGER"))
        })
    }

    /// Whether the primary key has `AUTOINCREMENT`.
    pub fn has_counter(&self) -> bool {
        self.sql.all.iter().any(|token| token.is("AUTOINCREMENT"))
    }

    /// Whether the table is `STRICT`.
    pub fn is_strict(&self) -> bool {
        self.option("STRICT").is_some()
    }

    /// Whether the table lacks the option `WITHOUT ROWID`.
    pub fn has_rowid(&self) -> bool {
        self.option("WITHOUT").is_none()
    }

    fn option(&self, word: &str) -> Option<usize> {
        (self.close..self.sql.all.len()).find(|at| self.sql.all[*at].is(word))
    }

    /// Removes the option `WITHOUT ROWID`.
    pub fn add_rowid(&mut self) {
        if !self.has_rowid() {
            let rest = if self.is_strict() { ") STRICT" } else { ")" };
            self.splice(self.close..self.sql.all.len(), rest);
        }
    }

    /// Replaces the declared type of a column.
    pub fn set_type(&mut self, column: &str, declared: &str) {
        if let Some(column) = self.column(column) {
            self.splice(column.declared.clone(), declared);
        }
    }

    /// Removes all clauses of a kind that concern a column, and gives the column this one instead.
    pub fn set_clause(&mut self, column: &str, kind: ClauseKind, text: Option<&str>) {
        while let Some(clause) = self.clause_of(column, kind).cloned() {
            self.remove(&clause);
        }
        if let Some((column, text)) = self.column(column).zip(text) {
            self.splice(column.end..column.end, text);
        }
    }

    /// Adds the definition of a column after the last column.
    pub fn add_column(&mut self, text: &str) {
        let end = self.columns.last().map_or(self.close, |column| column.end);
        self.splice(end..end, &format!(", {text}"));
    }

    /// Adds a constraint at the end of the table.
    pub fn add_constraint(&mut self, text: &str) {
        self.splice(self.close..self.close, &format!(", {text}"));
    }

    /// Gives a constraint a name, or another name.
    pub fn rename(&mut self, clause: &Clause, name: &str) {
        let text = format!("CONSTRAINT {}", quote(name));
        self.splice(clause.tokens.start..clause.keyword, &text);
    }

    /// Removes a clause with its name.
    pub fn remove(&mut self, clause: &Clause) {
        let Range { start, end } = clause.tokens;
        let all = &self.sql.all;
        let is_alone = all[start - 1].is(",") && (end == self.close || all[end].is(","));
        let mut text = self.sql.spliced(start..end, "");
        if is_alone {
            text = Tokens::of(text).spliced(start - 1..start, "");
        }
        *self = TableSql::parse(text);
    }

    fn splice(&mut self, tokens: Range<usize>, text: &str) {
        *self = TableSql::parse(self.sql.spliced(tokens, text));
    }
}

/// The kind of the clause that begins at a position outside of parentheses, if one does.
fn clause_at(all: &[Token], at: usize, is_in_column: bool) -> Option<ClauseKind> {
    let Token::Word(word) = &all[at] else {
        return None;
    };
    let follows = |word| all[at - 1].is(word);
    let precedes = |word| all.get(at + 1).is_some_and(|next| next.is(word));
    Some(match word.to_ascii_uppercase().as_str() {
        "PRIMARY" => ClauseKind::PrimaryKey,
        "UNIQUE" => ClauseKind::Unique,
        "CHECK" => ClauseKind::Check,
        "FOREIGN" => ClauseKind::ForeignKey,
        "REFERENCES" if is_in_column => ClauseKind::ForeignKey,
        "NOT" if precedes("NULL") => ClauseKind::NotNull,
        "NULL" if !(follows("SET") || follows("NOT") || follows("DEFAULT")) => ClauseKind::Null,
        "DEFAULT" if !follows("SET") => ClauseKind::Default,
        "COLLATE" => ClauseKind::Collate,
        "GENERATED" if precedes("ALWAYS") => ClauseKind::Generated,
        "AS" if !(follows("ALWAYS") && all[at - 2].is("GENERATED")) => ClauseKind::Generated,
        _ => return None,
    })
}

/// A CREATE INDEX that SQLite has accepted.
pub struct IndexSql(Tokens);

impl IndexSql {
    /// Parses a text from `sqlite_schema`. The index of a constraint has an empty text.
    pub fn parse(text: String) -> IndexSql {
        IndexSql(Tokens::of(text))
    }

    fn key_tokens(&self, number: usize) -> &[Token] {
        let item = self.0.first_list().get(number).cloned().unwrap_or_default();
        let is_option = |at: &usize| {
            let mut options = ["COLLATE", "ASC", "DESC"].iter();
            options.any(|word| self.0.all[*at].is(word))
        };
        let end = self.0.outer(item.clone()).find(is_option);
        &self.0.all[item.start..end.unwrap_or(item.end)]
    }

    /// The expression of a key, without its collation and direction.
    pub fn key(&self, number: usize) -> String {
        written(self.key_tokens(number))
    }

    /// Whether a key calls `lower` or `upper`.
    pub fn folds_case(&self, number: usize) -> bool {
        let mut pairs = self.key_tokens(number).windows(2);
        pairs.any(|pair| (pair[0].is("LOWER") || pair[0].is("UPPER")) && pair[1].is("("))
    }

    /// Whether a key or the condition reads a column.
    pub fn reads(&self, column: &str) -> bool {
        let start = self.0.first_list().first().map_or(0, |key| key.start);
        names_in(&self.0.all[start..]).any(|name| name.eq_ignore_ascii_case(column))
    }

    /// The condition of a partial index.
    pub fn condition(&self) -> Option<String> {
        let all = &self.0.all;
        let at = all.iter().position(|token| token.is("WHERE"))?;
        Some(written(&all[at + 1..]))
    }

    /// The statement that creates the same index with another name.
    pub fn renamed(&self, name: &str) -> Option<String> {
        let on = self.0.all.iter().position(|token| token.is("ON"))?;
        Some(self.0.spliced(on.checked_sub(1)?..on, &quote(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(body: &str, edit: impl FnOnce(&mut TableSql)) -> String {
        let start = "CREATE TABLE t ";
        let mut table = TableSql::parse(format!("{start}{body}"));
        edit(&mut table);
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        connection.execute_batch(table.text()).unwrap();
        table.text()[start.len()..].to_owned()
    }

    #[test]
    fn removing_a_clause_leaves_all_other_text() {
        use ClauseKind::{Check, Default, ForeignKey, NotNull};
        let cases = [
            (
                NotNull,
                "(a DEFAULT 'NOT NULL' NOT NULL ON CONFLICT FAIL /* b */)",
                "(a DEFAULT 'NOT NULL' /* b */)",
            ),
            (Default, "(a int DEFAULT(1)NOT NULL)", "(a int NOT NULL)"),
            (
                Default,
                "(a REFERENCES p ON DELETE SET DEFAULT DEFAULT NULL)",
                "(a REFERENCES p ON DELETE SET DEFAULT)",
            ),
            (
                ForeignKey,
                "([a] CONSTRAINT k REFERENCES p ON DELETE SET NULL NOT DEFERRABLE UNIQUE)",
                "([a] UNIQUE)",
            ),
            (Check, "(a, -- é\n CHECK (A > 0))", "(a -- é\n)"),
            (
                Check,
                "(b CHECK (b <> 'a'), a, CHECK (a) UNIQUE (b))",
                "(b CHECK (b <> 'a'), a, UNIQUE (b))",
            ),
        ];
        for (kind, before, after) in cases {
            assert_eq!(
                edited(before, |table| table.set_clause("a", kind, None)),
                after
            );
        }
    }

    #[test]
    fn additions_precede_a_trailing_comment() {
        let after = edited("(a PRIMARY KEY -- key\n) WITHOUT ROWID", |table| {
            table.set_type("a", "TEXT");
            table.add_constraint("CHECK (a)");
            table.add_column("b");
            table.add_rowid();
        });
        assert_eq!(after, "(a TEXT PRIMARY KEY, b, CHECK (a) -- key\n)");
    }
}
