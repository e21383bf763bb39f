//! Constructors for the nodes of expressions.

use crate::syntax::{Call, Expr, Location, Name, Node, Path};

pub(super) fn expr(location: Location, node: Node) -> Expr {
    Expr { location, node }
}

/// Returns a call of a function in `pg_catalog`.
pub(super) fn call(location: Location, name: &str, arguments: Vec<Expr>) -> Expr {
    let name = Name {
        text: name.to_owned(),
        location,
    };
    expr(
        location,
        Node::Call(Box::new(plain_call(vec![name], arguments, true))),
    )
}

/// A call of a built-in function that is printed like any other, although it was written with keywords.
pub(super) fn ordinary_call(location: Location, name: &str, arguments: Vec<Expr>) -> Expr {
    let text = name.to_owned();
    let call = plain_call(vec![Name { text, location }], arguments, false);
    expr(location, Node::Call(Box::new(call)))
}

pub(super) fn plain_call(name: Path, arguments: Vec<Expr>, has_keywords: bool) -> Call {
    Call {
        name,
        arguments,
        names: Vec::new(),
        star: false,
        distinct: false,
        variadic: false,
        has_keywords,
        order_by: Vec::new(),
        within: Vec::new(),
        filter: None,
        over: None,
        json: None,
    }
}
