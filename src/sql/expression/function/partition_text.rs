//! Partition keys and bounds as SQL, and the condition that the rows of a partition satisfy.

use std::cmp::Ordering;

use pyql_catalog::partition::{Bound, KeyPart, RangeDatum};
use pyql_catalog::schema::{Schema, Table};
use pyql_types::compare::compare;
use pyql_types::id::TableId;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

use super::quote::quote_identifier;
use crate::stored;

/// A part of a key as canonical text over the columns of its table.
pub fn part_text(table: &Table, part: &KeyPart, schema: &Schema) -> String {
    match part {
        KeyPart::Column(id) => {
            quote_identifier(table.column(*id).map_or("?", |column| &column.name))
        }
        KeyPart::Expression(sql, _) => stored::text(sql, Some(table), schema),
    }
}

/// Returns the bound of a partition as SQL: `FOR VALUES …` or `DEFAULT`.
pub fn bound_text(schema: &Schema, table: TableId, io: Io<'_>) -> Option<String> {
    let (parent, bound) = schema.partition_parent(table)?;
    let parts = parts_of(schema, parent)?;
    let limits = |limits: &[RangeDatum]| {
        let texts = limits.iter().zip(&parts).map(|(limit, part)| match limit {
            RangeDatum::Min => "MINVALUE".to_owned(),
            RangeDatum::Value(value) | RangeDatum::Collated { value, .. } => {
                part.literal(value, io)
            }
            RangeDatum::Max => "MAXVALUE".to_owned(),
        });
        texts.collect::<Vec<_>>().join(", ")
    };
    Some(match bound {
        Bound::Default => "DEFAULT".to_owned(),
        Bound::List(values) => {
            let values: Vec<_> = values
                .iter()
                .map(|value| parts[0].literal(value, io))
                .collect();
            format!("FOR VALUES IN ({})", values.join(", "))
        }
        Bound::Range(from, to) => format!("FOR VALUES FROM ({}) TO ({})", limits(from), limits(to)),
        Bound::Hash { modulus, remainder } => {
            format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})")
        }
    })
}

/// The condition for the rows of a partition as canonical text, with those of the partitions
/// above it. `None` if there is none.
pub fn condition_text(schema: &Schema, table: TableId) -> Option<String> {
    let mut terms = Vec::new();
    for id in schema.lineage(table) {
        terms.splice(0..0, own_terms(schema, id).unwrap_or_default());
    }
    (!terms.is_empty()).then(|| joined(terms, "AND"))
}

struct Part<'a> {
    text: String,
    ty: &'a Type,
}

fn parts_of(schema: &Schema, id: TableId) -> Option<Vec<Part<'_>>> {
    let table = schema.table(id)?;
    let parts = schema.partition_key(id)?.parts.iter().map(|part| Part {
        text: part_text(table, part, schema),
        ty: table.type_of_part(part),
    });
    Some(parts.collect())
}

fn own_terms(schema: &Schema, table: TableId) -> Option<Vec<String>> {
    let (parent, bound) = schema.partition_parent(table)?;
    let parts = parts_of(schema, parent)?;
    let mut terms: Vec<_> = parts.iter().map(Part::is_not_null).collect();
    match bound {
        Bound::List(values) => return Some(parts[0].is_listed(values)),
        Bound::Range(from, to) => terms.extend(in_range(&parts, from, to)),
        Bound::Hash { modulus, remainder } => {
            let key: Vec<_> = parts.iter().map(|part| part.text.as_str()).collect();
            let oid = parent.0;
            let key = key.join(", ");
            terms = vec![format!(
                "satisfies_hash_partition('{oid}'::oid, {modulus}, {remainder}, {key})"
            )];
        }
        Bound::Default => {
            let mut values = Vec::new();
            let mut ranges = Vec::new();
            for (_, other) in schema.partitions_of(parent) {
                match other {
                    Bound::List(listed) => values.extend_from_slice(listed),
                    Bound::Range(from, to) => ranges.push(match in_range(&parts, from, to) {
                        all if all.is_empty() => parts[0].is_not_null(),
                        all => joined(all, "AND"),
                    }),
                    _ => {}
                }
            }
            values.sort_by(compare);
            match (values.is_empty(), ranges.is_empty()) {
                (true, true) => return None,
                (true, false) => terms.push(joined(ranges, "OR")),
                (false, _) => terms = parts[0].is_listed(&values),
            }
            terms = vec![format!("(NOT {})", joined(terms, "AND"))];
        }
    }
    Some(terms)
}

