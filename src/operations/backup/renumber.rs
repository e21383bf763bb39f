//! Gives restored relations ids that their data cluster has never used.
//!
//! Engines and the leader know tables, indexes and sequences by their ids, and rely on that.
//! Types, routines and namespaces keep theirs, which drivers remember.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::inheritance::Inheritance;
use pyql_catalog::named::{NamedObject, ObjectDefinition};
use pyql_catalog::object_privileges::ObjectPrivileges;
use pyql_catalog::partition::Partitioning;
use pyql_catalog::properties::Properties;
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::{CommentTarget, PrimaryKey, Schema, Sequence, Table, View, ViewKind};
use pyql_catalog::user_type::UserType;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::ty::{Defined, Shape};

use super::changes::owned;
use super::check::IDS_END;

/// The new ids of relations, constraints and row types by their old ones.
pub(super) struct Renumbering(BTreeMap<u32, u32>);

impl Renumbering {
    /// Nothing changes if `target` has never had an id of these relations.
    pub(super) fn new(schema: &Schema, target: &Schema) -> Result<Renumbering> {
        let first = relation_ids(schema).into_iter().next();
        if first.is_none_or(|first| first >= target.next_object) {
            return Ok(Renumbering(BTreeMap::new()));
        }
        Renumbering::keeping(schema, target, &BTreeMap::new())
    }

