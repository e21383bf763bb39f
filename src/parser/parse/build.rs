//! Constructors for the nodes of expressions.

use crate::syntax::{Call, Expr, Name, Node, Path, Place};

pub(super) fn expr(place: Place, node: Node) -> Expr {
    Expr { place, node }
}

/// Returns a call of a function in `pg_catalog`.
pub(super) fn call(place: Place, name: &str, arguments: Vec<Expr>) -> Expr {
    let name = Name {
        text: name.to_owned(),
        place,
    };
    expr(
        place,
        Node::Call(Box::new(plain_call(vec![name], arguments, true))),
    )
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
    }
}
