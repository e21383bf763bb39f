//! Names of output columns.

use pyql_parser::syntax::{Expr, Location, Node, Query, QueryBody};

/// PostgreSQL's name for an output column without a name.
pub const UNNAMED: &str = "?column?";

/// Returns the name of the output column for an expression.
pub fn name_of(expr: &Expr) -> String {
    find(expr).map_or_else(|| UNNAMED.to_owned(), |(name, _)| name)
}

/// Returns the location where an expression starts. PostgreSQL reports this
/// position for errors about the whole expression.
pub fn start(expr: &Expr) -> Location {
    let inner = match &expr.node {
        Node::Operator { left, .. } => left.as_deref(),
        Node::Cast { operand, .. }
        | Node::IsNull { operand, .. }
        | Node::IsTruth { operand, .. }
        | Node::Between { operand, .. }
        | Node::InList { operand, .. }
        | Node::InQuery { operand, .. }
        | Node::Like { operand, .. }
        | Node::Subscript { operand, .. }
        | Node::Slice { operand, .. }
        | Node::Slices { operand, .. }
        | Node::Field { operand, .. }
        | Node::Collate { operand, .. } => Some(operand.as_ref()),
        Node::IsDistinct { left, .. } | Node::Quantified { left, .. } => Some(left.as_ref()),
        _ => None,
    };
    match inner {
        Some(inner) => start(inner).min(expr.location),
        None => expr.location,
    }
}

/// Returns the location of each output column of a query, as far as its syntax
/// tells.
pub(crate) fn column_locations(query: &Query, count: usize) -> Vec<Location> {
    let known: Vec<Location> = match &query.body {
        QueryBody::Select(select) => {
            let targets = select.targets.iter();
            targets.map(|target| start(&target.expr)).collect()
        }
        QueryBody::Values(rows) => rows.first().into_iter().flatten().map(start).collect(),
        QueryBody::SetOperation { left, .. } => column_locations(left, count),
    };
    let fallback = known.first().copied().unwrap_or(query.location);
    let exact = known.len() == count;
    let location = |at: usize| if exact { known[at] } else { fallback };
    (0..count).map(location).collect()
}

/// Returns the name and whether it is a strong one. A cast replaces a weak name
/// by that of its type.
fn find(expr: &Expr) -> Option<(String, bool)> {
    let good = |name: &str| Some((name.to_owned(), true));
    match &expr.node {
        Node::Column(path) => path.last().and_then(|name| good(&name.text)),
        Node::Field {
            field: Some(field), ..
        } => good(&field.text),
        _ if expr.json_kind().is_some_and(|kind| kind.is_test()) => None,
        Node::Call(call) => call.name.last().and_then(|name| good(&name.text)),
        Node::Grouping(_) => good("grouping"),
        Node::Special { name, .. } => good(name),
        Node::Coalesce(_) => good("coalesce"),
        Node::NullIf(..) => good("nullif"),
        Node::Extreme { greatest, .. } => good(if *greatest { "greatest" } else { "least" }),
        Node::Exists(_) => good("exists"),
        Node::Array(_) | Node::ArrayQuery(_) => good("array"),
        Node::Row(_) => good("row"),
        // The type of a bit string literal is not written.
        Node::Cast { operand, ty } if ty.location == operand.location && ty.path == ["bit"] => None,
        Node::Cast { operand, ty } => match find(operand) {
            Some((name, true)) => Some((name, true)),
            _ => ty.path.last().map(|name| (name.clone(), false)),
        },
        Node::Case { otherwise, .. } => match otherwise.as_deref().and_then(find) {
            Some((name, true)) => Some((name, true)),
            _ => Some(("case".to_owned(), false)),
        },
        Node::Subscript { operand, .. }
        | Node::Slice { operand, .. }
        | Node::Slices { operand, .. }
        | Node::Collate { operand, .. } => find(operand),
        Node::Scalar(query) => Some((column_name(query), true)),
        _ => None,
    }
}

/// Returns the name of a query's first column, as far as its syntax tells.
fn column_name(query: &Query) -> String {
    match &query.body {
        QueryBody::Select(select) => match select.targets.first() {
            Some(target) => match &target.alias {
                Some(alias) => alias.text.clone(),
                None => name_of(&target.expr),
            },
            None => UNNAMED.to_owned(),
        },
        QueryBody::Values(_) => "column1".to_owned(),
        QueryBody::SetOperation { left, .. } => column_name(left),
    }
}
