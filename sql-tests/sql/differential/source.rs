//! Generates random FROM clauses.

use rand::RngExt;

use super::expression::{Column, Generator, Scope};
use super::forms::{self, Ty};
use super::tree::{Role, Tree};

/// A FROM clause and its columns.
pub(super) struct Source {
    pub(super) sql: Tree,
    pub(super) columns: Vec<Column>,
}

impl Generator<'_> {
    pub(super) fn source(&mut self, outer: Option<&Scope<'_>>, depth: u32) -> Source {
        let mut source = self.item(outer, depth);
        for _ in 0..self.random.random_range(0..3) {
            if self.chance(55) {
                return source;
            }
            source = self.join(source, outer, depth);
        }
        source
    }

    fn join(&mut self, left: Source, outer: Option<&Scope<'_>>, depth: u32) -> Source {
        const KINDS: [&str; 5] = ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "CROSS JOIN"];
        let kind = *self.one_of(&KINDS);
        let lateral = !matches!(kind, "RIGHT JOIN" | "FULL JOIN") && depth > 0 && self.chance(20);
        let right = if lateral {
            let scope = Scope {
                columns: &left.columns,
                subqueries: depth > 1,
                outer,
                ..Scope::NONE
            };
            self.derived(Some(&scope), depth - 1, "LATERAL ")
        } else {
            self.item(outer, depth)
        };
        let mut pairs = Vec::new();
        for a in left.columns.iter().filter(|a| a.random.is_none()) {
            let same = right
                .columns
                .iter()
                .filter(|b| b.ty == a.ty && b.random.is_none());
            let same = same.filter(|b| forms::is_comparable(b.ty));
            pairs.extend(same.map(|b| format!("{} = {}", a.sql, b.sql)));
        }
        let columns = [left.columns, right.columns].concat();
        let scope = Scope {
            columns: &columns,
            ..Scope::NONE
        };
        let condition = match kind {
            "CROSS JOIN" => None,
            "FULL JOIN" if pairs.is_empty() => Some(Tree::text("true")),
            _ if !pairs.is_empty() && (kind == "FULL JOIN" || self.chance(75)) => {
                Some(Tree::text(self.one_of(&pairs).as_str()))
            }
            _ => Some(self.expression("bool", &scope, 1)),
        };
        let mut right = vec![Tree::Text(format!(" {kind} ")), right.sql];
        if let Some(condition) = condition {
            right.extend([Tree::text(" ON "), condition]);
        }
        let parts = vec![left.sql, Tree::Part(Role::Optional, right)];
        Source {
            sql: Tree::Part(Role::Fixed, parts),
            columns,
        }
    }

    /// Generates one item of a FROM clause.
    fn item(&mut self, outer: Option<&Scope<'_>>, depth: u32) -> Source {
        match self.random.random_range(0..100) {
            0..20 if depth > 0 => self.derived(outer, depth - 1, ""),
            20..30 => self.function(),
            30..42 => self.with_random_column(depth),
            _ => {
                let named = !self.named.is_empty() && self.chance(50);
                let from = if named { &self.named } else { self.tables };
                let relation = from[self.random.random_range(0..from.len())].clone();
                let alias = self.name("t");
                Source {
                    sql: Tree::Text(format!("{} AS {alias}", relation.name)),
                    columns: columns(&alias, &relation.columns),
                }
            }
        }
    }

    fn derived(&mut self, outer: Option<&Scope<'_>>, depth: u32, word: &str) -> Source {
        let types: Vec<Ty> = (0..self.random.random_range(1..4))
            .map(|_| self.ty())
            .collect();
        let query = self.query(&types, outer, depth);
        let alias = self.name("q");
        let named = (1..)
            .zip(types)
            .map(|(number, ty)| (format!("c{number}"), ty));
        let named: Vec<(String, Ty)> = named.collect();
        let names: Vec<&str> = named.iter().map(|(name, _)| name.as_str()).collect();
        let tail = format!(") AS {alias}({})", names.join(", "));
        let parts = vec![Tree::Text(format!("{word}(")), query, Tree::Text(tail)];
        Source {
            sql: Tree::Part(Role::Fixed, parts),
            columns: columns(&alias, &named),
        }
    }

    /// Generates a set-returning function.
    fn function(&mut self) -> Source {
        let ty = *self.one_of(&["int4", "text", "json", "jsonb", "int8"]);
        let form = self.one_of(forms::of("set", ty));
        let mut parts = self.fill(form, &Scope::NONE, 1);
        let alias = self.name("f");
        let (tail, column) = match self.random.random_range(0..4) {
            0 => (format!(" AS {alias}"), alias.clone()),
            1 => (format!(" AS {alias}"), format!("{alias}.{alias}")),
            2 => (
                format!(" WITH ORDINALITY AS {alias}(c, n)"),
                format!("{alias}.c"),
            ),
            _ => (format!(" AS {alias}(c)"), format!("{alias}.c")),
        };
        parts.push(Tree::Text(tail));
        Source {
            sql: Tree::Part(Role::Fixed, parts),
            columns: vec![Column {
                sql: column,
                ty,
                random: None,
            }],
        }
    }

    /// Generates a subquery that adds columns with the same random value to a
    /// table, possibly through several nested queries.
    fn with_random_column(&mut self, depth: u32) -> Source {
        let value = self.random_value();
        let mut sql = format!(
            "SELECT id, {value} AS r FROM {}",
            self.one_of(&["items", "pairs"])
        );
        if self.chance(30) {
            sql = format!("SELECT id, r FROM ({sql}) AS o");
        }
        if depth > 0 && self.chance(20) {
            sql.push_str(" LIMIT 100");
        }
        let alias = self.name("r");
        self.names += 1;
        let column = |name: &str, ty, random| Column {
            sql: format!("{alias}.{name}"),
            ty,
            random,
        };
        let number = Some(self.names);
        let mut columns = vec![column("id", "int4", None), column("r", "text", number)];
        if self.chance(40) {
            sql = format!("SELECT id, r, r AS s FROM ({sql}) AS p");
            columns.push(column("s", "text", number));
        }
        let text = Tree::Text(format!("({sql}) AS {alias}"));
        Source {
            sql: Tree::Part(Role::Fixed, vec![text]),
            columns,
        }
    }
}

fn columns(alias: &str, named: &[(String, Ty)]) -> Vec<Column> {
    let columns = named.iter().map(|(name, ty)| Column {
        sql: format!("{alias}.{name}"),
        ty,
        random: None,
    });
    columns.collect()
}
