//! The constants by which stored texts name objects, such as `'t'::regclass`.

use std::collections::BTreeSet;
use std::ops::Range;

use pyql_catalog::schema::{Namespace, Schema};
use pyql_expression::context::Context;
use pyql_expression::deparse::object_name;
use pyql_expression::function::definitions::names_before;
use pyql_expression::function::names;
use pyql_types::Type;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Relation,
    Type,
    Namespace,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NamedObject {
    pub(super) kind: Kind,
    /// The text between the quotes.
    written: String,
}

impl NamedObject {
    /// All that the texts of a schema name, except in the defaults of serial columns.
    pub(super) fn all_in(schema: &Schema) -> BTreeSet<NamedObject> {
        let mut all = BTreeSet::new();
        let mut add = |text: &String| {
            for kind in [Kind::Relation, Kind::Type, Kind::Namespace] {
                let found = names_before(text, kind.cast()).into_iter();
                all.extend(found.map(|it| NamedObject {
                    kind,
                    written: text[it].to_owned(),
                }));
            }
        };
        for table in schema.tables_naming_objects().chain(schema.view_headings()) {
            table.texts().for_each(&mut add);
        }
        for ty in schema.types.values() {
            let checks = ty.checks.iter().map(|it| &it.expression);
            checks.chain(&ty.default).for_each(&mut add);
        }
        let conditions = schema
            .triggers
            .values()
            .flatten()
            .flat_map(|it| &it.condition);
        let parameters = schema.routines.values().flat_map(|it| &it.parameters);
        conditions
            .chain(parameters.flat_map(|it| &it.default))
            .for_each(&mut add);
        all
    }

    /// Its oid in the schema of a context.
    pub(super) fn oid(&self, context: &Context) -> Option<u32> {
        let name = self.written.replace("''", "'");
        let schema = &context.schema;
        let has_name = |oid: &u32| self.kind.name_of(*oid, schema).as_ref() == Some(&name);
        match self.kind {
            Kind::Relation => names::stored_relation_oid(&name, context).ok()?,
            Kind::Type => schema.types.keys().map(|it| it.0).find(has_name),
            Kind::Namespace => schema
                .created_namespaces
                .iter()
                .map(Namespace::oid)
                .find(has_name),
        }
    }

    pub(super) fn is_in(&self, text: &str) -> bool {
        self.places(text).next().is_some()
    }

    /// Writes another name into a text, and returns whether that had this one.
    pub(super) fn rename(&self, text: &mut String, name: &str) -> bool {
        let places: Vec<_> = self.places(text).collect();
        for place in places.iter().rev() {
            text.replace_range(place.clone(), &name.replace('\'', "''"));
        }
        !places.is_empty()
    }

    fn places(&self, text: &str) -> impl Iterator<Item = Range<usize>> {
        let all = names_before(text, self.kind.cast()).into_iter();
        all.filter(|it| text[it.clone()] == self.written)
    }
}

impl Kind {
    fn cast(self) -> &'static str {
        match self {
            Kind::Relation => "'::regclass",
            Kind::Type => "'::regtype",
            Kind::Namespace => "'::regnamespace",
        }
    }

    pub(super) fn name_of(self, oid: u32, schema: &Schema) -> Option<String> {
        let ty = match self {
            Kind::Relation => Type::Regclass,
            Kind::Type => Type::Regtype,
            Kind::Namespace => Type::Regnamespace,
        };
        object_name(oid.into(), &ty, schema)
    }
}
