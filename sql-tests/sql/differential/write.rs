//! Generates random writes and transactions.

use rand::RngExt;

use super::answer::Protocol;
use super::expression::{Column, Generator, Scope};
use super::forms::{self, Ty};
use super::query::Relation;
use super::tree::{Role, Tree, list};

/// The tables that cases write to.
pub(super) const WRITTEN: [&str; 6] = ["work", "child", "loose", "parts", "watched", "elder"];

/// The queries that compare the content of the tables after a case has written.
const CHECKS: [&str; 7] = [
    "SELECT * FROM ONLY elder",
    "SELECT * FROM heir",
    "SELECT tableoid::regclass::text, * FROM parts",
    "SELECT * FROM changes",
    "SELECT * FROM work",
    "SELECT * FROM child",
    // -0 is stored as 0: see `docs/reference/types.md`.
    "SELECT a, t, f + 0 FROM loose",
];

/// A statement and the number of its session.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) session: usize,
    pub(super) statement: Tree,
}

impl Step {
    /// Returns the statement's text for this protocol, and its parameters.
    pub(super) fn text(&self, protocol: Protocol) -> (String, Vec<String>) {
        match protocol {
            Protocol::Simple | Protocol::Extended => (self.statement.render(), Vec::new()),
            Protocol::Parameters => self.statement.render_with_parameters(),
        }
    }

    fn of(session: usize, text: impl Into<String>) -> Step {
        Step {
            session,
            statement: Tree::text(text),
        }
    }
}

