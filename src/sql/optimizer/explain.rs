//! Prints a plan as a tree, in the layout and the words of PostgreSQL's EXPLAIN.

use std::collections::BTreeMap;

use pyql_catalog::schema::Schema;
use pyql_expression::deparse::identifier;
use pyql_expression::deparse::query::QueryPrinter;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, Select};
use pyql_expression::visit;
use pyql_parser::keywords::{JoinKind, SetOperator};
use pyql_types::{Type, Value};

use crate::plan::{
    Access, Estimate, Loop, Measure, Measures, Optimized, Plans, TablePart, TableParts,
};
use crate::planning::sort_keys;
use crate::terms::{all_of, compare, is_correlated};

/// Longer values are left out.
const SHOWN_BYTES_MAX: usize = 1024;

/// Returns the lines of a plan. Costs are in about microseconds.
pub fn explain(optimized: Optimized, schema: &Schema, measures: Option<&Measures>) -> Vec<String> {
    let Optimized {
        mut query,
        parameters,
        parts,
        plans,
        ..
    } = optimized;
    visit::each_expression_mut(&mut query, &mut |part| {
        if let ExpressionKind::Parameter(index) = part.kind
            && let Some(value) = parameters.get(index)
        {
            part.kind = ExpressionKind::Constant(value.clone());
        }
        if matches!(&part.kind, ExpressionKind::Constant(value) if value.heap_bytes() > SHOWN_BYTES_MAX)
        {
            *part = Expression::constant(Value::text("…"), Type::Text);
        }
    });
    let mut tree = PlanTree {
        printer: QueryPrinter::new(&query, schema),
        schema,
        parts: &parts,
        plans: &plans.unwrap_or_default(),
        measures,
    };
    let mut lines = Vec::new();
    let mut root = tree.query(&query);
    root.actual = measures.map(|measures| (measures.result, 1));
    root.print("", &mut lines);
    lines
}

struct PlanNode {
    title: String,
    estimate: Option<Estimate>,
    /// The rows of all its runs, and the number of these.
    actual: Option<(Measure, u64)>,
    details: Vec<String>,
    children: Vec<PlanNode>,
}

impl PlanNode {
    fn new(title: impl Into<String>, children: Vec<PlanNode>) -> PlanNode {
        PlanNode {
            title: title.into(),
            estimate: None,
            actual: None,
            details: Vec::new(),
            children,
        }
    }

    fn print(&self, prefix: &str, lines: &mut Vec<String>) {
        let estimate = self.estimate.map(|estimate| {
            format!(
                "  (cost={:.2}..{:.2} rows={:.0})",
                estimate.startup / 1e3,
                estimate.cost / 1e3,
                estimate.rows.max(1.0)
            )
        });
        lines.push(format!(
            "{prefix}{}{}{}",
            self.title,
            estimate.unwrap_or_default(),
            self.actual.map(actual).unwrap_or_default()
        ));
        let indent = " ".repeat(prefix.len() + 2);
        lines.extend(
            self.details
                .iter()
                .map(|detail| format!("{indent}{detail}")),
        );
        for child in &self.children {
            child.print(&format!("{indent}->  "), lines);
        }
    }
}

fn actual((measure, loops): (Measure, u64)) -> String {
    let [first, last] = [measure.first, measure.last].map(|duration| duration.as_secs_f64() * 1e3);
    match (measure.rows, loops) {
        (_, 0) => " (never executed)".to_owned(),
        (0, _) => format!(" (actual rows=0 loops={loops})"),
        (rows, _) => {
            let rows = (rows + loops / 2) / loops;
            format!(" (actual time={first:.3}..{last:.3} rows={rows} loops={loops})")
        }
    }
}

struct PlanTree<'a> {
    printer: QueryPrinter<'a>,
    schema: &'a Schema,
    parts: &'a TableParts,
    plans: &'a Plans,
    measures: Option<&'a Measures>,
}

