//! The functions of PostgreSQL that return the rows of a system relation, as items of FROM.

use pyql_base::error::Result;
use pyql_parser::parse;
use pyql_parser::syntax::{Alias, Expr, Node, Query};

/// The name of each function, its columns and its relation.
const LISTINGS: [(&str, &str, &str); 5] = [
    (
        "pg_available_extensions",
        "name, default_version, comment",
        "pg_available_extensions",
    ),
    ("pg_lock_status", "*", "pg_locks"),
    ("pg_show_all_settings", "*", "pg_settings"),
    ("pg_timezone_abbrevs", "*", "pg_timezone_abbrevs"),
    ("pg_timezone_names", "*", "pg_timezone_names"),
];

/// Returns the query for a call of such a function, and its alias.
pub(crate) fn query_for(call: &Expr) -> Result<Option<(Query, Alias)>> {
    let Node::Call(call) = &call.node else {
        return Ok(None);
    };
    let name = match call.name.as_slice() {
        _ if !call.arguments.is_empty() => return Ok(None),
        [schema, name] if schema.text == "pg_catalog" => name,
        [name] => name,
        _ => return Ok(None),
    };
    let Some((_, columns, relation)) = LISTINGS.iter().find(|listing| listing.0 == name.text)
    else {
        return Ok(None);
    };
    let alias = Alias {
        name: name.clone(),
        columns: Vec::new(),
        types: Vec::new(),
    };
    let query = parse::parse_query(&format!("SELECT {columns} FROM pg_catalog.{relation}"))?;
    Ok(Some((query, alias)))
}
