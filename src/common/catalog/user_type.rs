//! Enums, domains and composite types as objects of a schema.
//!
//! Columns and other types contain copies of the definitions that they use, so that an engine
//! needs only a table to read its rows. ALTER TYPE replaces all copies.

use std::sync::Arc;

use pyql_macros::Msgpack;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::ty::Defined;
use serde::{Deserialize, Serialize};

use super::schema::{Column, FIRST_USER_OID, Namespace, PrimaryKey, Relation, Schema, Table};
use super::stored_sql::StoredSql;

/// A type of `CREATE TYPE` or `CREATE DOMAIN`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct UserType {
    /// The SQL schema that contains the object.
    pub namespace: Namespace,
    /// The oid, name and structure of the type.
    pub defined: Arc<Defined>,
    /// NOT NULL of a domain. Other types have no constraints and no default.
    pub not_null: bool,
    /// The `DEFAULT` of a domain.
    pub default: Option<StoredSql>,
    /// The `CHECK` constraints of a domain.
    pub checks: Vec<DomainCheck>,
}

/// A `CHECK` constraint of a domain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct DomainCheck {
    /// The oid in the system catalogs.
    pub id: ObjectId,
    /// The name of the constraint.
    pub name: String,
    /// The condition over the column `value`.
    pub expression: StoredSql,
    /// Whether the check is NOT VALID, so that older rows may violate it.
    pub not_valid: bool,
}

impl UserType {
    /// The oid in `pg_type`.
    pub fn id(&self) -> ObjectId {
        ObjectId(self.defined.oid)
    }

    /// The type as columns and expressions refer to it.
    pub fn ty(&self) -> Type {
        self.defined.ty()
    }

    /// The type of arrays of this type.
    pub fn array(&self) -> Type {
        Type::Array(Box::new(self.ty()))
    }

    /// The oid of the type's row in `pg_class`, if it is a composite type.
    pub fn relation(&self) -> Option<u32> {
        self.ty().is_composite().then_some(self.defined.oid + 2)
    }

    /// Whether the type has this oid in `pg_class`, and an attribute with this number.
    pub(crate) fn has_attribute(&self, relation: u32, number: u16) -> bool {
        self.relation() == Some(relation)
            && self
                .defined
                .attributes()
                .any(|attribute| attribute.0 == number)
    }

    /// The greatest oid that the type and its parts use.
    pub fn last_object(&self) -> ObjectId {
        let labels = self.defined.labels().iter().map(|label| label.oid);
        let parts = labels.chain(self.checks.iter().map(|check| check.id.0));
        ObjectId(parts.fold(self.defined.oid + 2, u32::max))
    }
}

impl Schema {
    /// The definition of a type, if the schema defines it.
    pub fn user_type(&self, ty: &Type) -> Option<&Arc<UserType>> {
        self.types.get(&ObjectId(ty.oid()))
    }

    /// Finds a user-defined type or domain in one namespace.
    pub fn user_type_named(&self, namespace: Namespace, name: &str) -> Option<&Arc<UserType>> {
        self.types
            .values()
            .find(|user_type| user_type.defined.name == name && user_type.namespace == namespace)
    }

    /// The defined type, or array of one, that a name means in these namespaces. `None` also
    /// if it means a built-in type.
    pub fn find_type(&self, searched: &[Namespace], name: &str) -> Option<Type> {
        let is_built_in = Type::named(name).is_some();
        let mut searched = searched
            .iter()
            .take_while(|namespace| !is_built_in || **namespace != Namespace::PgCatalog);
        searched.find_map(|namespace| match self.user_type_named(*namespace, name) {
            Some(found) => Some(found.ty()),
            None => Some(
                self.user_type_named(*namespace, name.strip_prefix('_')?)?
                    .array(),
            ),
        })
    }

    /// Like [`Schema::find_type`] for a name in a stored expression.
    pub fn stored_type(&self, path: &[String]) -> Option<Type> {
        match path {
            [name] => self
                .fixed_type(name)
                .or_else(|| self.find_type(&[Namespace::PgCatalog, Namespace::Public], name)),
            [namespace, name] => self.find_type(&[self.namespace_named(namespace)?], name),
            _ => None,
        }
    }

    /// Finds one of the [`Defined::fixed`] types, if its extension was created in any namespace.
    pub fn fixed_type(&self, name: &str) -> Option<Type> {
        let mut fixed = self
            .types
            .values()
            .take_while(|user_type| user_type.id().0 < FIRST_USER_OID);
        fixed
            .find(|user_type| user_type.defined.name == name)
            .map(|user_type| user_type.ty())
    }

    /// The built-in or defined type with this oid.
    pub fn type_with(&self, oid: u32) -> Option<Type> {
        let defined = |oid| self.types.get(&ObjectId(oid));
        Type::from_oid(oid)
            .or_else(|| Some(defined(oid)?.ty()))
            .or_else(|| Some(defined(oid.checked_sub(1)?)?.array()))
            .or_else(|| self.row_type_with(oid))
    }

    /// The default of a column, or else that of its domain.
    pub fn default_of<'a>(&'a self, column: &'a Column) -> Option<&'a StoredSql> {
        column
            .default
            .as_ref()
            .or_else(|| self.user_type(column.domain.as_ref()?)?.default.as_ref())
    }

    pub(super) fn composite_relations(&self) -> impl Iterator<Item = Relation<'_>> {
        self.types.values().filter_map(|user_type| {
            Some(Relation {
                oid: user_type.relation()?,
                namespace: &user_type.namespace,
                name: &user_type.defined.name,
            })
        })
    }
}

impl UserType {
    /// A table without a name, over whose only column the checks of a domain are bound.
    pub fn value_table(&self) -> Arc<Table> {
        let value = Column {
            domain: self.ty().parts().first().and_then(|over| over.as_domain()),
            ..Column::new(ColumnId(1), "value", self.ty().base())
        };
        Arc::new(Table {
            id: TableId(0),
            namespace: self.namespace,
            name: String::new(),
            columns: vec![value],
            next_column: 2,
            key: PrimaryKey::None,
            indexes: Vec::new(),
            foreign_keys: Vec::new(),
            checks: Vec::new(),
            is_stored_by_id: false,
        })
    }
}