    /// The relations in `kept` get the ids that they have in `target`.
    pub(super) fn keeping(
        schema: &Schema,
        target: &Schema,
        kept: &BTreeMap<u32, u32>,
    ) -> Result<Renumbering> {
        let old = relation_ids(schema);
        let first = schema.next_object.max(target.next_object);
        if first as usize + old.len() > IDS_END as usize {
            let message = "the database has no ids left; restore under a new name";
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let new = old.into_iter().filter(|id| !kept.contains_key(id));
        let mut ids = Renumbering(new.zip(first..).chain(kept.clone()).collect());
        for table in schema.tables.values().chain(schema.view_headings()) {
            let new = ids.heading(table).row_type_oid();
            if let Some((old, new)) = table.row_type_oid().zip(new) {
                ids.0.extend([(old, new), (old + 1, new + 1)]);
            }
        }
        Ok(ids)
    }

    fn oid(&self, oid: u32) -> u32 {
        self.0.get(&oid).copied().unwrap_or(oid)
    }

    pub(super) fn table(&self, id: TableId) -> TableId {
        TableId(self.oid(id.0))
    }

    pub(super) fn object(&self, id: ObjectId) -> ObjectId {
        ObjectId(self.oid(id.0))
    }

    pub(super) fn schema(&self, old: &Schema) -> Schema {
        let table = |id: &TableId| self.table(*id);
        let object = |id: &ObjectId| self.object(*id);
        let target = |on: &CommentTarget| match *on {
            CommentTarget::Relation(id) => CommentTarget::Relation(self.object(id)),
            CommentTarget::Constraint(id) => CommentTarget::Constraint(self.object(id)),
            CommentTarget::Column(id, column) => CommentTarget::Column(self.table(id), column),
            other => other,
        };
        let Ok(old) = old.try_map_sql::<!>(&|sql, _| Ok(sql.with_relations(|oid| self.oid(oid))));
        Schema {
            tables: map(old.tables.iter(), table, |table| {
                Arc::new(self.heading(table))
            }),
            views: map(&old.views, table, |view| Arc::new(self.view(view))),
            sequences: map(old.sequences.iter(), object, |sequence| {
                Arc::new(self.sequence(sequence))
            }),
            routines: map(&old.routines, object, |routine| {
                Arc::new(self.routine(routine))
            }),
            objects: map(
                &old.objects,
                |id| *id,
                |object| Arc::new(self.named(object)),
            ),
            types: map(
                &old.types,
                |id| *id,
                |user_type| {
                    Arc::new(UserType {
                        defined: self.defined(&user_type.defined),
                        ..owned(user_type)
                    })
                },
            ),
            triggers: map(&old.triggers, table, Vec::clone),
            disabled_triggers: old.disabled_triggers.iter().map(table).collect(),
            partitioning: map(&old.partitioning, table, |partitioning| {
                Arc::new(self.partitioning(partitioning))
            }),
            comments: map(&old.comments, target, Arc::clone),
            properties: map(&old.properties, target, |properties| {
                self.properties(properties)
            }),
            privileges: map(
                &old.privileges,
                |oid| self.oid(*oid),
                |privileges| Arc::new(self.privileges(privileges)),
            ),
            authors: map(&old.authors, |oid| self.oid(*oid), Clone::clone),
            originals: map(&old.originals, table, Arc::clone),
            ..old
        }
    }

    fn heading(&self, old: &Arc<Table>) -> Table {
        let mut table = owned(old);
        table.id = self.table(table.id);
        for column in &mut table.columns {
            column.ty = self.ty(&column.ty);
            column.domain = column.domain.as_ref().map(|domain| self.ty(domain));
        }
        let key = match &mut table.key {
            PrimaryKey::Declared { id, .. } | PrimaryKey::Hidden { sequence: id, .. } => Some(id),
            PrimaryKey::None => None,
        };
        let identities = table
            .columns
            .iter_mut()
            .filter_map(|column| column.identity.as_mut());
        let ids = identities.map(|identity| &mut identity.sequence).chain(key);
        let ids = ids.chain(table.indexes.iter_mut().map(|index| &mut index.id));
        for id in ids.chain(table.checks.iter_mut().map(|check| &mut check.id)) {
            *id = self.object(*id);
        }
        for key in &mut table.foreign_keys {
            (key.id, key.parent) = (self.object(key.id), self.table(key.parent));
        }
        table
    }

    /// Gives the row types within a type their new oids.
    fn ty(&self, old: &Type) -> Type {
        match old {
            Type::Array(element) => Type::Array(Box::new(self.ty(element))),
            Type::Defined(defined) => Type::Defined(self.defined(defined)),
            other => other.clone(),
        }
    }

    fn defined(&self, old: &Arc<Defined>) -> Arc<Defined> {
        let attribute =
            |(number, name, ty): (u16, &str, &Type)| (number, name.to_owned(), self.ty(ty));
        let shape = match &old.shape {
            Shape::Domain(over) => Shape::Domain(self.ty(over)),
            Shape::Composite { .. } => Shape::composite(old.attributes().map(attribute).collect()),
            _ => return Arc::clone(old),
        };
        Arc::new(Defined {
            oid: self.oid(old.oid),
            shape,
            ..owned(old)
        })
    }

    fn named(&self, old: &Arc<NamedObject>) -> NamedObject {
        let mut object = owned(old);
        match &mut object.definition {
            ObjectDefinition::Statistics(statistics) => {
                statistics.table = self.table(statistics.table)
            }
            ObjectDefinition::Operator(operator) => {
                operator.left = operator.left.map(|ty| self.oid(ty));
                operator.right = self.oid(operator.right);
            }
            ObjectDefinition::Cast(cast) => {
                cast.from = self.oid(cast.from);
                cast.to = self.oid(cast.to);
            }
            _ => {}
        }
        object
    }

    fn view(&self, old: &Arc<View>) -> View {
        let mut view = owned(old);
        (view.id, view.rule) = (self.table(view.id), self.object(view.rule));
        if let ViewKind::Plain(heading) = &mut view.kind {
            *heading = Arc::new(self.heading(heading));
        }
        self.dependencies(&mut view.uses, &mut view.types);
        view.attributes = old
            .attributes
            .iter()
            .map(|attribute| (self.oid(attribute.0), attribute.1))
            .collect();
        view.keys = old.keys.iter().map(|key| self.object(*key)).collect();
        if let Ok(base) = &mut view.base {
            base.relation = self.table(base.relation);
        }
        view
    }

    fn dependencies(
        &self,
        uses: &mut BTreeMap<u32, BTreeSet<ColumnId>>,
        types: &mut BTreeSet<u32>,
    ) {
        *uses = map(&*uses, |oid| self.oid(*oid), BTreeSet::clone);
        *types = types.iter().map(|oid| self.oid(*oid)).collect();
    }

    fn sequence(&self, old: &Arc<Sequence>) -> Sequence {
        Sequence {
            id: self.object(old.id),
            owner: old.owner.map(|(table, column)| (self.table(table), column)),
            ..owned(old)
        }
    }

    fn routine(&self, old: &Arc<Routine>) -> Routine {
        let mut routine = owned(old);
        let state = routine
            .aggregate
            .as_mut()
            .map(|aggregate| &mut aggregate.state);
        let parameters = routine
            .parameters
            .iter_mut()
            .map(|parameter| &mut parameter.ty);
        for ty in parameters.chain([&mut routine.result]).chain(state) {
            *ty = self.oid(*ty);
        }
        for statement in routine.statements_mut() {
            self.dependencies(&mut statement.uses, &mut statement.types);
            statement.keys = statement.keys.iter().map(|id| self.object(*id)).collect();
        }
        routine
    }

    fn partitioning(&self, old: &Partitioning) -> Partitioning {
        let object = |id: &ObjectId| self.object(*id);
        Partitioning {
            key: old.key.clone(),
            parent: old
                .parent
                .clone()
                .map(|(table, bound)| (self.table(table), bound)),
            inherited: map(&old.inherited, object, object),
            inheritance: Inheritance {
                parent: old.inheritance.parent.map(|parent| self.table(parent)),
                other_parents: (old.inheritance.other_parents.iter())
                    .map(|parent| self.table(*parent))
                    .collect(),
                merged_checks: old.inheritance.merged_checks.iter().map(object).collect(),
                ..old.inheritance.clone()
            },
        }
    }

    fn properties(&self, old: &Properties) -> Properties {
        let index = |id: Option<ObjectId>| id.map(|id| self.object(id));
        Properties {
            replica_identity: old.replica_identity.map(|(kind, id)| (kind, index(id))),
            clustered_on: index(old.clustered_on),
            ..old.clone()
        }
    }

    fn privileges(&self, old: &Arc<ObjectPrivileges>) -> ObjectPrivileges {
        let mut privileges = owned(old);
        for policy in &mut privileges.policies {
            for condition in policy.using.iter_mut().chain(&mut policy.check) {
                self.dependencies(&mut condition.uses, &mut condition.types);
            }
        }
        privileges
    }
}

/// The ids that a restore replaces.
pub(super) fn relation_ids(schema: &Schema) -> BTreeSet<u32> {
    let parts = schema.tables.values().flat_map(|table| table.objects());
    let relations = schema.tables.keys().chain(schema.views.keys());
    let others = parts.chain(schema.sequences.keys().copied()).map(|id| id.0);
    // A schema reserves only the id of a view's rule, which must therefore stay above the view's own.
    let rules = schema.views.values().map(|view| view.rule.0);
    relations
        .map(|id| id.0)
        .chain(others)
        .chain(rules)
        .collect()
}

fn map<'a, K: 'a, V: 'a, M: FromIterator<(K, V)>>(
    old: impl IntoIterator<Item = (&'a K, &'a V)>,
    key: impl Fn(&K) -> K,
    value: impl Fn(&V) -> V,
) -> M {
    old.into_iter()
        .map(|entry| (key(entry.0), value(entry.1)))
        .collect()
}
