//! The formats of EXPLAIN.
//!
//! Those for programs have the frame of PostgreSQL's, with one plan whose `Route` has the lines of
//! the format for people.

use pyql_parser::keywords::ExplainFormat;
use pyql_types::packed::Kind;
use pyql_types::{Row, Value};
use serde_json::json;

pub(crate) fn rows(lines: &[String], format: ExplainFormat) -> Vec<Row> {
    let first = lines.first().map_or("", String::as_str);
    let document = match format {
        ExplainFormat::Text => {
            return lines
                .iter()
                .map(|line| vec![Value::text(line.as_str())])
                .collect();
        }
        ExplainFormat::Json => {
            let plan = json!([{"Plan": {"Node Type": first, "Route": lines}}]);
            Value::Json(format!("{plan:#}").into())
        }
        ExplainFormat::Xml => Value::Packed(Kind::Xml, [Value::text(xml(first, lines))].into()),
        ExplainFormat::Yaml => Value::text(yaml(first, lines)),
    };
    vec![vec![document]]
}

fn xml(first: &str, lines: &[String]) -> String {
    let escaped = |text: &str| {
        text.replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
    };
    let items = lines
        .iter()
        .map(|line| format!("        <Item>{}</Item>\n", escaped(line)));
    format!(
        "<explain xmlns=\"http://www.postgresql.org/2009/explain\">\n  <Query>\n    <Plan>\n      \
         <Node-Type>{}</Node-Type>\n      <Route>\n{}      </Route>\n    </Plan>\n  </Query>\n</explain>",
        escaped(first),
        items.into_iter().collect::<String>()
    )
}

/// A string of JSON is also one of YAML.
fn yaml(first: &str, lines: &[String]) -> String {
    let items = lines
        .iter()
        .map(|line| format!("\n      - {}", json!(line)));
    format!(
        "- Plan: \n    Node Type: {}\n    Route: {}",
        json!(first),
        items.into_iter().collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_escaped() {
        let lines = ["a < \"b\" & c".to_owned()];
        assert!(xml("", &lines).contains("<Item>a &lt; \"b\" &amp; c</Item>"));
        assert!(yaml("", &lines).ends_with("Route: \n      - \"a < \\\"b\\\" & c\""));
    }
}
