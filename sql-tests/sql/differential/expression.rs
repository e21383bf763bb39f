//! Generates random expressions of a given type.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::forms::{self, Form, Segment, Ty};
use super::query::Relation;
use super::tree::{Role, Tree};

/// A column that an expression can use.
#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) sql: String,
    pub(super) ty: Ty,
    /// Set if the column has a random value. Columns with the same number have
    /// equal values in each row.
    pub(super) random: Option<u32>,
}

/// The elements that an expression can contain at its position.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) columns: &'a [Column],
    /// In a grouped query, the columns that are allowed outside aggregates.
    pub(super) keys: Option<&'a [Column]>,
    pub(super) windows: bool,
    pub(super) subqueries: bool,
    /// Whether the expression may raise an error. This is only allowed if there
    /// is a single row.
    pub(super) fails: bool,
    /// The scope of the outer query.
    pub(super) outer: Option<&'a Scope<'a>>,
}

impl Scope<'_> {
    pub(super) const NONE: Scope<'static> = Scope {
        columns: &[],
        keys: None,
        windows: false,
        subqueries: false,
        fails: false,
        outer: None,
    };
}

pub(super) struct Generator<'a> {
    pub(super) random: StdRng,
    pub(super) tables: &'a [Relation],
    /// The relations defined by WITH so far.
    pub(super) named: Vec<Relation>,
    pub(super) names: u32,
}

