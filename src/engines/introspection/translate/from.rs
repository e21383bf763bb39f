//! Translates FROM and WITH.

use sqlparser::ast::{
    Cte, Join, JoinConstraint, JoinOperator, SetExpr, SetOperator, SetQuantifier, TableAlias,
    TableFactor, TableWithJoins, With,
};

use super::query::Options;
use super::rows::Rows;
use super::scope::{Relation, Scope, free_name, last_name, missing_column};
use super::term::{Kind, Term, Whole, chained};
use super::{Translated, differs, refuse_clauses};

fn column_names(alias: &TableAlias) -> Vec<String> {
    alias
        .columns
        .iter()
        .map(|column| column.name.value.clone())
        .collect()
}

impl Scope<'_> {
    /// Translates a FROM clause, with a blank before it, and adds its items to `sources`.
    pub(super) fn tables(
        self,
        items: &[TableWithJoins],
        sources: &mut Vec<Relation>,
    ) -> Translated<String> {
        let mut sql = String::new();
        let mut first = sources.len();
        for item in items {
            // In SQLite a comma binds as tightly as JOIN.
            if sql.is_empty() {
                sql += " FROM ";
            } else if self.is_mysql() {
                sql += ", ";
                first = sources.len();
            } else {
                sql += " CROSS JOIN ";
            }
            sql += &self.joins(item, first, sources)?;
        }
        Ok(sql)
    }

    /// The sources from `first` on are the left side of each join.
    fn joins(
        self,
        item: &TableWithJoins,
        first: usize,
        sources: &mut Vec<Relation>,
    ) -> Translated<String> {
        let mut sql = self.table(&item.relation, sources)?;
        for join in &item.joins {
            sql += &self.join(join, first, sources)?;
            self.limit_size(sql.len())?;
        }
        Ok(sql)
    }

    fn join(self, join: &Join, first: usize, sources: &mut Vec<Relation>) -> Translated<String> {
        use JoinOperator as J;
        let (words, constraint) = match &join.join_operator {
            J::Join(constraint)
            | J::Inner(constraint)
            | J::CrossJoin(constraint)
            | J::StraightJoin(constraint) => ("JOIN", constraint),
            J::Left(constraint) | J::LeftOuter(constraint) => ("LEFT JOIN", constraint),
            J::Right(constraint) | J::RightOuter(constraint) => ("RIGHT JOIN", constraint),
            J::FullOuter(constraint) => ("FULL JOIN", constraint),
            _ => return differs("this kind of join"),
        };
        let middle = sources.len();
        let table = self.table(&join.relation, sources)?;
        let visible = |side: &[Relation], name: &str| {
            side.iter()
                .filter_map(|source| source.field(name))
                .find(|field| !field.is_hidden)
                .map(|field| field.term.clone())
        };
        let shared: Vec<String> = match constraint {
            JoinConstraint::On(condition) => {
                let condition = self.inner(&sources[first..]).condition(condition)?;
                return Ok(format!(" {words} {table} ON {}", condition.sql));
            }
            JoinConstraint::Using(names) => names.iter().map(last_name).collect(),
            JoinConstraint::Natural => {
                let names = sources[middle..]
                    .iter()
                    .flat_map(|source| &source.fields)
                    .map(|field| field.name.clone());
                names
                    .filter(|name| visible(&sources[first..middle], name).is_some())
                    .collect()
            }
            JoinConstraint::UsingAlias(..) => return differs("an alias after USING"),
            JoinConstraint::None => Vec::new(),
        };
        let mut tests = Vec::new();
        for name in &shared {
            let side = |side: &[Relation]| {
                visible(side, name).unwrap_or_else(|| Err(missing_column(name)))
            };
            tests.push(self.compared(
                &side(&sources[first..middle])?,
                "=",
                &side(&sources[middle..])?,
            )?);
            let fields = sources[middle..]
                .iter_mut()
                .flat_map(|source| &mut source.fields);
            fields
                .filter(|field| field.name.eq_ignore_ascii_case(name))
                .for_each(|field| field.is_hidden = true);
        }
        match words {
            _ if tests.is_empty() => Ok(format!(" {words} {table} ON true")),
            "JOIN" | "LEFT JOIN" => Ok(format!(" {words} {table} ON {}", chained(&tests, "AND"))),
            _ => differs(format!("{words} without ON")),
        }
    }

    fn table(self, table: &TableFactor, sources: &mut Vec<Relation>) -> Translated<String> {
        match table {
            TableFactor::Table { name, .. } => {
                let relation = self.relation(name)?;
                let names = relation.bases.iter().chain([&relation.name]);
                self.job.read.borrow_mut().extend(names.cloned());
                self.named_table(table, sources)
            }
            TableFactor::Derived {
                lateral: false,
                subquery,
                alias,
                sample: None,
            } => {
                let rows = self.query(subquery)?;
                let names = alias.as_ref().map(column_names).unwrap_or_default();
                let (relation, columns) = rows.relation(&names, self.dialect());
                let name = alias.as_ref().map_or("", |alias| alias.name.value.as_str());
                let alias = self.inner(sources).free_alias(name);
                sources.push(relation.aliased(name, alias.clone()));
                Ok(format!("({}) AS {alias} ({columns})", rows.sql))
            }
            TableFactor::NestedJoin {
                table_with_joins,
                alias: None,
            } => {
                let sql = self
                    .deeper()?
                    .joins(table_with_joins, sources.len(), sources)?;
                Ok(if table_with_joins.joins.is_empty() {
                    sql
                } else {
                    format!("({sql})")
                })
            }
            _ => differs("a function or LATERAL in FROM"),
        }
    }

    /// Translates the name of a table with its alias, and adds the table to `sources`.
    pub(super) fn named_table(
        self,
        table: &TableFactor,
        sources: &mut Vec<Relation>,
    ) -> Translated<String> {
        let TableFactor::Table {
            name,
            alias,
            args: None,
            partitions,
            sample: None,
            version: None,
            ..
        } = table
        else {
            return differs("this kind of table");
        };
        refuse_clauses(&[(!partitions.is_empty(), "PARTITION")])?;
        let relation = self.relation(name)?;
        let name = alias
            .as_ref()
            .map_or(&relation.name, |alias| &alias.name.value);
        let alias = self.inner(sources).free_alias(name);
        sources.push(relation.clone().aliased(name, alias.clone()));
        Ok(format!("{} AS {alias}", relation.sql))
    }

    /// Translates WITH, and adds its queries to `known`.
    pub(super) fn with_clause(self, with: &With, known: &mut Vec<Relation>) -> Translated<String> {
        let mut parts = Vec::new();
        let mut keyword = "WITH";
        for query in &with.cte_tables {
            let scope = Scope {
                with: &known[..],
                ..self
            };
            let name = query.alias.name.value.clone();
            let sql = free_name(&name, |candidate| {
                known.iter().any(|other| other.sql == candidate)
            });
            let may_recurse = with.recursive || !self.is_mysql();
            let recursive = if may_recurse {
                scope.recursive(query, &sql)?
            } else {
                None
            };
            if recursive.is_some() {
                keyword = "WITH RECURSIVE";
            }
            let rows = recursive.map_or_else(|| scope.query(&query.query), Ok)?;
            let (relation, columns) = rows.relation(&column_names(&query.alias), self.dialect());
            parts.push(format!("{sql} ({columns}) AS ({})", rows.sql));
            known.push(Relation {
                name,
                sql,
                ..relation
            });
        }
        Ok(format!("{keyword} {} ", parts.join(", ")))
    }

    /// Translates a query of WITH that reads itself under the name `sql`; `None` for other queries.
    fn recursive(self, cte: &Cte, sql: &str) -> Translated<Option<Rows>> {
        let query = &cte.query;
        let SetExpr::SetOperation {
            left,
            op: SetOperator::Union,
            set_quantifier,
            right,
        } = &*query.body
        else {
            return Ok(None);
        };
        if query.with.is_some() {
            return Ok(None);
        }
        let options = Options {
            widens: true,
            ..Options::default()
        };
        let mut start = self.body(left, options)?;
        let name = cte.alias.name.value.clone();
        let (own, _) = start.relation(&column_names(&cte.alias), self.dialect());
        let mut known = self.with.to_vec();
        known.push(Relation {
            name: name.clone(),
            sql: sql.to_owned(),
            ..own
        });
        let was_read = self.job.read.borrow_mut().remove(&name);
        let step = Scope {
            with: &known,
            ..self
        }
        .body(right, options)?;
        if !self.job.read.borrow().contains(&name) {
            self.job.read.borrow_mut().extend(was_read.then_some(name));
            return Ok(None);
        }
        let is_limited = query.order_by.is_some() || query.limit_clause.is_some();
        refuse_clauses(&[(is_limited, "ORDER BY or LIMIT in a recursive query")])?;
        let digits = |term: &Term| match term.kind {
            Kind::Decimal | Kind::Float if !self.is_mysql() => {
                (0, term.renamed(String::new()).digits.whole)
            }
            Kind::Decimal => (term.digits.scale, Whole::Never),
            _ => (0, Whole::Never),
        };
        for (first, next) in start.outputs.iter_mut().zip(&step.outputs) {
            let first = &mut first.term;
            let next = &next.term;
            if first.kind != next.kind || first.form != next.form || digits(first) != digits(next) {
                return differs(format!(
                    "a recursion from {} to {}",
                    first.described(),
                    next.described()
                ));
            }
            first.digits.is_unprintable |= next.digits.is_unprintable;
        }
        let all = if *set_quantifier == SetQuantifier::All {
            " ALL"
        } else {
            ""
        };
        start.sql = format!("{} UNION{all} {}", start.sql, step.sql);
        Ok(Some(start))
    }
}