impl Generator<'_> {
    /// Generates several writes, possibly in a transaction, and queries of the
    /// tables after them.
    pub(super) fn writes(&mut self, written: &[Relation]) -> Vec<Step> {
        let mut steps = Vec::new();
        let transaction = self.chance(50);
        if transaction {
            let level = *self.one_of(&["", "", " ISOLATION LEVEL REPEATABLE READ", " READ WRITE"]);
            steps.push(Step::of(0, format!("BEGIN{level}")));
        }
        for _ in 0..self.random.random_range(1..5) {
            if transaction && self.chance(35) {
                let word = ["SAVEPOINT s", "ROLLBACK TO s", "RELEASE s", "SAVEPOINT s"];
                steps.push(Step::of(0, *self.one_of(&word)));
            }
            let statement = if transaction && self.chance(25) {
                Tree::text(*self.one_of(&CHECKS))
            } else {
                self.write(written)
            };
            steps.push(Step {
                session: 0,
                statement,
            });
        }
        if transaction {
            steps.push(Step::of(0, *self.one_of(&["COMMIT", "COMMIT", "ROLLBACK"])));
        }
        steps.extend(CHECKS.map(|check| Step::of(0, check)));
        steps
    }

    /// Generates two transactions that each write rows that the other has read.
    pub(super) fn serializable(&mut self) -> Vec<Step> {
        const BEGIN: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";
        let mut steps = vec![Step::of(0, BEGIN), Step::of(1, BEGIN)];
        for (session, own, other) in [(0, "one", "two"), (1, "two", "one")] {
            let form = self.one_of(forms::of("serializable", "rows"));
            let text = self.fill(form, &Scope::NONE, 0);
            let text = Tree::Part(Role::Fixed, text).render();
            let text = text.replace("OWN", own).replace("OTHER", other);
            let statement = Tree::Part(Role::Fixed, vec![Tree::Text(text)]);
            steps.push(Step { session, statement });
        }
        steps.extend([Step::of(0, "COMMIT"), Step::of(1, "COMMIT")]);
        steps
    }

    fn write(&mut self, written: &[Relation]) -> Tree {
        let table = &written[self.random.random_range(0..written.len())];
        let columns: Vec<Column> = table
            .columns
            .iter()
            .map(|(name, ty)| Column {
                sql: format!("{}.{name}", table.name),
                ty,
                random: None,
            })
            .collect();
        let parts = match self.random.random_range(0..12) {
            0..5 => self.insert(table, &columns),
            5..8 => self.update(table, &columns),
            8..10 if !matches!(&*table.name, "loose" | "parts" | "elder") => {
                self.merge(table, &columns)
            }
            _ => self.delete(table, &columns),
        };
        Tree::Part(Role::Fixed, parts)
    }

    /// Generates a value for a column. There are only a few different keys, so
    /// that conflicts are frequent.
    fn value(&mut self, name: &str, ty: Ty, scope: &Scope<'_>) -> Tree {
        match name {
            "id" | "parent" | "other" if self.chance(90) => {
                Tree::Text(self.random.random_range(1..9).to_string())
            }
            "u" if self.chance(70) => Tree::Text((self.random.random_range(1..9) * 10).to_string()),
            _ if self.chance(8) => Tree::text("DEFAULT"),
            _ => {
                // Sometimes the value has another type, which the assignment
                // has to convert.
                let ty = if self.chance(8) { self.ty() } else { ty };
                let depth = self.random.random_range(0..3);
                self.expression(ty, scope, depth)
            }
        }
    }

    fn insert(&mut self, table: &Relation, columns: &[Column]) -> Vec<Tree> {
        let mut chosen: Vec<&(String, Ty)> = table.columns.iter().collect();
        chosen.retain(|(name, _)| name == "id" || self.chance(60));
        if chosen.is_empty() {
            return vec![Tree::Text(format!(
                "INSERT INTO {} DEFAULT VALUES",
                table.name
            ))];
        }
        let names: Vec<&str> = chosen.iter().map(|(name, _)| name.as_str()).collect();
        let head = format!("INSERT INTO {} ({}) ", table.name, names.join(", "));
        let mut parts = vec![Tree::Text(head)];
        let scope = Scope {
            subqueries: true,
            ..Scope::NONE
        };
        if self.chance(25) && names[0] == "id" {
            let rest: Vec<Ty> = chosen[1..].iter().map(|(_, ty)| *ty).collect();
            let from = self.one_of(&["items", "pairs"]).to_owned();
            let types = [vec!["int4"], rest].concat();
            let source = [Column {
                sql: format!("{from}.id"),
                ty: "int4",
                random: None,
            }];
            let scope = Scope {
                columns: &source,
                ..scope
            };
            let add = self.random.random_range(0..9);
            let outputs = types[1..].iter().map(|ty| self.expression(ty, &scope, 2));
            let outputs: Vec<Tree> = outputs.collect();
            parts.push(Tree::Text(format!("SELECT {from}.id + {add}")));
            for output in outputs {
                parts.extend([Tree::text(", "), output]);
            }
            // The order decides which of several conflicting rows is inserted.
            parts.push(Tree::Text(format!(" FROM {from} ORDER BY {from}.id")));
        } else {
            let rows = (0..self.random.random_range(1..4)).map(|_| {
                let values = chosen.iter().map(|(name, ty)| self.value(name, ty, &scope));
                let mut row = vec![Tree::text("(")];
                for (position, value) in values.enumerate() {
                    let separator = if position == 0 { "" } else { ", " };
                    row.extend([Tree::text(separator), value]);
                }
                row.push(Tree::text(")"));
                Tree::Part(Role::Fixed, row)
            });
            let rows: Vec<Tree> = rows.collect();
            parts.push(Tree::text("VALUES "));
            parts.extend(list(rows, ", "));
        }
        if table.name != "loose" && self.chance(35) {
            parts.push(self.on_conflict(table, columns));
        }
        parts.extend(self.returning(columns));
        parts
    }

    fn on_conflict(&mut self, table: &Relation, columns: &[Column]) -> Tree {
        let target = match table.name.as_str() {
            "work" => *self.one_of(&["(id)", "(u)", "(id)", "ON CONSTRAINT work_pkey"]),
            _ => "(id)",
        };
        if self.chance(40) {
            let target = if self.chance(50) { target } else { "" };
            let text = format!(" ON CONFLICT {target} DO NOTHING");
            return Tree::Part(Role::Optional, vec![Tree::Text(text)]);
        }
        let mut known = columns.to_vec();
        known.extend(table.columns.iter().map(|(name, ty)| Column {
            sql: format!("excluded.{name}"),
            ty,
            random: None,
        }));
        let scope = Scope {
            columns: &known,
            subqueries: true,
            ..Scope::NONE
        };
        let mut parts = vec![Tree::Text(format!(" ON CONFLICT {target} DO UPDATE SET "))];
        parts.extend(self.assignments(table, &scope));
        if self.chance(35) {
            let condition = self.expression("bool", &scope, 2);
            parts.push(Tree::Part(
                Role::Optional,
                vec![Tree::text(" WHERE "), condition],
            ));
        }
        Tree::Part(Role::Optional, parts)
    }

    fn assignments(&mut self, table: &Relation, scope: &Scope<'_>) -> Vec<Tree> {
        let free = table.columns.iter();
        let free = free.filter(|(name, _)| !matches!(name.as_str(), "id" | "u"));
        let mut chosen: Vec<&(String, Ty)> = free.collect();
        while chosen.len() > 1 && self.chance(70) {
            chosen.remove(self.random.random_range(0..chosen.len()));
        }
        let set = chosen.into_iter().map(|(name, ty)| {
            let value = self.value(name, ty, scope);
            Tree::Part(Role::Fixed, vec![Tree::Text(format!("{name} = ")), value])
        });
        let set = set.collect();
        list(set, ", ")
    }

    fn update(&mut self, table: &Relation, columns: &[Column]) -> Vec<Tree> {
        let mut known = columns.to_vec();
        let keyed = table.name != "loose";
        // The join uses the key, so that each row has at most one match.
        let from = (keyed && self.chance(30)).then(|| {
            known.extend(columns_of_pairs());
            format!(" FROM pairs WHERE pairs.id = {}.id AND ", table.name)
        });
        let scope = Scope {
            columns: &known,
            subqueries: true,
            ..Scope::NONE
        };
        let mut parts = vec![Tree::Text(format!("UPDATE {} SET ", table.name))];
        let key = self.random.random_range(1..9);
        if keyed && from.is_none() && self.chance(30) {
            let to = self.random.random_range(1..9);
            let (name, to) = match table.name.as_str() {
                "work" if self.chance(50) => ("u", to * 10),
                _ => ("id", to),
            };
            parts.push(Tree::Text(format!("{name} = {to} WHERE id = {key}")));
        } else {
            parts.extend(self.assignments(table, &scope));
            parts.push(Tree::Text(from.unwrap_or_else(|| " WHERE ".to_owned())));
            parts.push(if keyed && self.chance(40) {
                Tree::Text(format!("{}.id = {key}", table.name))
            } else {
                self.expression("bool", &scope, 2)
            });
        }
        parts.extend(self.returning(&known));
        parts
    }

    fn merge(&mut self, table: &Relation, columns: &[Column]) -> Vec<Tree> {
        let name = &table.name;
        let shift = self.random.random_range(0..3);
        let known = [columns, &columns_of_pairs()].concat();
        let scope = Scope {
            columns: &known,
            ..Scope::NONE
        };
        let head = format!("MERGE INTO {name} USING pairs ON {name}.id = pairs.id + {shift}");
        let mut parts = vec![Tree::Text(head)];
        for _ in 0..self.random.random_range(0..3) {
            let condition = self.expression("bool", &scope, 2);
            let mut arm = vec![Tree::text(" WHEN MATCHED AND "), condition];
            let action = *self.one_of(&["DELETE", "DO NOTHING", "UPDATE SET ", "UPDATE SET "]);
            arm.push(Tree::Text(format!(" THEN {action}")));
            if action.ends_with(' ') {
                arm.extend(self.assignments(table, &scope));
            }
            parts.push(Tree::Part(Role::Optional, arm));
        }
        let insert = format!("INSERT (id) VALUES (pairs.id + {shift})");
        let action = if self.chance(70) {
            &insert
        } else {
            "DO NOTHING"
        };
        parts.push(Tree::Text(format!(" WHEN NOT MATCHED THEN {action}")));
        parts
    }

    fn delete(&mut self, table: &Relation, columns: &[Column]) -> Vec<Tree> {
        let scope = Scope {
            columns,
            subqueries: true,
            ..Scope::NONE
        };
        let using = if table.name != "loose" && self.chance(25) {
            format!(" USING pairs WHERE pairs.id = {}.id AND ", table.name)
        } else {
            " WHERE ".to_owned()
        };
        let mut parts = vec![Tree::Text(format!("DELETE FROM {}{using}", table.name))];
        parts.push(self.expression("bool", &scope, 2));
        parts.extend(self.returning(columns));
        parts
    }

    fn returning(&mut self, columns: &[Column]) -> Option<Tree> {
        let scope = Scope {
            columns,
            subqueries: true,
            ..Scope::NONE
        };
        self.chance(40).then(|| {
            let mut parts = vec![Tree::text(" RETURNING ")];
            let ty = self.ty();
            if self.chance(40) {
                parts.push(Tree::text("*"))
            } else {
                parts.push(self.expression(ty, &scope, 2))
            }
            Tree::Part(Role::Optional, parts)
        })
    }
}

/// The columns that a write uses of the table that it joins.
fn columns_of_pairs() -> [Column; 2] {
    [("pairs.n", "int4"), ("pairs.s", "text")].map(|(sql, ty)| Column {
        sql: sql.to_owned(),
        ty,
        random: None,
    })
}
