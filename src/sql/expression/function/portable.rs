//! The functions that a process other than a node can evaluate.
//!
//! Such a process has the settings and the times of a statement, and the stored schema. It has no
//! session, no users and no system relations.

use std::collections::HashSet;
use std::sync::LazyLock;

use super::definition::Definition;
use super::{Function, Volatility};

/// The topics whose functions use more of their context than the settings and the times.
const NODE_TOPICS: &[&[&[Definition]]] = &[
    super::acl::TABLES,
    super::comment::TABLES,
    super::definitions::TABLES,
    super::description::TABLES,
    super::effects::TABLES,
    super::monitor::TABLES,
    super::partition::TABLES,
    super::partition_hash::TABLES,
    super::privilege::TABLES,
    super::records::TABLES,
    super::routine_text::TABLES,
    super::row_address::TABLES,
    super::sequence::TABLES,
    super::system::TABLES,
    super::user_aggregate::TABLES,
    super::view::TABLES,
    super::xml::TABLES,
    &[
        super::information_schema::TABLE,
        super::input::TABLE,
        super::privilege::PARAMETERS,
        super::same_json::TABLE,
    ],
    &[super::monitor::STATEMENTS, super::trigram::TABLE],
];

/// The `sql_id` of each function in [`NODE_TOPICS`].
static NODE_FUNCTIONS: LazyLock<HashSet<String>> = LazyLock::new(|| {
    let definitions = NODE_TOPICS.iter().copied().flatten().copied().flatten();
    let functions = definitions.copied().flat_map(Definition::functions);
    functions.map(|function| function.sql_id).collect()
});

/// Whether a function has the same result in any process, unless it is called with or returns a
/// type whose values are [printed as names](crate::evaluate::cast::prints_names).
pub fn is_portable(function: &Function) -> bool {
    function.volatility != Volatility::Volatile
        && !function.calls_routine()
        && !NODE_FUNCTIONS.contains(&function.sql_id)
}
