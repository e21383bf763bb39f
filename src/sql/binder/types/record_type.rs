//! The type of a record with known fields, the limits on its size, and the row type of a table that
//! it may stand for.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Type;

/// The names and types of a record's fields.
pub(crate) type Fields = Arc<[(String, Type)]>;

/// The maximum nesting depth of rows, which is that of the encoding of values.
const MAX_ROW_DEPTH: usize = 30;

/// The maximum number of fields of a row, including those of the rows in it.
/// Without a limit, a row that contains another one twice could double it with
/// each level.
const MAX_ROW_FIELDS: usize = 10_000;

/// The whole rows of tables and views in a statement.
///
/// Such a row is bound as a record, which every replica can build without knowing the table's type.
/// Its list of fields is shared by the types of all expressions that pass the row on, and so tells
/// it from another record with equal fields.
#[derive(Default)]
pub(crate) struct WholeRows(Vec<(Fields, Type)>);

impl WholeRows {
    /// Returns the list of fields by which rows of a table's type are recognised.
    pub(crate) fn fields(&mut self, fields: Fields, declared: Type) -> Fields {
        let is_same =
            |known: &&(Fields, Type)| known.1.oid() == declared.oid() && known.0 == fields;
        if let Some((known, _)) = self.0.iter().find(is_same) {
            return known.clone();
        }
        self.0.push((fields.clone(), declared));
        fields
    }

    /// The type that PostgreSQL reports for such a value, if it is a whole row or an array of them.
    pub(crate) fn declared(&self, ty: &Type) -> Option<Type> {
        match ty {
            Type::Row(fields) => {
                let found = self.0.iter().find(|(known, _)| Arc::ptr_eq(known, fields));
                found.map(|(_, declared)| declared.clone())
            }
            Type::Array(element) => Some(Type::Array(Box::new(self.declared(element)?))),
            _ => None,
        }
    }
}

/// Returns the type of a row with these fields. Fails with 54001 if it is too large.
pub fn row_type(fields: Fields) -> Result<Type> {
    let mut left = MAX_ROW_FIELDS;
    let message = match row_depth(&fields, &mut left) {
        depth if depth > MAX_ROW_DEPTH => format!("rows nest more than {MAX_ROW_DEPTH} deep"),
        _ if left == 0 => format!("a row has more than {MAX_ROW_FIELDS} fields"),
        _ => return Ok(Type::Row(fields)),
    };
    Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message))
}

/// Returns the nesting depth of a row with these fields. `left` is the number
/// of fields that may still be visited.
fn row_depth(fields: &[(String, Type)], left: &mut usize) -> usize {
    let mut deepest = 0;
    for (_, ty) in fields {
        *left = left.saturating_sub(1);
        let mut ty = ty;
        while let Type::Array(element) = ty {
            ty = element;
        }
        if let (Type::Row(fields), true) = (ty, *left > 0) {
            deepest = deepest.max(row_depth(fields, left));
        }
    }
    deepest + 1
}
