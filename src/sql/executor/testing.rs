//! Queries and tables for tests.

#![allow(clippy::unwrap_used)] // It is only compiled for tests.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::schema::{Column, Namespace, PrimaryKey, Schema, Table};
use pyql_expression::context::Context;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query::{Body, Distinct, From, OutputColumn, Query, RelationId, Select};
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::{Numeric, Type, Value};

/// A context with default settings and an empty schema.
pub fn context() -> Arc<Context> {
    context_of(Arc::new(Schema::empty()))
}

/// A context with default settings and this schema.
pub fn context_of(schema: Arc<Schema>) -> Arc<Context> {
    Arc::new(constant_context(&schema))
}

/// The table `t`, with an integer, a text and a numeric column.
pub fn table() -> Arc<Table> {
    let columns = [
        ("id", Type::Int4),
        ("na\"me", Type::Text),
        ("n", Type::NUMERIC),
    ];
    table_of(16384, "t", &columns)
}

/// A table whose first column is the primary key.
pub fn table_of(id: u32, name: &str, columns: &[(&str, Type)]) -> Arc<Table> {
    let column = |(number, (name, ty)): (u16, &(&str, Type))| Column {
        not_null: number == 1,
        ..Column::new(ColumnId(number), *name, ty.clone())
    };
    Arc::new(Table {
        id: TableId(id),
        namespace: Namespace::Public,
        name: name.to_owned(),
        columns: (1..).zip(columns).map(column).collect(),
        next_column: columns.len() as u16 + 1,
        key: PrimaryKey::Declared {
            id: ObjectId(id + 1),
            name: format!("{name}_pkey"),
            columns: vec![ColumnId(1)],
            include: Vec::new(),
        },
        indexes: Vec::new(),
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        is_stored_by_id: false,
    })
}

/// The relation by which test expressions refer to `t`.
pub const T: RelationId = RelationId(0);

/// The integer column of `t`.
pub fn id() -> Expression {
    Expression::column(T, 0, Type::Int4)
}

/// The text column of `t`, whose name needs quoting.
pub fn name() -> Expression {
    Expression::column(T, 1, Type::Text)
}

/// The numeric column of `t`.
pub fn number() -> Expression {
    Expression::column(T, 2, Type::NUMERIC)
}

/// A constant of type `integer`.
pub fn int(value: i64) -> Expression {
    Expression::constant(Value::Int(value), Type::Int4)
}

/// A constant of type `numeric`. Panics if the text is not a number.
pub fn decimal(text: &str) -> Expression {
    Expression::constant(Value::Numeric(Numeric::parse(text).unwrap()), Type::NUMERIC)
}

/// Applies a binary operator such as `+`. Panics if there is none for the types.
pub fn operate(symbol: &str, left: Expression, right: Expression) -> Expression {
    let types = [left.ty.clone(), right.ty.clone()];
    let resolved = resolve::operator(symbol, &types).unwrap();
    Expression {
        kind: ExpressionKind::Call {
            function: resolved.function,
            arguments: vec![left, right],
        },
        ty: resolved.result,
    }
}

/// `SELECT projection FROM t`.
pub fn select(projection: Vec<Expression>) -> Select {
    let alias = "t".to_owned();
    Select {
        distinct: Distinct::No,
        projection,
        from: vec![From::Table {
            relation: T,
            table: table(),
            alias,
        }],
        filter: None,
        group_by: Vec::new(),
        grouped: false,
        having: None,
    }
}

/// A query that consists of one SELECT.
pub fn query(select: Select) -> Query {
    let column = |expression: &Expression| OutputColumn {
        name: "?column?".to_owned(),
        ty: expression.ty.clone(),
        collation: Default::default(),
        origin: None,
        domain: None,
    };
    Query {
        with: Vec::new(),
        columns: select.projection.iter().map(column).collect(),
        body: Body::Select(Box::new(select)),
        order_by: Vec::new(),
        limit: None,
        offset: None,
        locks: Vec::new(),
    }
}
