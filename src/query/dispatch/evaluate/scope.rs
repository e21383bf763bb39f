//! The columns and parameters that expressions can use while rows are written.

use pyql_expression::evaluate::Scope;
use pyql_expression::query::RelationId;
use pyql_types::Value;

/// Rows of several relations, single columns of others, and parameters.
pub(crate) struct WriteScope<'a> {
    pub relations: &'a [(RelationId, &'a [Value])],
    pub others: &'a [((RelationId, usize), Value)],
    pub parameters: &'a [Value],
}

impl Scope for WriteScope<'_> {
    fn column(&self, relation: RelationId, column: usize) -> Option<&Value> {
        let own = self.relations.iter().find(|(id, _)| *id == relation);
        match own {
            Some((_, row)) => row.get(column),
            None => {
                let other = self
                    .others
                    .iter()
                    .find(|(source, _)| *source == (relation, column));
                other.map(|(_, value)| value)
            }
        }
    }

    fn parameter(&self, index: usize) -> Option<&Value> {
        self.parameters.get(index)
    }
}