impl PlanTree<'_> {
    fn query(&mut self, query: &Query) -> PlanNode {
        let mut node = match &query.body {
            Body::Select(select) => self.select(query, select),
            Body::Values(_) => PlanNode::new("Values Scan", Vec::new()),
            Body::SetOperation {
                operator,
                all,
                left,
                right,
            } => {
                let title = match operator {
                    SetOperator::Union if *all => "Append",
                    SetOperator::Union => "SetOp Union",
                    SetOperator::Intersect => "SetOp Intersect",
                    SetOperator::Except => "SetOp Except",
                };
                let mut children = Vec::new();
                for operand in [left, right].map(|side| self.query(side)) {
                    if title == "Append" && operand.title == title {
                        children.extend(operand.children);
                    } else {
                        children.push(operand);
                    }
                }
                PlanNode::new(title, children)
            }
        };
        if !query.order_by.is_empty() && !matches!(query.body, Body::Select(_)) {
            node = PlanNode::new("Sort", vec![node]);
        }
        if query.limit.is_some() {
            node = PlanNode::new("Limit", vec![node]);
        }
        for common in &query.with {
            let title = format!("CTE {}", identifier(&common.name));
            node.children
                .push(PlanNode::new(title, vec![self.query(&common.query)]));
        }
        visit::own_expressions(query, &mut |expression| {
            visit::any(expression, &mut |part| {
                if let Some(inner) = visit::subquery(part) {
                    let title = if is_correlated(inner) {
                        "SubPlan"
                    } else {
                        "InitPlan"
                    };
                    node.children
                        .push(PlanNode::new(title, vec![self.query(inner)]));
                }
                false
            });
        });
        node
    }

    fn select(&mut self, query: &Query, select: &Select) -> PlanNode {
        let (plan, loops) = self.plans.of(select).unzip();
        let planned = loops
            .iter()
            .flatten()
            .fold(None, |outer, join_loop| Some(self.join(outer, join_loop)));
        let mut node = planned.unwrap_or_else(|| {
            let title = if select.from.is_empty() {
                "Result"
            } else {
                "Planned by SQLite"
            };
            let mut node = PlanNode::new(
                title,
                select
                    .from
                    .iter()
                    .map(|source| self.item(source, None))
                    .collect(),
            );
            node.details
                .extend(self.condition("Filter", &select.filter));
            node
        });
        if select.grouped || select.distinct != Distinct::No {
            let estimate = node.estimate.zip(plan).map(|(estimate, plan)| Estimate {
                rows: plan.groups,
                startup: estimate.cost,
                ..estimate
            });
            node = PlanNode::new(
                if select.grouped {
                    "Aggregate"
                } else {
                    "Unique"
                },
                vec![node],
            );
            node.estimate = estimate;
            let keys: Vec<_> = select
                .group_by
                .iter()
                .map(|key| self.printer.expression(key))
                .collect();
            node.details
                .extend((!keys.is_empty()).then(|| format!("Group Key: {}", keys.join(", "))));
            node.details
                .extend(self.condition("Filter", &select.having));
        }
        let presorted = plan.map_or(0, |plan| plan.presorted);
        if query.order_by.len() > presorted {
            let keys = sort_keys(query, select).zip(&query.order_by);
            let keys: Vec<_> = keys
                .map(|(expression, key)| {
                    self.printer.expression(expression) + if key.descending { " DESC" } else { "" }
                })
                .collect();
            node = PlanNode::new(
                if presorted > 0 {
                    "Incremental Sort"
                } else {
                    "Sort"
                },
                vec![node],
            );
            node.details.push(format!("Sort Key: {}", keys.join(", ")));
        }
        node
    }

    /// The node of a loop inside those of `outer`.
    fn join(&mut self, outer: Option<PlanNode>, inner: &Loop<'_, '_>) -> PlanNode {
        let step = inner.step;
        let mut read = self.item(inner.item.from, Some(&step.access));
        read.estimate = Some(step.read);
        let of_step = |all: &BTreeMap<_, Measure>| all.get(&step.relation).copied();
        let joined = (self.measures).map(|measures| of_step(&measures.joined).unwrap_or_default());
        let loops = outer
            .as_ref()
            .and_then(|node| node.actual)
            .map(|actual| actual.0.rows);
        read.actual = if step.is_hashed {
            let hashed =
                (self.measures).map(|measures| of_step(&measures.hashed).unwrap_or_default());
            hashed.map(|measure| (measure, u64::from(measure.rows > 0 || loops != Some(0))))
        } else {
            joined.map(|measure| (measure, loops.unwrap_or(1)))
        };
        let mut terms = Vec::new();
        if !step.is_hashed {
            terms.extend(&inner.joining);
        }
        terms.extend(&inner.own);
        if outer.is_none() && !step.is_hashed {
            terms.extend(&inner.after);
        }
        let label = match step.access {
            Access::Scan(_) | Access::Derived => "Filter",
            _ => "Cond",
        };
        read.details
            .extend(self.condition(label, terms.into_iter().copied()));
        if outer.is_none() && !step.is_hashed {
            return read;
        }
        let title = match (step.is_hashed, inner.item.on.is_some()) {
            _ if outer.is_none() => "Hash Semi Join",
            (true, true) => "Hash Left Join",
            (true, false) => "Hash Join",
            (false, true) => "Nested Loop Left Join",
            (false, false) => "Nested Loop",
        };
        let mut node = PlanNode::new(title, outer.into_iter().collect::<Vec<_>>());
        node.estimate = Some(step.joined);
        node.actual = joined.map(|measure| (measure, 1));
        if step.is_hashed {
            let keys: Vec<_> = inner
                .keys
                .iter()
                .filter_map(|[own, other]| compare(other, "=", (*own).clone()))
                .collect();
            node.details.extend(self.condition("Hash Cond", &keys));
            node.details
                .extend(self.condition("Join Filter", inner.joining.iter().copied()));
            read = PlanNode::new("Hash", vec![read]);
        }
        node.details
            .extend(self.condition("Filter", inner.after.iter().copied()));
        node.children.push(read);
        node
    }

    fn item(&mut self, item: &From, access: Option<&Access>) -> PlanNode {
        let (kind, relation, children) = match item {
            From::Table { relation, .. } => ("Scan", relation, Vec::new()),
            From::Common { relation, .. } => ("CTE Scan", relation, Vec::new()),
            From::Function { relation, .. } => ("Function Scan", relation, Vec::new()),
            From::Subquery {
                relation, query, ..
            } => ("Subquery Scan", relation, vec![self.query(query)]),
            From::Join {
                kind,
                left,
                right,
                on,
            } => {
                let title = match kind {
                    JoinKind::Cross | JoinKind::Inner => "Join",
                    JoinKind::Left => "Left Join",
                    JoinKind::Right => "Right Join",
                    JoinKind::Full => "Full Join",
                };
                let mut node =
                    PlanNode::new(title, vec![self.item(left, None), self.item(right, None)]);
                node.details.extend(self.condition("Join Filter", on));
                return node;
            }
        };
        let alias = self.printer.alias(*relation);
        let name = match item {
            From::Table { table, .. } if table.name != alias => {
                format!("{} {}", identifier(&table.name), identifier(alias))
            }
            _ => identifier(alias),
        };
        let is_index = matches!(item, From::Table { table, .. }
            if table.is_stored_by_id && self.schema.table(table.id).is_none());
        let title = match access {
            _ if self.parts.get(relation) == Some(&TablePart::Written) => {
                format!("Scan of the transaction's rows in {name}")
            }
            _ if is_index => format!("Index Only Scan using {name}"),
            Some(Access::Scan(_)) => format!("Seq Scan on {name}"),
            Some(Access::Index(index)) => {
                format!("Index Scan using {} on {name}", identifier(&index.name))
            }
            Some(Access::SeveralIndexes) => format!("Index Scan for each arm of OR on {name}"),
            Some(Access::Derived) | None => format!("{kind} on {name}"),
        };
        PlanNode::new(title, children)
    }

    fn condition<'e>(
        &mut self,
        label: &str,
        terms: impl IntoIterator<Item = &'e Expression>,
    ) -> Option<String> {
        let mut terms = terms.into_iter().cloned().peekable();
        terms.peek()?;
        Some(format!(
            "{label}: {}",
            self.printer.expression(&all_of(terms))
        ))
    }
}
