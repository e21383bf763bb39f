//! Generates random queries with columns of given types.

use rand::RngExt;

use super::expression::{Column, Generator, Scope};
use super::forms::{self, Ty};
use super::tree::{Role, Tree, list};

/// A table, or a query that WITH defines.
#[derive(Clone, Debug)]
pub(super) struct Relation {
    pub(super) name: String,
    pub(super) columns: Vec<(String, Ty)>,
}

impl Generator<'_> {
    /// Generates a complete SELECT statement.
    pub(super) fn select(&mut self) -> Tree {
        if self.chance(25) {
            let form = self.one_of(forms::of("rows", "rows"));
            let parts = self.fill(form, &Scope::NONE, 1);
            return Tree::Part(Role::Fixed, parts);
        }
        if self.chance(20) {
            // The query has only one row, so both servers report any error.
            let scope = Scope {
                fails: true,
                ..Scope::NONE
            };
            let ty = self.ty();
            let depth = self.random.random_range(1..4);
            let expression = self.expression(ty, &scope, depth);
            return Tree::Part(Role::Fixed, vec![Tree::text("SELECT "), expression]);
        }
        let types: Vec<Ty> = (0..self.random.random_range(1..5))
            .map(|_| self.ty())
            .collect();
        let with = if self.chance(15) {
            self.with()
        } else {
            Tree::text("")
        };
        let depth = self.random.random_range(1..4);
        let mut parts = vec![with, self.query(&types, None, depth)];
        if types.iter().all(|ty| forms::is_exact(ty)) && self.chance(50) {
            parts.push(self.ordering(types.len()));
        }
        self.named.clear();
        Tree::Part(Role::Fixed, parts)
    }

    /// Generates an ORDER BY with all columns, so that only the order of
    /// identical rows is undefined.
    fn ordering(&mut self, columns: usize) -> Tree {
        const ORDERS: [&str; 4] = ["", " DESC", " NULLS FIRST", " DESC NULLS LAST"];
        let keys = (1..=columns).map(|column| format!("{column}{}", self.one_of(&ORDERS)));
        let keys = keys.collect::<Vec<_>>().join(", ");
        let mut parts = vec![Tree::Text(format!(" ORDER BY {keys}"))];
        if self.chance(30) {
            let limit = self.random.random_range(0..5);
            let offset = self.random.random_range(0..3);
            let text = format!(" LIMIT {limit} OFFSET {offset}");
            parts.push(Tree::Part(Role::Optional, vec![Tree::Text(text)]));
        }
        Tree::Part(Role::Ordering, parts)
    }

    fn with(&mut self) -> Tree {
        let types: Vec<Ty> = (0..self.random.random_range(1..4))
            .map(|_| self.ty())
            .collect();
        let query = self.query(&types, None, 1);
        let name = self.name("w");
        let columns = (1..)
            .zip(&types)
            .map(|(number, ty)| (format!("c{number}"), *ty));
        let columns: Vec<(String, Ty)> = columns.collect();
        let names: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).collect();
        let how = *self.one_of(&["", "", "MATERIALIZED ", "NOT MATERIALIZED "]);
        let head = format!("WITH {name}({}) AS {how}(", names.join(", "));
        self.named.push(Relation { name, columns });
        Tree::Part(
            Role::Optional,
            vec![Tree::Text(head), query, Tree::text(") ")],
        )
    }

    pub(super) fn name(&mut self, start: &str) -> String {
        self.names += 1;
        format!("{start}{}", self.names)
    }

    pub(super) fn query(&mut self, wanted: &[Ty], outer: Option<&Scope<'_>>, depth: u32) -> Tree {
        let parts = match self.random.random_range(0..100) {
            0..8 if depth > 0 && wanted.iter().all(|ty| forms::is_comparable(ty)) => {
                const OPERATORS: [&str; 6] = [
                    " UNION ",
                    " UNION ALL ",
                    " EXCEPT ",
                    " EXCEPT ALL ",
                    " INTERSECT ",
                    " INTERSECT ALL ",
                ];
                let left = self.query(wanted, outer, depth - 1);
                let is_exact = wanted.iter().all(|ty| forms::is_exact(ty));
                let operator = match *self.one_of(&OPERATORS) {
                    // SQL leaves open which of equal values remain. Of 1.5 and 1.50, PostgreSQL
                    // repeats one, and pyql keeps each.
                    " EXCEPT ALL " | " INTERSECT ALL " if !is_exact => " UNION ALL ",
                    operator => operator,
                };
                let right = self.query(wanted, outer, depth - 1);
                let text = Tree::text::<&str>;
                vec![
                    text("("),
                    left,
                    text(")"),
                    text(operator),
                    text("("),
                    right,
                    text(")"),
                ]
            }
            8..13 => self.values(wanted, outer),
            13..35 => self.grouped(wanted, outer, depth),
            _ => self.plain(wanted, outer, depth),
        };
        Tree::Part(Role::Query, parts)
    }

    fn values(&mut self, wanted: &[Ty], outer: Option<&Scope<'_>>) -> Vec<Tree> {
        let scope = Scope {
            outer,
            ..Scope::NONE
        };
        let rows = (0..self.random.random_range(1..4)).map(|_| {
            let mut row = vec![Tree::text("(")];
            row.extend(self.outputs(wanted, &scope, 1));
            row.push(Tree::text(")"));
            Tree::Part(Role::Fixed, row)
        });
        let rows: Vec<Tree> = rows.collect();
        let mut parts = vec![Tree::text("VALUES ")];
        parts.extend(list(rows, ", "));
        parts
    }

    fn outputs(&mut self, wanted: &[Ty], scope: &Scope<'_>, depth: u32) -> Vec<Tree> {
        let outputs = wanted.iter().map(|ty| self.expression(ty, scope, depth));
        let outputs = outputs.collect();
        list(outputs, ", ")
    }

    fn plain(&mut self, wanted: &[Ty], outer: Option<&Scope<'_>>, depth: u32) -> Vec<Tree> {
        let source = self.source(outer, depth);
        let scope = Scope {
            columns: &source.columns,
            windows: true,
            subqueries: depth > 0,
            outer,
            ..Scope::NONE
        };
        let exact = wanted.iter().all(|ty| forms::is_exact(ty));
        let mut parts = vec![Tree::text("SELECT ")];
        if exact && self.chance(12) {
            parts.push(Tree::Part(Role::Optional, vec![Tree::text("DISTINCT ")]));
        }
        let mut outputs: Vec<Tree> = wanted
            .iter()
            .map(|ty| self.expression(ty, &scope, depth))
            .collect();
        if self.chance(6) {
            self.spread(wanted, &scope, &mut outputs);
        }
        parts.extend(list(outputs, ", "));
        parts.extend([Tree::text(" FROM "), source.sql]);
        parts.extend(self.condition(" WHERE ", &scope, depth));
        parts
    }

    /// Replaces one column by a set-returning function.
    fn spread(&mut self, wanted: &[Ty], scope: &Scope<'_>, outputs: &mut [Tree]) {
        let position = self.random.random_range(0..wanted.len());
        let forms = forms::of("set", wanted[position]);
        if !forms.is_empty() {
            let scope = Scope {
                columns: scope.columns,
                ..Scope::NONE
            };
            let form = self.one_of(forms);
            let parts = self.fill(form, &scope, 1);
            outputs[position] = Tree::Part(Role::Fixed, parts);
        }
    }

    fn condition(&mut self, word: &str, scope: &Scope<'_>, depth: u32) -> Option<Tree> {
        let scope = Scope {
            windows: false,
            ..*scope
        };
        self.chance(45).then(|| {
            let condition = self.expression("bool", &scope, depth);
            Tree::Part(Role::Optional, vec![Tree::text(word), condition])
        })
    }

    fn grouped(&mut self, wanted: &[Ty], outer: Option<&Scope<'_>>, depth: u32) -> Vec<Tree> {
        let source = self.source(outer, depth);
        let rows = Scope {
            columns: &source.columns,
            subqueries: depth > 0,
            outer,
            ..Scope::NONE
        };
        let usable = source
            .columns
            .iter()
            .filter(|c| c.random.is_none() && forms::is_exact(c.ty));
        let usable: Vec<&Column> = usable.collect();
        let mut keys: Vec<Column> = Vec::new();
        for _ in 0..self.random.random_range(0..3) {
            if !usable.is_empty() {
                let key = (*self.one_of(&usable)).clone();
                if keys.iter().all(|known| known.sql != key.sql) {
                    keys.push(key);
                }
            }
        }
        if self.chance(4) {
            keys.push(Column {
                sql: "generate_series(1, 2)".to_owned(),
                ty: "int4",
                random: None,
            });
        }
        let scope = Scope {
            keys: Some(&keys),
            ..rows
        };
        let mut parts = vec![Tree::text("SELECT ")];
        parts.extend(self.outputs(wanted, &scope, depth.max(1)));
        parts.extend([Tree::text(" FROM "), source.sql]);
        parts.extend(self.condition(" WHERE ", &rows, depth));
        let names: Vec<&str> = keys.iter().map(|key| key.sql.as_str()).collect();
        let names = names.join(", ");
        parts.push(Tree::Text(
            match (keys.len(), self.random.random_range(0..10)) {
                (0, 0..5) => String::new(),
                (0, _) => " GROUP BY ()".to_owned(),
                (_, 0) => format!(" GROUP BY ROLLUP ({names})"),
                (_, 1) => format!(" GROUP BY CUBE ({names})"),
                (_, 2) => format!(" GROUP BY GROUPING SETS (({names}), ())"),
                _ => format!(" GROUP BY {names}"),
            },
        ));
        // Without GROUP BY and aggregates, the query would not be grouped.
        if keys.is_empty() {
            parts.push(Tree::text(" HAVING count(*) >= 0"))
        } else {
            parts.extend(self.condition(" HAVING ", &scope, depth))
        }
        parts
    }

    /// Generates a query with one column and at most one row.
    pub(super) fn single_row(&mut self, ty: Ty, outer: &Scope<'_>, depth: u32) -> Tree {
        let outer = Some(outer);
        let parts = match self.random.random_range(0..3) {
            0 => {
                let scope = Scope {
                    outer,
                    ..Scope::NONE
                };
                vec![Tree::text("SELECT "), self.expression(ty, &scope, depth)]
            }
            1 if forms::is_exact(ty) => {
                let query = self.query(&[ty], outer, depth);
                return Tree::Part(Role::Query, vec![query, Tree::text(" ORDER BY 1 LIMIT 1")]);
            }
            _ => {
                let source = self.source(outer, depth);
                let rows = Scope {
                    columns: &source.columns,
                    subqueries: depth > 0,
                    outer,
                    ..Scope::NONE
                };
                let scope = Scope {
                    keys: Some(&[]),
                    ..rows
                };
                let output = self.expression(ty, &scope, depth.max(1));
                let mut parts = vec![Tree::text("SELECT "), output];
                parts.extend([Tree::text(" FROM "), source.sql]);
                parts.extend(self.condition(" WHERE ", &rows, depth));
                parts.push(Tree::text(" HAVING count(*) >= 0"));
                parts
            }
        };
        Tree::Part(Role::Query, parts)
    }
}
