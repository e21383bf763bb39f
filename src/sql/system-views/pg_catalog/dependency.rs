//! `pg_depend`, by which pg_dump orders its output and tools show what an object needs.
//!
//! DROP does not use it: it finds the dependents in the schema itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::collation::Collation;
use pyql_catalog::extension::OWN_EXTENSION;
use pyql_catalog::named::ObjectKind;
use pyql_catalog::partition::KeyPart;
use pyql_catalog::routine::Language;
use pyql_catalog::schema::{FIRST_USER_OID, IndexKey, Namespace, Table};
use pyql_catalog::stored_sql::{ObjectRef, StoredSql};
use pyql_expression::binding;
use pyql_expression::function::oids;
use pyql_expression::function::search::dictionary::UNACCENT_OID;
use pyql_expression::procedure::Procedure;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::ty::Shape;

use super::catalog_oid::{
    CLASS, CONSTRAINT, DEFAULT, DEFAULT_PRIVILEGES, EXTENSION, FUNCTION, LANGUAGE, NAMESPACE,
    OPERATOR_CLASS, POLICY, RULE, TRIGGER, TYPE,
};
use super::extension::members;
use super::partition::links;
use crate::object::{self, CatalogIndex};
use crate::relation::SparseRows;
use crate::value::{letter, oid};
use crate::{CatalogView, columns_in, used_columns};

/// The oid of a catalog, that of an object in it, and the number of a column or 0.
type ObjectAddress = (u32, u32, u16);

/// The values of `deptype`. They tell whether and how an object is dropped with the one it needs.
const NORMAL: char = 'n';
const AUTOMATIC: char = 'a';
const INTERNAL: char = 'i';
const MEMBER: char = 'e';
/// The `deptype` of a partition's index, constraint or trigger on that of the parent table.
const INHERITED: char = 'P';
const OF_PARTITION: char = 'S';

pub(super) fn dependencies(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "classid",
        "objid",
        "objsubid",
        "refclassid",
        "refobjid",
        "refobjsubid",
        "deptype",
    ];
    let mut found = Dependencies {
        view,
        all: BTreeSet::new(),
    };
    for relation in object::tables(view) {
        let table = Arc::new(relation.table.clone());
        found.table(&table);
        found.constraints(&table);
        object::indexes(&table)
            .iter()
            .for_each(|index| found.index(&table, index));
        found.triggers(&table);
        found.policies(&table);
    }
    found.partitions();
    found.sequences();
    found.views();
    found.types();
    found.routines();
    found.extensions();
    found.named_objects();
    for (id, defaults) in &view.schema.default_grants {
        if let Some(namespace) = defaults.namespace {
            found.add(
                (DEFAULT_PRIVILEGES, id.0, 0),
                (NAMESPACE, namespace, 0),
                AUTOMATIC,
            );
        }
    }
    let rows = found.all.into_iter().map(|(of, on, kind)| {
        let oids = [of.0, of.1, of.2.into(), on.0, on.1, on.2.into()];
        oids.into_iter().map(oid).chain([letter(kind)]).collect()
    });
    SparseRows::new(COLUMNS, rows.collect())
}

struct Dependencies<'a> {
    view: &'a CatalogView,
    all: BTreeSet<(ObjectAddress, ObjectAddress, char)>,
}

