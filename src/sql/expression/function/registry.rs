//! The registry of all functions, by name, by operator and by `sql_id`.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Function, FunctionRef, Volatility, topics};

static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::new);

/// Follows the `sql_id` of a function that [applies a jsonpath](applies_jsonpath) in a plan that a
/// node of 0.6.0 sends.
const JSONPATH_SUFFIX: &str = "_v0_5";

struct Registry {
    functions: Vec<Function>,
    by_name: HashMap<&'static str, Vec<usize>>,
    by_operator: HashMap<&'static str, Vec<usize>>,
    by_sql_id: HashMap<String, usize>,
}

/// Returns all functions, operators and aggregates.
pub fn all() -> impl Iterator<Item = FunctionRef> {
    let registry: &'static Registry = &REGISTRY;
    registry.functions.iter().map(FunctionRef)
}

/// Returns the functions with this name.
pub fn named(name: &str) -> impl Iterator<Item = FunctionRef> {
    pick(REGISTRY.by_name.get(name))
}

/// Returns the functions that an operator can stand for, including prefix
/// operators.
pub fn operators(symbol: &str) -> impl Iterator<Item = FunctionRef> {
    pick(REGISTRY.by_operator.get(symbol))
}

/// Whether a function is the variadic form of an operator's function, which takes an array. The
/// catalogs list only the latter, since to PostgreSQL both are one function.
pub fn spreads_operator(function: &Function) -> bool {
    function.variadic && named(function.name).any(|other| other.operator.is_some())
}

/// Finds an overload by its unique name, such as `int4pl_int4_int4`.
pub fn by_sql_id(sql_id: &str) -> Option<FunctionRef> {
    pick(REGISTRY.by_sql_id.get(sql_id).map(std::slice::from_ref)).next()
}

/// Whether this is an immutable function or operator that applies a jsonpath.
pub(crate) fn applies_jsonpath(function: &Function) -> bool {
    function.name.starts_with("jsonb_path_") && function.volatility == Volatility::Immutable
}

impl Serialize for FunctionRef {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.sql_id.serialize(to)
    }
}

impl<'a> Deserialize<'a> for FunctionRef {
    fn deserialize<D: Deserializer<'a>>(from: D) -> Result<FunctionRef, D::Error> {
        let sql_id = String::deserialize(from)?;
        let found = by_sql_id(sql_id.strip_suffix(JSONPATH_SUFFIX).unwrap_or(&sql_id));
        found.ok_or_else(|| serde::de::Error::custom("an unknown function"))
    }
}

fn pick<'a>(
    indexes: Option<&'a (impl AsRef<[usize]> + ?Sized + 'a)>,
) -> impl Iterator<Item = FunctionRef> + 'a {
    let registry: &'static Registry = &REGISTRY;
    let indexes = indexes.map(AsRef::as_ref).unwrap_or_default();
    indexes
        .iter()
        .filter_map(|index| registry.functions.get(*index))
        .map(FunctionRef)
}

impl Registry {
    fn new() -> Registry {
        let mut registry = Registry {
            functions: topics::functions(),
            by_name: HashMap::new(),
            by_operator: HashMap::new(),
            by_sql_id: HashMap::new(),
        };
        for (index, function) in registry.functions.iter().enumerate() {
            registry
                .by_name
                .entry(function.name)
                .or_default()
                .push(index);
            if let Some(symbol) = function.operator {
                registry.by_operator.entry(symbol).or_default().push(index);
            }
            registry.by_sql_id.insert(function.sql_id.clone(), index);
        }
        registry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_unique() {
        assert_eq!(
            REGISTRY.by_sql_id.len(),
            REGISTRY.functions.len(),
            "{:?}",
            {
                let mut ids: Vec<_> = all().map(|f| f.sql_id.clone()).collect();
                ids.sort();
                ids.windows(2)
                    .filter(|pair| pair[0] == pair[1])
                    .map(|pair| pair[0].clone())
                    .collect::<Vec<_>>()
            }
        );
        assert!(by_sql_id("int4pl_int4_int4").is_some());
    }
}
