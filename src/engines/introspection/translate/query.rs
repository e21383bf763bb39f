//! Translates queries.

use pyql_types::name::joined;
use sqlparser::ast::{
    Distinct, Expr, GroupByExpr, LimitClause, OrderByExpr, OrderByKind, OrderBySort, Query, Select,
    SelectItem, SelectItemQualifiedWildcardKind, SetExpr, SetQuantifier, Value,
};

use super::compare::{collated, name_of};
use super::parse::bare;
use super::rows::Rows;
use super::scope::{Output, Scope, last_name};
use super::term::{Kind, Term, listed};
use super::{Translated, differs, refuse_clauses};
use crate::Form;

/// What the surroundings of a SELECT ask of it.
#[derive(Clone, Copy, Default)]
pub(super) struct Options<'a> {
    pub(super) order: &'a [OrderByExpr],
    pub(super) has_limit: bool,
    /// Whether each column gets the widest type of its kind, as both parts of a recursion need.
    pub(super) widens: bool,
}

/// The direction of a sort key. NULL is the lowest value in both sources.
pub(super) fn direction(key: &OrderByExpr) -> &'static str {
    let descends = matches!(key.options.sort, Some(OrderBySort::Desc));
    match (descends, key.options.nulls_first.unwrap_or(!descends)) {
        (false, true) => " NULLS FIRST",
        (false, false) => "",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}

