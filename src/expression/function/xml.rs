//! The functions that check XML.

use pyql_base::error::Result;
use pyql_types::Value;
use pyql_types::packed::xml;

use super::arguments::text;
use super::definition::{Definition, scalar};

pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar("xml_is_well_formed", "text -> bool", |call, a| {
        let option = call.context.variables.get("xmloption");
        is_well_formed(
            a,
            option.is_some_and(|option| option.eq_ignore_ascii_case("document")),
        )
    })
    .stable(),
    scalar("xml_is_well_formed_content", "text -> bool", |_, a| {
        is_well_formed(a, false)
    }),
    scalar("xml_is_well_formed_document", "text -> bool", |_, a| {
        is_well_formed(a, true)
    }),
]];

fn is_well_formed(arguments: &[Value], as_document: bool) -> Result<Value> {
    xml::is_well_formed(text(&arguments[0])?, as_document).map(Value::Bool)
}
