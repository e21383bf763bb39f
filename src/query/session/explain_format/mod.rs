//! The formats of EXPLAIN.
//!
//! Those for programs have PostgreSQL's frame and keys. Their plan is an [outline], whose `Route`
//! has the lines of the format for people.

mod outline;

use pyql_catalog::schema::Schema;
use pyql_parser::keywords::ExplainFormat;
use pyql_plan::Plan;
use pyql_types::packed::Kind;
use pyql_types::{Row, Value};
use serde_json::{Value as Json, json};

/// The result of EXPLAIN for a plan that has these lines.
pub(crate) fn rows(
    lines: &[String],
    format: ExplainFormat,
    plan: &Plan,
    schema: &Schema,
) -> Vec<Row> {
    formatted(lines, format, || {
        let mut root = outline::of(plan, schema, estimated_rows(lines));
        root["Route"] = json!(lines);
        json!({"Plan": root})
    })
}

/// The result of EXPLAIN EXECUTE for a statement that has no plan, such as CALL.
pub(crate) fn of_utility(format: ExplainFormat) -> Vec<Row> {
    let line = "Utility statements have no plan structure".to_owned();
    formatted(&[line], format, || json!("Utility Statement"))
}

fn formatted(lines: &[String], format: ExplainFormat, query: impl FnOnce() -> Json) -> Vec<Row> {
    let document = match format {
        ExplainFormat::Text => {
            return lines
                .iter()
                .map(|line| vec![Value::text(line.as_str())])
                .collect();
        }
        ExplainFormat::Json => Value::Json(format!("{:#}", json!([query()])).into()),
        ExplainFormat::Xml => {
            let text = format!(
                "<explain xmlns=\"http://www.postgresql.org/2009/explain\">\n{}</explain>",
                xml("Query", &query(), 1)
            );
            Value::Packed(Kind::Xml, [Value::text(text)].into())
        }
        ExplainFormat::Yaml => Value::text(yaml(&json!([query()]), 0).trim_start()),
    };
    vec![vec![document]]
}

/// The first estimate in the lines of a plan. A server sends its plan only as text, and our
/// optimizer prints the same form.
fn estimated_rows(lines: &[String]) -> Option<u64> {
    lines.iter().find_map(|line| {
        let (_, estimates) = line.rsplit_once("  (cost=")?;
        let (_, rows) = estimates.split_once(" rows=")?;
        rows.split([' ', ')']).next()?.parse().ok()
    })
}

/// The lines of an element.
fn xml(key: &str, value: &Json, depth: usize) -> String {
    let indent = "  ".repeat(depth);
    let tag = key.replace(' ', "-");
    let children: String = match value {
        Json::Object(fields) => (fields.iter())
            .map(|(key, value)| xml(key, value, depth + 1))
            .collect(),
        Json::Array(items) => (items.iter())
            .map(|item| {
                xml(
                    if item.is_object() { "Plan" } else { "Item" },
                    item,
                    depth + 1,
                )
            })
            .collect(),
        Json::String(text) => {
            let text = text
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;");
            return format!("{indent}<{tag}>{text}</{tag}>\n");
        }
        other => return format!("{indent}<{tag}>{other}</{tag}>\n"),
    };
    format!("{indent}<{tag}>\n{children}{indent}</{tag}>\n")
}

/// The text after a key or a dash. A scalar of JSON is also one of YAML.
fn yaml(value: &Json, depth: usize) -> String {
    let indent = "  ".repeat(depth);
    match value {
        Json::Object(fields) => (fields.iter())
            .map(|(key, value)| format!("\n{indent}{key}: {}", yaml(value, depth + 1)))
            .collect(),
        Json::Array(items) => (items.iter())
            .map(|item| format!("\n{indent}- {}", yaml(item, depth + 1).trim_start()))
            .collect(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_nest_and_escape() {
        let query = json!({"Plan": {"Plan Rows": 1, "Route": ["a < \"b\" & c"]}});
        assert_eq!(
            xml("Plan", &query["Plan"], 0),
            "<Plan>\n  <Plan-Rows>1</Plan-Rows>\n  <Route>\n    \
             <Item>a &lt; \"b\" &amp; c</Item>\n  </Route>\n</Plan>\n"
        );
        assert_eq!(
            yaml(&json!([query]), 0),
            "\n- Plan: \n    Plan Rows: 1\n    Route: \n      - \"a < \\\"b\\\" & c\""
        );
    }

    #[test]
    fn the_first_estimate_counts() {
        let lines = [
            "Limit",
            "  ->  Sort  (cost=1.00..2.50 rows=46 width=4) (actual rows=3 loops=1)",
            "  ->  Seq Scan on a  (cost=0.00..1.00 rows=100)",
        ]
        .map(str::to_owned);
        assert_eq!(estimated_rows(&lines), Some(46));
        assert_eq!(estimated_rows(&lines[2..]), Some(100));
        assert_eq!(estimated_rows(&lines[..1]), None);
    }
}
