//! Finds configurations of text search, both the built-in ones and those of users.

use pyql_base::error::Result;
use pyql_catalog::named::{Mapping, NamedObject, ObjectKind};
use pyql_catalog::schema::Schema;
use pyql_types::Value;
use pyql_types::packed::analyzer;
use pyql_types::packed::configuration::Configuration;

use super::dictionary::Dictionary;
use crate::context::Context;
use crate::function::{named_object, names};

const KIND: ObjectKind = ObjectKind::SearchConfiguration;

/// The regconfig for a name or an oid. Fails with 42704 if the schema has none.
pub fn read(text: &str, schema: &Schema, context: &Context) -> Result<Value> {
    let missing = match Configuration::parse(text) {
        Ok(built_in) => return Ok(built_in.pack()),
        Err(error) => error,
    };
    let own = match text.parse() {
        Ok(oid) => schema.object_with(KIND, oid),
        Err(_) => {
            let (searched, name) = named_object::locate(text, schema, context)?;
            schema.find_object(KIND, &searched, &name)
        }
    };
    own.map(|object| value_of(object, schema, context))
        .ok_or(missing)
}

/// The regconfig of `default_text_search_config`.
pub(super) fn current(context: &Context) -> Result<Value> {
    match &context.settings.own_text_search {
        Some(name) => read(name, &context.schema, context),
        None => Ok(context.settings.text_search.pack()),
    }
}

/// The mapping of the configuration with an oid.
pub fn mapping(oid: u32, schema: &Schema) -> Mapping {
    match Configuration::with_oid(oid.into()) {
        Some(built_in) => Dictionary::mapping(built_in),
        None => {
            let own = schema.object_with(KIND, oid.into());
            own.and_then(|object| object.mapping())
                .cloned()
                .unwrap_or_default()
        }
    }
}

fn value_of(object: &NamedObject, schema: &Schema, context: &Context) -> Value {
    let methods = object
        .mapping()
        .into_iter()
        .flatten()
        .flat_map(|(token, oids)| {
            let methods = oids
                .iter()
                .filter_map(|oid| Dictionary::method_of(*oid, schema));
            methods.map(|method| (*token, method))
        });
    let mut name = named_object::display_name(object, schema, context);
    if Configuration::parse(&name).is_ok() {
        name = names::full_name(object.namespace, &object.name);
    }
    analyzer::pack(object.id.0, &name, methods)
}