impl<'a> Generator<'a> {
    pub(super) fn new(seed: u64, tables: &'a [Relation]) -> Generator<'a> {
        Generator {
            random: StdRng::seed_from_u64(seed),
            tables,
            named: Vec::new(),
            names: 0,
        }
    }

    /// Returns `true` with this probability in percent.
    pub(super) fn chance(&mut self, percent: u32) -> bool {
        self.random.random_range(0..100) < percent
    }

    pub(super) fn one_of<'t, T>(&mut self, from: &'t [T]) -> &'t T {
        &from[self.random.random_range(0..from.len())]
    }

    pub(super) fn ty(&mut self) -> Ty {
        let types: &[Ty] = if self.chance(50) {
            &["int4", "text", "bool", "numeric"]
        } else {
            &forms::TYPES
        };
        types[self.random.random_range(0..types.len())]
    }

    pub(super) fn expression(&mut self, ty: Ty, scope: &Scope<'_>, depth: u32) -> Tree {
        let kind = self.random.random_range(0..100);
        // A condition may be evaluated only partially, so an error could occur
        // on one server only.
        let scope = &Scope {
            fails: scope.fails && ty != "bool",
            ..*scope
        };
        let made = match kind {
            _ if depth == 0 => None,
            0..30 => None,
            30..42 if scope.subqueries => self.subquery(ty, scope, depth),
            42..60 if scope.keys.is_some() => self.aggregate(ty, scope),
            60..70 if scope.windows => self.form("window", ty, &plain(scope), 1),
            70..74 => self.form("volatile", ty, scope, depth),
            74..80 if ty == "bool" => self.invariant(scope),
            80..90 if scope.fails => self.form("fails", ty, scope, depth),
            _ => self.form("scalar", ty, scope, depth),
        };
        let parts = match made {
            Some(parts) => parts,
            None => vec![self.leaf(ty, scope)],
        };
        Tree::Part(Role::Expression(ty), parts)
    }

    fn form(&mut self, section: &str, ty: Ty, scope: &Scope<'_>, depth: u32) -> Option<Vec<Tree>> {
        let forms = forms::of(section, ty);
        let form = (!forms.is_empty()).then(|| self.one_of(forms))?;
        Some(self.fill(form, scope, depth))
    }

    /// Fills the placeholders of a form with expressions and words.
    pub(super) fn fill(&mut self, form: &Form, scope: &Scope<'_>, depth: u32) -> Vec<Tree> {
        let mut same: Option<String> = None;
        let mut parts = Vec::new();
        for segment in &form.segments {
            parts.push(match segment {
                Segment::Text(text) => Tree::text(text),
                Segment::Same(ty) => {
                    let text = match same.take() {
                        Some(text) => text,
                        None => self.expression(ty, scope, depth.saturating_sub(1)).render(),
                    };
                    same = Some(text.clone());
                    Tree::Text(text)
                }
                Segment::Choice(words) => {
                    let word = self.one_of(words);
                    match forms::type_named(word) {
                        Some(ty) => self.expression(ty, scope, depth.saturating_sub(1)),
                        None if word == "random" => Tree::text(self.random_value()),
                        None => Tree::text(word),
                    }
                }
            });
        }
        parts
    }

    /// Returns an expression with a different value for each evaluation.
    pub(super) fn random_value(&mut self) -> &'static str {
        const VALUES: [&str; 5] = [
            "random()",
            "gen_random_uuid()",
            "nextval('counter')",
            "(random() * 1000000)::int4",
            "md5(random()::text)",
        ];
        VALUES[self.random.random_range(0..VALUES.len())]
    }

    /// Returns a column or a constant.
    fn leaf(&mut self, ty: Ty, scope: &Scope<'_>) -> Tree {
        let mut found = Vec::new();
        let mut level = Some(scope);
        let mut is_outer = false;
        while let Some(own) = level {
            let usable = own.keys.unwrap_or(own.columns).iter();
            let usable = usable.filter(|column| column.ty == ty && column.random.is_none());
            found.extend(usable.map(|column| Tree::text(&column.sql)));
            let outer = std::mem::replace(&mut is_outer, true);
            if outer && own.keys.is_some() && forms::has_least(ty) {
                let columns = own.columns.iter().filter(|column| column.ty == ty);
                let columns = columns.filter(|column| column.random.is_none());
                found.extend(columns.map(|column| {
                    let text = Tree::Text(format!("max({})", column.sql));
                    Tree::Part(Role::Fixed, vec![text])
                }));
            }
            level = own.outer;
        }
        if found.is_empty() || self.chance(25) {
            self.constant(ty, scope.fails)
        } else {
            self.one_of(&found).clone()
        }
    }

    /// PostgreSQL may skip the evaluation of an expression if another operand
    /// is NULL, so this avoids NULL where errors are possible.
    fn constant(&mut self, ty: Ty, fails: bool) -> Tree {
        if !fails && self.chance(6) {
            return Tree::Text(format!("null::{ty}"));
        }
        let known = if fails && self.chance(50) {
            forms::edges(ty)
        } else {
            forms::constants(ty)
        };
        let text = *self.one_of(known);
        let text = match text.strip_prefix(['\'', 'E']) {
            // The type of an untyped string depends on its context. Without any
            // context, it is text.
            Some(_) if ty == "text" && self.chance(60) => text.to_owned(),
            Some(_) => format!("{text}::{ty}"),
            None => text.to_owned(),
        };
        if text.starts_with('E') {
            Tree::Text(text)
        } else {
            Tree::Constant(text)
        }
    }

    fn aggregate(&mut self, ty: Ty, scope: &Scope<'_>) -> Option<Vec<Tree>> {
        let inner = plain(scope);
        let mut parts = self.form("aggregate", ty, &inner, 2)?;
        if self.chance(15) {
            let condition = self.expression("bool", &inner, 1);
            let filter = vec![Tree::text(" filter (where "), condition, Tree::text(")")];
            parts.push(Tree::Part(Role::Optional, filter));
        }
        Some(parts)
    }

    /// Returns a condition on a random column whose result does not depend on
    /// the random value.
    fn invariant(&mut self, scope: &Scope<'_>) -> Option<Vec<Tree>> {
        const FORMS: [&str; 12] = [
            "(A = B)",
            "(A is distinct from B)",
            "(A >= B)",
            "(A::text = B::text)",
            "(coalesce(A, B) = B)",
            "(nullif(A, B) is null)",
            "(A in (B))",
            "(A between B and A)",
            "(case A when B then 1 else 2 end = 1)",
            "(A = (select B))",
            "exists (select 1 where A = B)",
            "(A = any (select B))",
        ];
        let mut found = Vec::new();
        let mut level = Some(scope);
        while let Some(own) = level {
            if own.keys.is_none() {
                found.extend(own.columns.iter().filter(|column| column.random.is_some()));
            }
            level = own.outer;
        }
        let a = (!found.is_empty()).then(|| *self.one_of(&found))?;
        found.retain(|column| column.random == a.random);
        let b = *self.one_of(&found);
        let forms = if scope.subqueries {
            &FORMS[..]
        } else {
            &FORMS[..9]
        };
        let text = self.one_of(forms).replace('A', &a.sql).replace('B', &b.sql);
        let part = Tree::Part(Role::Fixed, vec![Tree::Text(text)]);
        Some(vec![part])
    }

    fn subquery(&mut self, ty: Ty, scope: &Scope<'_>, depth: u32) -> Option<Vec<Tree>> {
        let depth = depth - 1;
        let text = Tree::text::<&str>;
        let of = self.ty();
        Some(match self.random.random_range(0..6) {
            0 if ty == "bool" => {
                let query = self.query(&[of], Some(scope), depth);
                vec![text("exists ("), query, text(")")]
            }
            1 if ty == "bool" && forms::is_comparable(of) => {
                let left = self.expression(of, scope, depth);
                let query = self.query(&[of], Some(scope), depth);
                let word = *self.one_of(&[" in (", " not in ("]);
                vec![text("("), left, text(word), query, text("))")]
            }
            2 | 3 if ty == "bool" && forms::is_comparable(of) => {
                let left = self.expression(of, scope, depth);
                let query = self.query(&[of], Some(scope), depth);
                let operator = *self.one_of(&["=", "<>", "<", ">="]);
                let word = *self.one_of(&["any", "all"]);
                vec![
                    text("("),
                    left,
                    Tree::Text(format!(" {operator} {word} (")),
                    query,
                    text("))"),
                ]
            }
            4 if ty == "bool" => {
                let a = self.expression("int4", scope, depth);
                let b = self.expression("text", scope, depth);
                let query = self.query(&["int4", "text"], Some(scope), depth);
                vec![
                    text("(("),
                    a,
                    text(", "),
                    b,
                    text(") in ("),
                    query,
                    text("))"),
                ]
            }
            5 if ty == "int4[]" => {
                let query = self.query(&["int4"], Some(scope), depth);
                vec![text("array("), query, text(" order by 1)")]
            }
            _ => {
                let query = self.single_row(ty, scope, depth);
                vec![text("("), query, text(")")]
            }
        })
    }
}

/// Returns the scope for the arguments of aggregates and window functions,
/// which can only use the query's columns.
fn plain<'a>(scope: &Scope<'a>) -> Scope<'a> {
    Scope {
        columns: scope.columns,
        ..Scope::NONE
    }
}
