//! The row types of tables and views. They are derived from the current columns. Columns and types that have
//! one hold a copy, which the planner renews.

use std::sync::Arc;

use pyql_types::Type;
use pyql_types::id::{TEMPORARY_IDS, TableId};
use pyql_types::ty::{Defined, Shape};

use super::schema::{Namespace, Schema, Table};

/// The first oid of row types. Each relation has two, the second for the array type.
const FIRST_OID: u32 = 1 << 28;

/// How many ids of stored relations have row types, and how many of temporary ones.
const IDS_MAX: u32 = 1 << 26;

impl Table {
    /// The oid of the relation's row type; `None` for a system relation.
    pub fn row_type_oid(&self) -> Option<u32> {
        let (first, number) = match self.id.0.checked_sub(TEMPORARY_IDS.start) {
            Some(number) => (IDS_MAX, number),
            None => (0, self.id.0),
        };
        (number < IDS_MAX && !self.namespace.is_system()).then(|| FIRST_OID + 2 * (first + number))
    }

    /// The composite type of the visible columns; `None` if the relation has no row type.
    pub fn row_type(&self) -> Option<Type> {
        let fields = self
            .visible()
            .map(|(_, column)| (column.id.0, column.name.clone(), column.declared().clone()));
        Some(Type::Defined(Arc::new(Defined {
            oid: self.row_type_oid()?,
            name: self.name.clone(),
            stored_name: self.flat_name().into_owned(),
            shape: Shape::composite(fields.collect()),
        })))
    }
}

impl Schema {
    /// The table or view whose row type, or the array of it, has this oid.
    pub fn table_of_type(&self, oid: u32) -> Option<&Arc<Table>> {
        let number = oid.checked_sub(FIRST_OID)? / 2;
        let id = number
            .checked_sub(IDS_MAX)
            .map_or(number, |offset| offset + TEMPORARY_IDS.start);
        self.heading(TableId(id))
            .filter(|heading| heading.row_type_oid().is_some())
    }

    /// The row type of the table or view with this name.
    pub fn row_type_named(&self, namespace: Namespace, name: &str) -> Option<Type> {
        self.table_named(namespace, name)
            .or_else(|| self.view_named(namespace, name))?
            .row_type()
    }

    pub(super) fn row_type_with(&self, oid: u32) -> Option<Type> {
        let ty = self.table_of_type(oid)?.row_type()?;
        Some(if ty.oid() == oid {
            ty
        } else {
            Type::Array(Box::new(ty))
        })
    }
}