impl Dependencies<'_> {
    fn add(&mut self, of: ObjectAddress, on: ObjectAddress, kind: char) {
        self.all.insert((of, on, kind));
    }

    fn in_namespace(&mut self, of: ObjectAddress, namespace: Namespace) {
        self.add(of, (NAMESPACE, namespace.oid(), 0), NORMAL);
    }

    /// Records a dependency on a type, unless it is built in.
    fn on_type(&mut self, of: ObjectAddress, ty: u32) {
        let is_of_extension = || {
            self.view
                .schema
                .type_with(ty)
                .is_some_and(|ty| ty.element().is_of_extension())
        };
        if ty >= FIRST_USER_OID || is_of_extension() {
            self.add(of, (TYPE, ty, 0), NORMAL);
        }
    }

    fn on_columns<'a>(
        &mut self,
        of: ObjectAddress,
        table: u32,
        columns: impl IntoIterator<Item = &'a ColumnId>,
        kind: char,
    ) {
        for column in columns {
            self.add(of, (CLASS, table, column.0), kind);
        }
    }

    /// Like [`Dependencies::on_columns`], but on the whole relation if there are none.
    fn on_relation<'a>(
        &mut self,
        of: ObjectAddress,
        table: u32,
        columns: impl IntoIterator<Item = &'a ColumnId>,
        kind: char,
    ) {
        let mut columns = columns.into_iter().peekable();
        match columns.peek() {
            Some(_) => self.on_columns(of, table, columns, kind),
            None => self.add(of, (CLASS, table, 0), kind),
        }
    }

    /// Records dependencies on the objects that a stored expression names.
    fn on_text(&mut self, of: ObjectAddress, sql: &StoredSql) {
        for object in sql.dependencies() {
            let catalog = match object {
                ObjectRef::Relation(_) => CLASS,
                ObjectRef::Type(_) => TYPE,
                ObjectRef::Routine(_) => FUNCTION,
                ObjectRef::Namespace(_) => NAMESPACE,
                ObjectRef::Named(id) => match self.view.schema.objects.get(&id) {
                    Some(object) => object.kind().catalog().1,
                    None => continue,
                },
            };
            self.add(of, (catalog, object.oid(), 0), NORMAL);
        }
    }

    /// Records dependencies on the objects and columns that an expression over a table names.
    fn on_expression(
        &mut self,
        of: ObjectAddress,
        table: &Arc<Table>,
        text: &StoredSql,
        kind: char,
    ) {
        self.on_columns(of, table.id.0, &used_columns(table, text), kind);
        self.on_text(of, text);
    }

    /// Records the dependencies of a table or view and of its row type, columns and defaults.
    fn table(&mut self, table: &Arc<Table>) {
        let own = (CLASS, table.id.0, 0);
        self.in_namespace(own, table.namespace);
        if let Some(ty) = table.row_type() {
            self.add((TYPE, ty.oid(), 0), own, INTERNAL);
            self.add((TYPE, ty.array_oid(), 0), (TYPE, ty.oid(), 0), INTERNAL);
        }
        for (_, column) in table.visible() {
            let address = (CLASS, table.id.0, column.id.0);
            let default = (DEFAULT, oids::of_default(table.id, column.id), 0);
            self.on_type(address, column.declared().oid());
            if let Some(text) = &column.generated {
                self.add(default, address, INTERNAL);
                self.on_expression(default, table, text, NORMAL);
            } else if let Some(text) = &column.default {
                self.add(default, address, AUTOMATIC);
                self.on_text(default, text);
            }
        }
        let key = self.view.schema.partition_key(table.id);
        for part in key.into_iter().flat_map(|key| &key.parts) {
            let columns = match part {
                KeyPart::Column(id) => vec![*id],
                KeyPart::Expression(text, ty) => {
                    self.on_type(own, ty.oid());
                    self.on_text(own, text);
                    used_columns(table, text)
                }
            };
            for column in columns {
                self.add((CLASS, table.id.0, column.0), own, INTERNAL);
            }
        }
    }

    fn constraints(&mut self, table: &Arc<Table>) {
        for check in &table.checks {
            let own = (CONSTRAINT, check.id.0, 0);
            let used = used_columns(table, &check.expression);
            self.on_relation(own, table.id.0, &used, AUTOMATIC);
            self.on_columns(own, table.id.0, &used, NORMAL);
            self.on_text(own, &check.expression);
        }
        for key in &table.foreign_keys {
            let own = (CONSTRAINT, key.id.0, 0);
            self.on_columns(own, table.id.0, &key.columns, AUTOMATIC);
            self.on_columns(own, key.parent.0, &key.parent_columns, NORMAL);
            self.inherited(own, table.id);
            if let Some(index) = object::referenced_index(&self.view.schema, key) {
                self.add(own, (CLASS, index.id.0, 0), NORMAL);
            }
        }
    }

    fn index(&mut self, table: &Arc<Table>, index: &CatalogIndex<'_>) {
        let own = (CLASS, index.id.0, 0);
        let constraint = (CONSTRAINT, index.id.0, 0);
        let mut columns = index.include.to_vec();
        for (at, column) in index.columns.iter().enumerate() {
            match &column.key {
                IndexKey::Column(id) => columns.push(*id),
                IndexKey::Expression(text, _) => self.on_expression(own, table, text, AUTOMATIC),
            }
            if let Some(class) = index
                .class(table, at)
                .filter(|class| class.extension.is_some())
            {
                self.add(own, (OPERATOR_CLASS, class.oid, 0), NORMAL);
            }
        }
        if let Some(text) = index.predicate {
            self.on_expression(own, table, text, AUTOMATIC);
        }
        if index.constraint {
            self.add(own, constraint, INTERNAL);
            self.inherited(constraint, table.id);
        }
        let holder = if index.constraint { constraint } else { own };
        self.on_relation(holder, table.id.0, &columns, AUTOMATIC);
    }

    fn triggers(&mut self, table: &Arc<Table>) {
        for trigger in self.view.schema.triggers_of(table.id) {
            let own = (TRIGGER, trigger.id.0, 0);
            self.add(own, (CLASS, table.id.0, 0), AUTOMATIC);
            self.on_columns(own, table.id.0, &trigger.columns, NORMAL);
            self.inherited(own, table.id);
            if !trigger.calls_built_in() {
                self.add(own, (FUNCTION, trigger.routine.0, 0), NORMAL);
            }
            if let Some(text) = &trigger.condition {
                self.on_text(own, text);
                if let Ok(bound) = binding::trigger_condition(text, table, &self.view.binding()) {
                    self.on_columns(own, table.id.0, &columns_in(&bound, table), NORMAL);
                }
            }
        }
    }

    fn policies(&mut self, table: &Table) {
        for policy in &self.view.schema.privileges_of(table.id.0).policies {
            let own = (POLICY, policy.id.0, 0);
            self.add(own, (CLASS, table.id.0, 0), AUTOMATIC);
            for condition in policy.using.iter().chain(&policy.check) {
                self.on_text(own, &condition.query);
                for (relation, columns) in &condition.uses {
                    if *relation != table.id.0 || !columns.is_empty() {
                        self.on_relation(own, *relation, columns, NORMAL);
                    }
                }
            }
        }
    }

    /// Records the dependencies of a constraint or trigger that a partition has inherited.
    fn inherited(&mut self, own: ObjectAddress, table: TableId) {
        let mut lineage = self.view.schema.object_lineage(table, ObjectId(own.1));
        if let Some((_, origin)) = lineage.nth(1) {
            self.add(own, (own.0, origin.0, 0), INHERITED);
            self.add(own, (CLASS, table.0, 0), OF_PARTITION);
        }
    }

    fn partitions(&mut self) {
        for (id, parent, table) in links(&self.view.schema) {
            let own = (CLASS, id, 0);
            let parent = (CLASS, parent, 0);
            if self.view.schema.is_inheritor(TableId(id)) {
                self.add(own, parent, NORMAL);
            } else if id == table {
                self.add(own, parent, AUTOMATIC);
            } else {
                self.add(own, parent, INHERITED);
                self.add(own, (CLASS, table, 0), OF_PARTITION);
            }
        }
    }

    fn sequences(&mut self) {
        let schema = &self.view.schema;
        for sequence in object::sequences(schema) {
            let own = (CLASS, sequence.id.0, 0);
            self.in_namespace(own, sequence.namespace);
            if let Some((table, column)) = sequence.owner
                && let Some(column) = schema.table(table).and_then(|table| table.column(column))
            {
                let identity = column.identity.as_ref();
                let is_identity = identity.is_some_and(|identity| identity.sequence == sequence.id);
                let kind = if is_identity { INTERNAL } else { AUTOMATIC };
                self.add(own, (CLASS, table.0, column.id.0), kind);
            }
        }
    }

    /// Records that the rule of each view depends on the view and on what its query uses.
    fn views(&mut self) {
        let schema = &self.view.schema;
        for view in schema.views.values() {
            let own = (RULE, view.rule.0, 0);
            self.add(own, (CLASS, view.id.0, 0), INTERNAL);
            for (relation, columns) in &view.uses {
                self.on_relation(own, *relation, columns, NORMAL);
            }
            for (ty, number) in &view.attributes {
                let user = schema.type_with(*ty).and_then(|ty| schema.user_type(&ty));
                if let Some(relation) = user.and_then(|user_type| user_type.relation()) {
                    self.add(own, (CLASS, relation, *number), NORMAL);
                }
            }
            view.keys
                .iter()
                .for_each(|id| self.add(own, (CONSTRAINT, id.0, 0), NORMAL));
            self.on_text(own, &view.query);
            // The columns themselves depend on their types.
            let columns = schema
                .heading(view.id)
                .map_or(&[][..], |heading| &heading.columns);
            let is_other = |ty: &&u32| columns.iter().all(|column| column.declared().oid() != **ty);
            view.types
                .iter()
                .filter(is_other)
                .for_each(|ty| self.on_type(own, *ty));
        }
    }

    fn types(&mut self) {
        let schema = &self.view.schema;
        // A server's built-in types, such as polygon, are pinned, and so have no dependencies.
        let types = schema.types.values();
        for user in types
            .filter(|user| user.namespace != Namespace::PgCatalog || user.ty().is_of_extension())
        {
            let own = (TYPE, user.defined.oid, 0);
            self.in_namespace(own, user.namespace);
            self.add((TYPE, user.array().oid(), 0), own, INTERNAL);
            let mut extensions = schema.extensions.iter();
            if let Some((_, extension)) = extensions.find(|own| user.ty().is_member_of(own.0)) {
                self.add(own, (EXTENSION, extension.id.0, 0), MEMBER);
            }
            match &user.defined.shape {
                Shape::Domain(over) => self.on_type(own, over.oid()),
                Shape::Multirange(range) => self.add(own, (TYPE, range.oid(), 0), INTERNAL),
                _ => {}
            }
            user.default
                .iter()
                .for_each(|default| self.on_text(own, default));
            for check in &user.checks {
                self.add((CONSTRAINT, check.id.0, 0), own, AUTOMATIC);
                self.on_text((CONSTRAINT, check.id.0, 0), &check.expression);
            }
            if let Some(relation) = user.relation() {
                self.add((CLASS, relation, 0), own, INTERNAL);
                for (number, _, ty) in user.defined.attributes() {
                    self.on_type((CLASS, relation, number), ty.oid());
                }
            }
        }
    }

    fn named_objects(&mut self) {
        let schema = &self.view.schema;
        for object in schema.objects.values() {
            let own = (object.kind().catalog().1, object.id.0, 0);
            if object.cast().is_none() {
                self.in_namespace(own, object.namespace);
            }
            for ty in object.types() {
                self.on_type(own, ty);
            }
            if let Some(function) = object.function() {
                self.add(own, (FUNCTION, function.0, 0), NORMAL);
            }
            for oid in object
                .dictionaries()
                .filter(|dictionary| *dictionary >= FIRST_USER_OID || *dictionary == UNACCENT_OID)
            {
                self.add(
                    own,
                    (ObjectKind::SearchDictionary.catalog().1, oid, 0),
                    NORMAL,
                );
            }
            if let Some(statistics) = object.statistics() {
                self.on_columns(
                    own,
                    statistics.table.0,
                    &statistics.used_columns().collect::<Vec<_>>(),
                    AUTOMATIC,
                );
                statistics
                    .expressions
                    .iter()
                    .for_each(|sql| self.on_text(own, sql));
            }
            let is_it = |collation: Option<Collation>| {
                collation.is_some_and(|collation| collation.oid() == own.1)
            };
            for table in schema.visible_tables() {
                for column in table
                    .columns
                    .iter()
                    .filter(|column| is_it(column.collation))
                {
                    self.add((CLASS, table.id.0, column.id.0), own, NORMAL);
                }
            }
        }
    }

    fn routines(&mut self) {
        for routine in self.view.schema.routines.values() {
            let own = (FUNCTION, routine.id.0, 0);
            if routine.is_constructor() {
                self.add(own, (TYPE, routine.result, 0), INTERNAL);
                continue;
            }
            self.in_namespace(own, routine.namespace);
            routine.types().for_each(|ty| self.on_type(own, ty));
            routine
                .callees()
                .for_each(|callee| self.add(own, (FUNCTION, callee.0, 0), NORMAL));
            let defaults = routine
                .parameters
                .iter()
                .flat_map(|parameter| &parameter.default);
            defaults.for_each(|default| self.on_text(own, default));
            for statement in routine.statements() {
                self.on_text(own, &statement.sql);
                for (relation, columns) in &statement.uses {
                    self.on_relation(own, *relation, columns, NORMAL);
                }
                statement.types.iter().for_each(|ty| self.on_type(own, *ty));
                for key in &statement.keys {
                    self.add(own, (CONSTRAINT, key.0, 0), NORMAL);
                }
            }
            if routine.language == Language::PlPgSql {
                self.add(own, (LANGUAGE, routine.language.oid(), 0), NORMAL);
            }
        }
    }

    fn extensions(&mut self) {
        let view = self.view;
        for (name, extension) in view.schema.all_extensions() {
            let own = (EXTENSION, extension.id.0, 0);
            if view.schema.extensions.contains_key(name) {
                self.in_namespace(own, extension.namespace);
            }
            let required = extension.server.iter().flat_map(|own| &own.requires);
            for required in required.filter_map(|name| view.schema.extensions.get(name)) {
                self.add(own, (EXTENSION, required.id.0, 0), NORMAL);
            }
            for (class, id) in members(name) {
                self.add((class, id, 0), own, MEMBER);
            }
        }
        let schema = Namespace::Pyql.oid();
        let relations = object::relations(view).filter(|relation| relation.namespace() == schema);
        let own = (relations.map(|relation| (CLASS, relation.oid(), 0)))
            .chain(Procedure::ALL.map(|procedure| (FUNCTION, procedure.oid(), 0)))
            .chain([(NAMESPACE, schema, 0)]);
        own.for_each(|member| self.add(member, (EXTENSION, OWN_EXTENSION, 0), MEMBER));
    }
}
