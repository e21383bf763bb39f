//! The oids of functions and operators. Those that exist in PostgreSQL have the
//! same oids there.
//!
//! In addition to the functions of this system, `oids.txt` lists those that the
//! catalogs name for types, casts, access methods, languages and text search. Clients look them up,
//! but nobody calls them. Each line has the oid, the oid of the operator or 0,
//! the signature and, if this system does not implement the function, its
//! result type.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::LazyLock;

use pyql_types::id::{ColumnId, TableId};

use super::{Function, FunctionRef, registry};

/// The first oid for functions that PostgreSQL does not have.
const FIRST_OWN: u32 = 15_000;

static OIDS: LazyLock<Oids> = LazyLock::new(Oids::new);

struct Oids {
    by_signature: HashMap<String, (u32, u32)>,
    by_oid: BTreeMap<u32, String>,
    /// Each list is in ascending order.
    by_name: HashMap<String, Vec<u32>>,
    support: Vec<TypeFunction>,
    /// See [`omits_defaults`].
    shortened: HashSet<u32>,
    functions: HashMap<i64, FunctionRef>,
    /// The function of each operator.
    operators: HashMap<i64, FunctionRef>,
}

/// An input, output or similar function of a type, which exists only by name.
pub struct TypeFunction {
    /// The oid in `pg_proc`.
    pub oid: u32,
    /// The name, such as `int4in`.
    pub name: &'static str,
    /// The names of the argument types.
    pub arguments: Vec<&'static str>,
    /// The name of the result type.
    pub result: &'static str,
}

/// Returns the oid of a function.
pub fn of(function: &Function) -> u32 {
    let found = OIDS.by_signature.get(&function.signature());
    found.map_or(0, |(oid, _)| *oid)
}

/// Whether a function is only a way to call one of PostgreSQL's without its last arguments, which
/// have defaults. The catalogs do not list it.
pub fn omits_defaults(function: &Function) -> bool {
    OIDS.shortened.contains(&of(function))
}

/// Returns the oid of the operator that calls a function.
pub fn operator(function: &Function) -> u32 {
    match OIDS.by_signature.get(&function.signature()) {
        Some((oid, 0)) => *oid,
        Some((_, operator)) => *operator,
        None => 0,
    }
}

/// Finds an implemented function by its oid.
pub fn function(oid: i64) -> Option<FunctionRef> {
    OIDS.functions.get(&oid).copied()
}

/// Finds the function that an operator calls.
pub(crate) fn operator_function(oid: i64) -> Option<FunctionRef> {
    OIDS.operators.get(&oid).copied()
}

/// The oid of a column default, which has no id here. It is computed from the
/// ids of the table and column and lies above the range of other oids.
pub fn of_default(table: TableId, column: ColumnId) -> u32 {
    const ABOVE: u32 = 0x8000_0000;
    ABOVE | (table.0 << 11) | u32::from(column.0)
}

/// Returns the functions that this system lists but does not implement.
pub fn support() -> &'static [TypeFunction] {
    &OIDS.support
}

/// Returns the name of a function as regproc prints it.
pub fn name(oid: u32) -> Option<&'static str> {
    OIDS.by_oid.get(&oid).map(|signature| named_in(signature))
}

/// Returns the name and argument types of a function as regprocedure prints
/// them.
pub fn signature(oid: u32) -> Option<&'static str> {
    OIDS.by_oid.get(&oid).map(String::as_str)
}

/// Returns the oids of the functions with this name.
pub fn named(name: &str) -> Vec<u32> {
    OIDS.by_name.get(name).cloned().unwrap_or_default()
}

/// Whether several of the functions that PostgreSQL has too have this name.
pub(crate) fn is_overloaded(name: &str) -> bool {
    named(name).iter().filter(|oid| **oid < FIRST_OWN).count() > 1
}

fn named_in(signature: &str) -> &str {
    signature.split('(').next().unwrap_or_default()
}

impl Oids {
    fn new() -> Oids {
        let mut oids = Oids {
            by_signature: HashMap::new(),
            by_oid: BTreeMap::new(),
            by_name: HashMap::new(),
            support: Vec::new(),
            shortened: HashSet::new(),
            functions: HashMap::new(),
            operators: HashMap::new(),
        };
        for line in include_str!("oids.txt").lines() {
            oids.add(line)
                .unwrap_or_else(|| unreachable!("the list is constant: {line}"));
        }
        let mut own = FIRST_OWN;
        for function in registry::all().filter(|function| !registry::spreads_operator(function)) {
            let signature = function.signature();
            if !oids.by_signature.contains_key(&signature) {
                oids.by_signature.insert(signature.clone(), (own, 0));
                oids.by_oid.insert(own, signature.clone());
                own += 1;
            }
            let (oid, operator) = oids.by_signature[&signature];
            oids.functions.insert(oid.into(), function);
            if function.operator.is_some() {
                let operator = if operator == 0 { oid } else { operator };
                oids.operators.insert(operator.into(), function);
            }
        }
        // PostgreSQL's functions come first, since they have the lower oids.
        for (oid, signature) in &oids.by_oid {
            let named = oids
                .by_name
                .entry(named_in(signature).to_owned())
                .or_default();
            let is_longer = |other: &u32| {
                let rest = oids.by_oid[other].strip_prefix(signature.trim_end_matches(')'));
                *other < FIRST_OWN
                    && rest.is_some_and(|rest| rest.starts_with(',') || signature.ends_with("()"))
            };
            let is_plain = |function: &FunctionRef| {
                function.operator.is_none()
                    && !function.is_aggregate()
                    && !function.is_ordered_set()
            };
            if *oid >= FIRST_OWN
                && named.iter().any(is_longer)
                && oids.functions.get(&i64::from(*oid)).is_some_and(is_plain)
            {
                oids.shortened.insert(*oid);
            } else {
                named.push(*oid);
            }
        }
        oids
    }

    fn add(&mut self, line: &'static str) -> Option<()> {
        let (oid, rest) = line.split_once(' ')?;
        let (operator, rest) = rest.split_once(' ')?;
        let oid = oid.parse().ok()?;
        let operator = operator.parse().ok()?;
        let close = rest.rfind(')')?;
        let signature = &rest[..=close];
        let result = rest[close + 1..].trim();
        let (name, arguments) = rest[..close].split_once('(')?;
        if !result.is_empty() {
            let arguments = arguments.split(',').filter(|argument| !argument.is_empty());
            self.support.push(TypeFunction {
                oid,
                name,
                arguments: arguments.collect(),
                result,
            });
        }
        self.by_oid.insert(oid, signature.to_owned());
        self.by_signature
            .insert(signature.to_owned(), (oid, operator));
        Some(())
    }
}
