//! The labels of enums, and the dependencies of and on defined types.

use super::catalog_oid::{CLASS, CONSTRAINT, EXTENSION, NAMESPACE, TYPE};
use crate::plan::function::names;
use crate::plan::parse::casts;
use crate::system::CatalogView;
use crate::system::relation::Rows;
use crate::system::value::{letter, oid};
use crate::types::Type;
use crate::types::ty::Shape;
use crate::types::{Row, Value, label};

pub(crate) fn labels(view: &CatalogView) -> Rows {
    let mut rows = Vec::new();
    for user in view.schema.types.values() {
        let mut labels: Vec<_> = user.defined.labels().iter().collect();
        labels.sort_by_key(|it| it.oid);
        rows.extend(labels.iter().map(|it| {
            vec![
                oid(it.oid),
                oid(user.defined.oid),
                Value::Float(f32::from_bits(it.sort_order).into()),
                Value::text(label::text(&it.value)),
            ]
        }));
    }
    Rows::new(&["oid", "enumtypid", "enumsortorder", "enumlabel"], rows)
}

/// Rows of `pg_depend`, by which pg_dump orders the types.
pub(super) fn dependencies(view: &CatalogView) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut add = |(class, object, number): (u32, u32, u16), (on_class, on): (u32, u32), kind| {
        // Nothing is recorded for built-in types.
        if on_class != TYPE || Type::from_oid(on).is_none() {
            rows.push(vec![
                oid(class),
                oid(object),
                Value::Int(number.into()),
                oid(on_class),
                oid(on),
                Value::Int(0),
                letter(kind),
            ]);
        }
    };
    for user in view.schema.types.values() {
        let (own, it) = ((TYPE, user.defined.oid, 0), (TYPE, user.defined.oid));
        add(own, (NAMESPACE, user.namespace.oid()), 'n');
        add((TYPE, user.array().oid(), 0), it, 'i');
        if let Some(extension) = view
            .schema
            .extensions
            .get(&user.defined.name)
            .filter(|_| user.ty().is_of_extension())
        {
            add(own, (EXTENSION, extension.id.0), 'e');
        }
        if let Shape::Domain(over) = &user.defined.shape {
            add(own, (TYPE, over.oid()), 'n');
        }
        for check in &user.checks {
            add((CONSTRAINT, check.id.0, 0), it, 'a');
        }
        for text in user
            .checks
            .iter()
            .map(|it| &it.expression)
            .chain(&user.default)
        {
            for cast in casts::find(text).unwrap_or_default() {
                if let Some(ty) = view.schema.stored_type(&cast.path) {
                    add(own, (TYPE, ty.oid()), 'n');
                } else if let Some((name, _)) = cast.literal
                    && cast.path == ["regclass"]
                    && let Ok(Some(relation)) = names::stored_relation_oid(&name, &view.context)
                {
                    add(own, (CLASS, relation), 'n');
                }
            }
        }
        if let Some(relation) = user.relation() {
            add((CLASS, relation, 0), it, 'i');
            for (number, _, ty) in user.defined.attributes() {
                add((CLASS, relation, number), (TYPE, ty.oid()), 'n');
            }
        }
    }
    for table in view.schema.visible_tables() {
        for column in &table.columns {
            add(
                (CLASS, table.id.0, column.id.0),
                (TYPE, column.declared().oid()),
                'n',
            );
        }
    }
    rows
}