impl Scope<'_> {
    pub(super) fn query(self, query: &Query) -> Translated<Rows> {
        self.limited(query, None)
    }

    /// Translates a subquery that gives one value. SQLite takes the first of several rows.
    pub(super) fn scalar(self, query: &Query) -> Translated<Term> {
        let rows = self.limited(query, (!self.is_mysql()).then_some(1))?;
        let column = &rows.columns(1)?[0];
        Ok(self.picked(column, format!("({})", rows.sql)))
    }

    fn limited(self, query: &Query, rows_max: Option<i64>) -> Translated<Rows> {
        refuse_clauses(&[
            (query.fetch.is_some(), "FETCH"),
            (
                !query.locks.is_empty() || query.for_clause.is_some(),
                "a query with FOR",
            ),
        ])?;
        let mut known = self.with.to_vec();
        let with = query
            .with
            .as_ref()
            .map(|with| self.with_clause(with, &mut known))
            .transpose()?;
        let order = match query.order_by.as_ref().map(|order_by| &order_by.kind) {
            Some(OrderByKind::Expressions(keys)) => &keys[..],
            Some(OrderByKind::All(_)) => return differs("ORDER BY ALL"),
            None => &[],
        };
        let (limit, offset) = match &query.limit_clause {
            Some(LimitClause::LimitOffset { limit, offset, .. }) => {
                (limit.as_ref(), offset.as_ref().map(|offset| &offset.value))
            }
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
            None => (None, None),
        };
        let limits: Vec<_> = self
            .row_count(limit)?
            .into_iter()
            .chain(rows_max.map(|rows_max| rows_max.to_string()))
            .collect();
        let options = Options {
            order,
            has_limit: !limits.is_empty(),
            widens: false,
        };
        let mut rows = Scope {
            with: &known,
            ..self
        }
        .body(&query.body, options)?;
        rows.sql.insert_str(0, &with.unwrap_or_default());
        match &limits[..] {
            [] => {}
            [one, other] if one != other => rows.sql += &format!(" LIMIT least({one}, {other})"),
            [count, ..] => rows.sql += &format!(" LIMIT {count}"),
        }
        if let Some(count) = self.row_count(offset)? {
            rows.sql += &format!(" OFFSET {count}");
        }
        Ok(rows)
    }

    /// The value of LIMIT or OFFSET. A negative or huge number stands for none.
    fn row_count(self, expr: Option<&Expr>) -> Translated<Option<String>> {
        let Some(expr) = expr else {
            return Ok(None);
        };
        let count = self.number(&self.term(expr)?)?;
        match (count.kind, &count.constant) {
            (Kind::Integer, Some(number)) => Ok((!number.starts_with('-')).then(|| number.clone())),
            (Kind::Decimal, Some(_)) => Ok(None),
            (Kind::Integer, None) => Ok(Some(format!("nullif(greatest({count}, -1), -1)"))),
            _ => differs(format!("{} as a number of rows", count.described())),
        }
    }

    /// Translates a query without its WITH and LIMIT.
    pub(super) fn body(self, body: &SetExpr, options: Options<'_>) -> Translated<Rows> {
        let scope = self.deeper()?;
        let part = Options {
            widens: options.widens,
            ..Options::default()
        };
        let rows = match body {
            SetExpr::Select(select) => return scope.select(select, options),
            SetExpr::Query(query) => {
                let rows = scope.query(query)?;
                Rows {
                    sql: format!("({})", rows.sql),
                    ..rows
                }
            }
            // SQLite goes from left to right, and the parser does not.
            SetExpr::SetOperation { right, .. }
                if !self.is_mysql() && matches!(**right, SetExpr::SetOperation { .. }) =>
            {
                return differs("INTERSECT after UNION or EXCEPT");
            }
            SetExpr::SetOperation {
                left,
                op,
                set_quantifier,
                right,
            } => {
                let all = if *set_quantifier == SetQuantifier::All {
                    " ALL"
                } else {
                    ""
                };
                scope.combined(
                    &[scope.body(left, part)?, scope.body(right, part)?],
                    &format!("{op}{all}"),
                )?
            }
            SetExpr::Values(values) if !self.is_mysql() => {
                let mut parts = Vec::new();
                for row in &values.rows {
                    let terms: Vec<Term> = scope
                        .terms(&row.content)?
                        .iter()
                        .map(|term| scope.output(term, part))
                        .collect::<Translated<_>>()?;
                    let sql = format!("SELECT {}", listed(&terms));
                    let outputs = (1..).zip(terms).map(|(number, term)| Output {
                        name: format!("column{number}"),
                        term,
                    });
                    parts.push(Rows {
                        sql,
                        outputs: outputs.collect(),
                    });
                }
                scope.combined(&parts, "UNION ALL")?
            }
            _ => return differs("this kind of query"),
        };
        self.limit_size(rows.sql.len())?;
        scope.sorted_outside(rows, options.order)
    }

    /// Puts a set operator between queries, whose columns get common types.
    fn combined(self, parts: &[Rows], operator: &str) -> Translated<Rows> {
        let mut outputs = parts
            .first()
            .map(|part| part.outputs.clone())
            .unwrap_or_default();
        let mut lists: Vec<Vec<Term>> = parts
            .iter()
            .map(|part| part.columns(outputs.len()))
            .collect::<Translated<_>>()?;
        for (position, output) in outputs.iter_mut().enumerate() {
            let originals: Vec<_> = lists.iter().map(|list| list[position].clone()).collect();
            let (terms, mut result) = self.common(&originals)?;
            result.letters.rule = self.rule(&originals);
            result.has_affinity = originals
                .iter()
                .all(|term| term.has_affinity && term.kind == result.kind);
            for (list, term) in lists.iter_mut().zip(terms) {
                let own = &mut list[position];
                *own = match result.kind {
                    Kind::Text if own.kind == Kind::Text => self.typed_by(result.letters.rule, own),
                    Kind::Text => self.typed_by(result.letters.rule, &term),
                    _ => result.derived(term.to_string()).rounded(),
                };
            }
            output.term = self.settled(&result);
        }
        let queries = parts
            .iter()
            .zip(&lists)
            .map(|(rows, list)| rows.converted(list));
        Ok(Rows {
            sql: queries
                .into_iter()
                .collect::<Vec<_>>()
                .join(&format!(" {operator} ")),
            outputs,
        })
    }

    /// Sorts rows by their result columns.
    fn sorted_outside(self, rows: Rows, order: &[OrderByExpr]) -> Translated<Rows> {
        if order.is_empty() {
            return Ok(rows);
        }
        let renamed = |(position, output): (usize, &Output)| Output {
            name: output.name.clone(),
            term: rows.column(position),
        };
        let columns: Vec<_> = rows.outputs.iter().enumerate().map(renamed).collect();
        let mut keys = Vec::new();
        for key in order {
            let scope = Scope {
                aliases: &columns,
                ..self.inner(&[])
            };
            keys.push(
                scope.key_text(&scope.sort_key(&scope.sorted_term(&key.expr)?)?) + direction(key),
            );
        }
        Ok(Rows {
            sql: format!("{} ORDER BY {}", rows.selected("*"), joined(keys)),
            ..rows
        })
    }

    fn select(self, select: &Select, options: Options<'_>) -> Translated<Rows> {
        let GroupByExpr::Expressions(groups, modifiers) = &select.group_by else {
            return differs("GROUP BY ALL");
        };
        refuse_clauses(&[
            (select.into.is_some(), "SELECT with INTO"),
            (
                select.top.is_some() || select.qualify.is_some(),
                "TOP or QUALIFY",
            ),
            (!modifiers.is_empty(), "WITH ROLLUP"),
        ])?;
        let mut sources = Vec::new();
        let from = self.tables(&select.from, &mut sources)?;
        let inner = Scope {
            windows: &select.named_window,
            ..self.inner(&sources)
        };
        let mut outputs = inner.projection(&select.projection)?;
        for output in &mut outputs {
            output.term = self.output(&output.term, options)?;
        }
        let named = Scope {
            aliases: &outputs,
            ..inner
        };
        let is_distinct = matches!(select.distinct, Some(Distinct::Distinct));
        let filtering = if self.is_mysql() { inner } else { named };
        let mut sql = from + &filtering.clause("WHERE", select.selection.as_ref())?;
        let mut grouped = Vec::new();
        for key in groups {
            grouped.push(self.settled(&named.numbered(key).map_or_else(|| named.term(key), Ok)?));
        }
        if !grouped.is_empty() {
            sql += &format!(
                " GROUP BY {}",
                joined(grouped.iter().map(|key| named.key_text(key)))
            );
        }
        sql += &named.clause("HAVING", select.having.as_ref())?;
        let mut keys = Vec::new();
        for key in options.order {
            keys.push((named.sorted_term(&key.expr)?, direction(key)));
        }
        // MariaDB and SQLite return groups in their order, which decides what LIMIT keeps.
        if keys.is_empty() && options.has_limit && !is_distinct {
            keys.extend(grouped.into_iter().map(|key| (key, " NULLS FIRST")));
        }
        let list = joined(outputs.iter().map(|output| output.term.sql.clone()));
        let sql = format!(
            "SELECT {}{list}{sql}",
            if is_distinct { "DISTINCT " } else { "" }
        );
        self.limit_size(sql.len())?;
        named.sorted(
            Rows {
                sql,
                outputs: outputs.clone(),
            },
            &keys,
            is_distinct,
        )
    }

    /// Adds ORDER BY to a SELECT.
    fn sorted(self, mut rows: Rows, keys: &[(Term, &str)], is_distinct: bool) -> Translated<Rows> {
        if keys.is_empty() {
            return Ok(rows);
        }
        let mut parts = Vec::new();
        for (term, direction) in keys {
            let mut term = term.clone();
            // DISTINCT allows no sort key that is only computed from a result column.
            if is_distinct {
                let shown = self.output(&term, Options::default())?;
                let position = self.position(&term).or_else(|| self.position(&shown));
                let position = position.ok_or("ORDER BY with DISTINCT needs a result column")?;
                let rule = term.letters.rule;
                term = rows.column(position);
                term.letters.rule = rule;
            }
            parts.push(self.key_text(&self.sort_key(&term)?) + direction);
        }
        if is_distinct {
            rows.sql = rows.selected("*");
        }
        rows.sql += &format!(" ORDER BY {}", joined(parts));
        Ok(rows)
    }

    fn projection(self, items: &[SelectItem]) -> Translated<Vec<Output>> {
        let mut outputs = Vec::new();
        for item in items {
            let mut fields = Vec::new();
            match item {
                SelectItem::UnnamedExpr(expr) => outputs.push(Output {
                    name: name_of(expr)
                        .last()
                        .map(|identifier| identifier.value.clone())
                        .unwrap_or_default(),
                    term: self.term(expr)?,
                }),
                SelectItem::ExprWithAlias { expr, alias } => outputs.push(Output {
                    name: alias.value.clone(),
                    term: self.term(expr)?,
                }),
                SelectItem::Wildcard(_) => {
                    let all = || self.sources.iter().flat_map(|source| &source.fields);
                    // MySQL moves the shared columns to the front.
                    refuse_clauses(&[(
                        self.is_mysql() && all().any(|field| field.is_hidden),
                        "* with USING",
                    )])?;
                    fields.extend(all().filter(|field| !field.is_hidden));
                }
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(name),
                    _,
                ) => {
                    let source = self.source(&last_name(name));
                    fields.extend(
                        &source
                            .ok_or_else(|| format!("{name} is not in FROM"))?
                            .fields,
                    );
                }
                _ => return differs("this kind of result column"),
            }
            for field in fields {
                outputs.push(Output {
                    name: field.name.clone(),
                    term: field.term.clone()?,
                });
            }
            self.limit_size(outputs.iter().map(|output| output.term.sql.len()).sum())?;
        }
        Ok(outputs)
    }

    /// Converts a result column. A condition gives 0 or 1, but a boolean column keeps its type.
    fn output(self, term: &Term, options: Options<'_>) -> Translated<Term> {
        let is_condition =
            term.kind == Kind::Bool && term.column_type.is_none() && term.form == Form::Usual;
        let term = if is_condition {
            self.number(term)?
        } else {
            self.settled(term)
        };
        Ok(match term.kind {
            Kind::Null => term,
            // The digits of the type tell the unit of the source's number.
            Kind::Instant if term.form == Form::Epoch => {
                term.renamed(format!("{term}::timestamptz({})", term.digits.scale))
            }
            _ if options.widens => term.derived(format!("{term}::{}", term.type_name())),
            _ => term,
        })
    }

    /// The result column that a number in GROUP BY or ORDER BY stands for.
    fn numbered(self, key: &Expr) -> Option<Term> {
        let Expr::Value(value) = bare(key) else {
            return None;
        };
        let Value::Number(number, _) = &value.value else {
            return None;
        };
        let position = number.parse::<usize>().ok()?.checked_sub(1)?;
        Some(self.aliases.get(position)?.term.clone())
    }

    /// Resolves a key of ORDER BY, in which a result column hides a table's column.
    fn sorted_term(self, key: &Expr) -> Translated<Term> {
        let (inner, collation) = match bare(key) {
            Expr::Collate { expr, collation } => (&**expr, Some(collation)),
            other => (other, None),
        };
        let alias = match name_of(inner) {
            [name] => self
                .aliases
                .iter()
                .find(|alias| alias.name.eq_ignore_ascii_case(&name.value)),
            _ => None,
        };
        match (
            alias
                .map(|alias| alias.term.clone())
                .or_else(|| self.numbered(inner)),
            collation,
        ) {
            (Some(term), Some(collation)) => collated(term, collation),
            (Some(term), None) => Ok(term),
            (None, _) => self.operand(key),
        }
    }

    fn position(self, term: &Term) -> Option<usize> {
        self.aliases
            .iter()
            .position(|alias| alias.term.sql == term.sql)
    }

    /// Writes a key of GROUP BY or ORDER BY, where a bare constant would be a position.
    fn key_text(self, term: &Term) -> String {
        match self.position(term) {
            Some(position) => (position + 1).to_string(),
            None if term.constant.is_some() || term.kind == Kind::Null => term.cast(term.kind).sql,
            None => term.sql.clone(),
        }
    }
}
