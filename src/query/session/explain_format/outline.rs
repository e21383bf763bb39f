//! The outline of a statement for the formats of EXPLAIN that programs read: its steps, its joins
//! and their outputs, with PostgreSQL's keys.
//!
//! It is the same on every replica, since it leaves out how the tables are read and joined. sqlx
//! finds the nullable columns in it, by following the outer joins from the root. So those come last.

use std::collections::BTreeMap;
use std::slice::from_ref;

use pyql_catalog::schema::{IndexKey, Schema, Table};
use pyql_expression::deparse::query::QueryPrinter;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_optimizer::join::leaves;
use pyql_optimizer::{only_filters, with_terms_in_subqueries};
use pyql_parser::keywords::JoinKind;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::Value;
use serde_json::{Value as Json, json};

/// The maximum number of relations whose joins are shown. Each join repeats the outputs below it.
const RELATIONS_MAX: usize = 128;

/// Returns the root. `rows` is the replica's estimate, if it has one.
pub(super) fn of(plan: &Plan, schema: &Schema, rows: Option<u64>) -> Json {
    let statement = match &plan.statement {
        Statement::Compound(compound) if compound.is_query() => compound.main(),
        statement => statement,
    };
    let mut rows = rows.unwrap_or(1);
    let mut root = match statement {
        Statement::Query(query) => {
            // This merges subqueries, and turns outer joins into inner ones where WHERE allows it.
            let merged = with_terms_in_subqueries(query);
            if let Some(ExpressionKind::Constant(Value::Int(limit))) =
                query.limit.as_ref().map(|limit| &limit.kind)
            {
                rows = rows.min(limit.unsigned_abs().max(1));
            }
            merged.map_or_else(|| step("Result", None), |query| of_query(&query, schema))
        }
        _ => step("ModifyTable", None),
    };
    if root.get("Output").is_none() {
        root["Output"] = plan
            .columns
            .iter()
            .map(|column| column.name.as_str())
            .collect();
    }
    root["Plan Rows"] = json!(rows);
    root
}

/// A step with at most one input, whose outputs it passes on.
fn step(kind: &str, input: Option<Json>) -> Json {
    let mut node = json!({"Node Type": kind});
    if let Some(mut input) = input {
        if let Some(output) = input.get("Output") {
            node["Output"] = output.clone();
        }
        input["Parent Relationship"] = json!("Outer");
        node["Plans"] = Json::Array(vec![input]);
    }
    node
}

fn of_query(query: &Query, schema: &Schema) -> Json {
    let mut node = match &query.body {
        Body::Select(select) => of_select(query, select, schema),
        Body::Values(_) => step("Values Scan", None),
        Body::SetOperation { .. } => step("Append", None),
    };
    if needs_sort(query) {
        node = step("Sort", Some(node));
    }
    if !query.locks.is_empty() {
        node = step("LockRows", Some(node));
    }
    if query.limit.is_some() || query.offset.is_some() {
        node = step("Limit", Some(node));
    }
    node
}

fn of_select(query: &Query, select: &Select, schema: &Schema) -> Json {
    let mut joins = Joins {
        printer: QueryPrinter::new(query, schema),
        outputs: BTreeMap::new(),
        room: RELATIONS_MAX,
    };
    let mut output = Vec::new();
    for value in select.projection.iter().take(query.columns.len()) {
        let text = joins.printer.expression(value);
        joins.note_output(value, text.clone());
        output.push(text);
    }
    let mut node = if joins.make_room(&select.from) {
        joins.tree(&select.from)
    } else {
        step("Result", None)
    };
    let steps = [
        ("Aggregate", select.grouped),
        ("WindowAgg", visit::has_window(query)),
        ("Unique", select.distinct != Distinct::No),
    ];
    for (kind, _) in steps.into_iter().filter(|(_, is_needed)| *is_needed) {
        node = step(kind, Some(node));
    }
    node["Output"] = json!(output);
    node
}

/// Whether the rows must be sorted whatever the plan: no index and no join can give their order.
fn needs_sort(query: &Query) -> bool {
    let (Body::Select(select), Some(first)) = (&query.body, query.sort_expressions().next()) else {
        return !query.order_by.is_empty();
    };
    let mut is_compared = false;
    let mut is_indexed = false;
    visit::columns(first, &mut |relation, column| {
        let mut is_key =
            |part: &Expression| part.kind == ExpressionKind::Column { relation, column };
        is_compared |= select
            .filter
            .iter()
            .any(|filter| visit::any(filter, &mut is_key));
        for item in &select.from {
            visit::from_expressions(item, &mut |on| is_compared |= visit::any(on, &mut is_key));
        }
        is_indexed |= leaves(&select.from).into_iter().any(|item| {
            matches!(item, From::Table { relation: read, table, .. } if *read == relation && has_index_on(table, column))
        });
    });
    !is_compared && !is_indexed
}