/// The terms for a key without NULL.
fn in_range(parts: &[Part<'_>], from: &[RangeDatum], to: &[RangeDatum]) -> Vec<String> {
    let mut terms = Vec::new();
    for (part, (from, to)) in parts[..parts.len() - 1].iter().zip(from.iter().zip(to)) {
        match from.value() {
            Some(value) if from.compare(to) == Ordering::Equal => {
                terms.push(part.compared("=", value));
            }
            _ => break,
        }
    }
    let common = terms.len();
    for (limits, is_start) in [(from, true), (to, false)] {
        let ways = beyond(&parts[common..], &limits[common..], is_start);
        terms.extend((!ways.is_empty()).then(|| joined(ways, "OR")));
    }
    terms
}

/// The ways in which a key can be on the inner side of the start or the end of a range.
fn beyond(parts: &[Part<'_>], limits: &[RangeDatum], is_start: bool) -> Vec<String> {
    let mut ways = Vec::new();
    let mut equal = Vec::new();
    for (at, (part, value)) in parts
        .iter()
        .zip(limits.iter().map_while(RangeDatum::value))
        .enumerate()
    {
        let operator = match (is_start, limits.get(at + 1)) {
            (true, None | Some(RangeDatum::Min)) => ">=",
            (true, _) => ">",
            (false, Some(RangeDatum::Max)) => "<=",
            (false, _) => "<",
        };
        let terms = equal
            .iter()
            .cloned()
            .chain([part.compared(operator, value)]);
        ways.push(joined(terms.collect(), "AND"));
        equal.push(part.compared("=", value));
    }
    ways
}

fn joined(terms: Vec<String>, word: &str) -> String {
    match terms.as_slice() {
        [only] => only.clone(),
        _ => format!("({})", terms.join(&format!(" {word} "))),
    }
}

impl Part<'_> {
    fn is_not_null(&self) -> String {
        format!("({} IS NOT NULL)", self.text)
    }

    fn is_listed(&self, list: &[Value]) -> Vec<String> {
        let values: Vec<_> = list.iter().filter(|value| !value.is_null()).collect();
        let is_equal = match values[..] {
            [] => None,
            [_, _, ..] if !matches!(self.ty, Type::Array(_)) => {
                let items: Vec<_> = values.iter().map(|value| self.constant(value)).collect();
                Some(format!(
                    "({} = ANY (ARRAY[{}]))",
                    self.operand(),
                    items.join(", ")
                ))
            }
            _ => Some(joined(
                values
                    .iter()
                    .map(|value| self.compared("=", value))
                    .collect(),
                "OR",
            )),
        };
        if values.len() == list.len() {
            return [self.is_not_null()].into_iter().chain(is_equal).collect();
        }
        let is_null = format!("({} IS NULL)", self.text);
        vec![joined(
            [is_null].into_iter().chain(is_equal).collect(),
            "OR",
        )]
    }

    fn compared(&self, operator: &str, value: &Value) -> String {
        format!("({} {operator} {})", self.operand(), self.constant(value))
    }

    fn operand(&self) -> String {
        match self.ty {
            Type::Varchar(_) => format!("({})::text", self.text),
            _ => self.text.clone(),
        }
    }

    fn constant(&self, value: &Value) -> String {
        match self.literal(value, Io::stored()) {
            quoted if quoted.ends_with('\'') || self.ty.modifier() >= 0 => {
                format!("{quoted}::{}", self.ty)
            }
            bare => bare,
        }
    }

    /// Values have quotes unless their type is the one that they would get without.
    fn literal(&self, value: &Value, io: Io<'_>) -> String {
        match (value, self.ty) {
            (Value::Null, _) => "NULL".to_owned(),
            (Value::Bool(value), _) => value.to_string(),
            (Value::Int(number @ 0..), Type::Int4) => number.to_string(),
            _ => {
                let text = text::to_text(value, self.ty, io);
                let is_decimal = matches!(value, Value::Numeric(_)) && text.contains('.');
                if is_decimal && !text.starts_with('-') {
                    text
                } else {
                    format!("'{}'", text.replace('\'', "''"))
                }
            }
        }
    }
}
