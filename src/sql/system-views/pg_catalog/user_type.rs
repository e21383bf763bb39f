//! The labels of enums.

use pyql_types::{Value, label};

use crate::CatalogView;
use crate::relation::SparseRows;
use crate::value::oid;

pub(super) fn labels(view: &CatalogView) -> SparseRows {
    let mut rows = Vec::new();
    for user in view.schema.types.values() {
        let mut labels: Vec<_> = user.defined.labels().iter().collect();
        labels.sort_by_key(|label| label.oid);
        rows.extend(labels.iter().map(|label| {
            vec![
                oid(label.oid),
                oid(user.defined.oid),
                Value::Float(f32::from_bits(label.sort_order).into()),
                Value::text(label::text(&label.value)),
            ]
        }));
    }
    SparseRows::new(&["oid", "enumtypid", "enumsortorder", "enumlabel"], rows)
}
