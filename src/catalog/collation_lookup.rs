//! Finds the collations of a schema and of its indexes, and applies changes to them.

use std::sync::Arc;

use pyql_types::Type;
use pyql_types::collation::Collator;
use pyql_types::id::{ColumnId, ObjectId};

use super::collation::{Collation, CollationChange, Definition, UserCollation};
use super::schema::{CommentTarget, FIRST_USER_OID, Index, Namespace, Schema, Table};

impl Schema {
    /// Whether no object was ever created. The locale is then the one in the directory.
    pub fn is_new(&self) -> bool {
        self.next_object == FIRST_USER_OID && self.locale.is_none()
    }

    pub fn all_collations(&self) -> impl Iterator<Item = Collation> {
        Collation::built_in().chain(self.collations.keys().map(|id| Collation::Other(id.0)))
    }

    pub fn collation_named(&self, namespace: Namespace, name: &str) -> Option<Collation> {
        if namespace == Namespace::PgCatalog {
            return Collation::built_in_named(name);
        }
        let mut all = self.collations.values();
        let found = all.find(|it| it.namespace == namespace && it.name == name)?;
        Some(Collation::Other(found.id.0))
    }

    pub fn user_collation(&self, collation: Collation) -> Option<&Arc<UserCollation>> {
        self.collations.get(&ObjectId(collation.oid()))
    }

    /// The namespace and the name of a collation, if it exists.
    pub fn collation_path(&self, collation: Collation) -> Option<(Namespace, &str)> {
        match self.user_collation(collation) {
            Some(own) => Some((own.namespace, &own.name)),
            None => Some((Namespace::PgCatalog, collation.built_in_name()?)),
        }
    }

    /// `None` for the default, and if the collation does not exist.
    pub fn collation_definition(&self, collation: Collation) -> Option<Definition> {
        let own = self
            .user_collation(collation)
            .map(|it| it.definition.clone());
        own.or_else(|| collation.built_in_definition())
    }

    /// The collation that a column or its domain was declared with.
    pub fn column_collation(&self, table: &Table, column: ColumnId) -> Option<Collation> {
        let recorded = || {
            self.properties_of(CommentTarget::Column(table.id, column))
                .collation
        };
        let column = table.column(column)?;
        let own = column.collation.or_else(recorded);
        own.or_else(|| self.type_collation(column.declared()))
    }

    pub fn type_collation(&self, ty: &Type) -> Option<Collation> {
        self.properties_of(CommentTarget::Type(ObjectId(ty.element().oid())))
            .collation
    }

    pub(super) fn change_collations(&mut self, change: &CollationChange) {
        match change {
            CollationChange::Put(collation) => {
                self.use_object(collation.id);
                let shared = Arc::new(UserCollation::clone(collation));
                self.collations.insert(collation.id, shared);
            }
            CollationChange::Drop(id) => drop(self.collations.remove(id)),
            CollationChange::Locale(locale) => self.locale.clone_from(locale),
        }
    }
}

impl Index {
    /// Whether a file needs a table of entries to search the index, or to follow its order.
    pub fn needs_entries(&self) -> bool {
        !self.is_plain_tree() || self.is_collated()
    }

    /// How the column at a position is compared, unless by bytes.
    pub fn collator(&self, position: usize) -> Option<&Collator> {
        self.options.collators.get(position)?.as_ref()
    }

    /// Whether the index has the keys of a collation.
    pub fn is_collated(&self) -> bool {
        !self.options.collators.is_empty()
    }

    /// Whether the index takes some different texts as equal.
    pub fn is_nondeterministic(&self) -> bool {
        let mut collators = self.options.collators.iter().flatten();
        collators.any(|it| !it.is_deterministic)
    }
}