/// Whether an index may have the order of the column at a position.
fn has_index_on(table: &Table, position: usize) -> bool {
    let mut keys = table.indexes.iter().flat_map(|index| &index.columns);
    table.key_positions().contains(&position)
        || keys.any(|part| match part.key {
            IndexKey::Column(id) => table.position(id) == Some(position),
            IndexKey::Expression(..) => true,
        })
}

/// Builds the nodes for the FROM of one SELECT.
struct Joins<'a> {
    printer: QueryPrinter<'a>,
    /// The columns of each relation that the select list has, with their positions in the relation.
    outputs: BTreeMap<RelationId, Vec<(usize, String)>>,
    /// How many more relations may be shown.
    room: usize,
}

/// The items of a FROM, by whether every row of the result has one of their rows.
#[derive(Default)]
struct Sides {
    required: Vec<Json>,
    nullable: Vec<Json>,
}

impl Joins<'_> {
    fn note_output(&mut self, value: &Expression, text: String) {
        if let ExpressionKind::Column { relation, column } = value.kind {
            self.outputs
                .entry(relation)
                .or_default()
                .push((column, text));
        }
    }

    fn make_room(&mut self, items: &[From]) -> bool {
        let left = self.room.checked_sub(leaves(items).len());
        self.room = left.unwrap_or_default();
        left.is_some()
    }

    fn tree(&mut self, items: &[From]) -> Json {
        let mut sides = Sides::default();
        for item in items {
            self.add(item, &mut sides);
        }
        let required = sides.required.into_iter();
        let Some(inner) = required.reduce(|outer, inner| join("Inner", outer, inner)) else {
            return step("Result", None);
        };
        let nullable = sides.nullable.into_iter();
        nullable.fold(inner, |outer, inner| join("Left", outer, inner))
    }

    fn add(&mut self, item: &From, sides: &mut Sides) {
        // The optimizer leaves some subqueries unmerged, whose outer joins must still be seen.
        if let From::Subquery {
            relation, query, ..
        } = item
            && let Some(select) = only_filters(query).filter(|select| !select.from.is_empty())
            && self.make_room(&select.from)
        {
            for (column, text) in self.outputs.remove(relation).unwrap_or_default() {
                self.note_output(&select.projection[column], text);
            }
            return select.from.iter().for_each(|item| self.add(item, sides));
        }
        let (kind, relation) = match item {
            From::Table { relation, .. } => ("Scan", relation),
            From::Common { relation, .. } => ("CTE Scan", relation),
            From::Subquery { relation, .. } => ("Subquery Scan", relation),
            From::Function { relation, .. } => ("Function Scan", relation),
            From::Join {
                kind, left, right, ..
            } => return self.add_join(*kind, [left, right], sides),
        };
        let outputs = self.outputs.remove(relation).unwrap_or_default();
        let output: Vec<String> = outputs.into_iter().map(|(_, text)| text).collect();
        let mut scan = json!({
            "Node Type": kind,
            "Alias": self.printer.alias(*relation),
            "Output": output,
        });
        if let From::Table { table, .. } = item {
            scan["Relation Name"] = json!(table.name);
        }
        sides.required.push(scan);
    }

    fn add_join(&mut self, kind: JoinKind, [left, right]: [&From; 2], sides: &mut Sides) {
        let (required, nullable) = match kind {
            JoinKind::Cross | JoinKind::Inner => {
                self.add(left, sides);
                return self.add(right, sides);
            }
            JoinKind::Full => {
                let [outer, inner] = [left, right].map(|side| self.tree(from_ref(side)));
                return sides.required.push(join("Full", outer, inner));
            }
            JoinKind::Left => (left, right),
            JoinKind::Right => (right, left),
        };
        self.add(required, sides);
        sides.nullable.push(self.tree(from_ref(nullable)));
    }
}

fn join(kind: &str, mut outer: Json, mut inner: Json) -> Json {
    outer["Parent Relationship"] = json!("Outer");
    inner["Parent Relationship"] = json!("Inner");
    let outputs = [&outer, &inner].into_iter();
    let outputs = outputs.filter_map(|side| side["Output"].as_array());
    let output: Json = outputs.flatten().cloned().collect();
    let mut node = json!({"Node Type": "Join", "Join Type": kind});
    node["Output"] = output;
    node["Plans"] = Json::Array(vec![outer, inner]);
    node
}
