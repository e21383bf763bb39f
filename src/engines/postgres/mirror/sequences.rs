//! Gives the sequences of a released mirror their positions.

use pyql_catalog::SequenceValues;
use pyql_catalog::schema::{Column, Schema, Sequence, Table};
use pyql_catalog::stored_sql::ObjectRef;
use pyql_expression::function::string::quote_literal;
use pyql_types::name::quote;

/// The statement that lets a sequence continue where it is in the data cluster.
pub(super) fn set_position(
    sequence: &Sequence,
    values: &SequenceValues,
    schema: &Schema,
) -> Option<String> {
    let Some(value) = values.get(&sequence.id) else {
        return position(sequence, schema);
    };
    let name = quote_literal(&sequence.qualified());
    Some(format!(
        "SELECT pg_catalog.setval({name}, {}, {})",
        value.last_value, value.is_called
    ))
}

/// The columns that a sequence numbers, each with its table.
fn columns_of<'s>(sequence: &Sequence, schema: &'s Schema) -> Vec<(&'s Table, &'s Column)> {
    let object = ObjectRef::Relation(sequence.id.0);
    let tables = schema.tables.values();
    let columns = tables.flat_map(|table| table.columns.iter().map(move |column| (table, column)));
    let uses = columns.filter(|(table, column)| {
        let identity = column.identity.as_ref();
        sequence.owner == Some((table.id, column.id))
            || identity.is_some_and(|identity| identity.sequence == sequence.id)
            || column.default.iter().any(|sql| sql.depends_on(object))
    });
    uses.map(|(table, column)| (&**table, column)).collect()
}

/// Advances a sequence whose position is unknown past the numbers in its columns. Its limit is more
/// likely a special value than a number that it has given.
fn position(sequence: &Sequence, schema: &Schema) -> Option<String> {
    let (last, beyond) = if sequence.increment > 0 {
        ("max", ">=")
    } else {
        ("min", "<=")
    };
    let columns = columns_of(sequence, schema).into_iter();
    let found = columns
        .filter(|(_, column)| column.ty.is_integer())
        .map(|(table, column)| {
            let name = quote(&column.name);
            format!(
                "SELECT {last}({name}) AS n FROM {} WHERE {name} >= {} AND {name} < {}",
                table.qualified(),
                sequence.min,
                sequence.max
            )
        });
    let found = found.collect::<Vec<_>>().join(" UNION ALL ");
    (!found.is_empty()).then(|| {
        let sequence = sequence.qualified();
        let name = quote_literal(&sequence);
        format!(
            "SELECT setval({name}, {last}(n)) FROM ({found}) AS found, {sequence} \
             WHERE n {beyond} last_value"
        )
    })
}
