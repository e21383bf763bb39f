//! Describes the tables and views of one database in OpenAPI 3.1, as far as the caller has
//! privileges on them. What does not depend on a table comes from the general description.

use std::collections::HashSet;
use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use pyql_base::error::Error;
use pyql_catalog::actor::{Actor, Roles};
use pyql_catalog::privilege::{Kind, Privileges, Role};
use pyql_catalog::schema::{Column, PrimaryKey, Schema, Table};
use pyql_types::ty::Shape;
use pyql_types::{Type, label};
use serde_json::{Map, Value as Json, json};

use super::error::{Failure, ok};
use super::replica_urls::escaped;
use super::request::{NamedCluster, RestCaller};
use super::{Http, openapi};

/// The schemas of the general description that a database's operations use.
const GENERAL_SCHEMAS: [&str; 9] = [
    "Batch",
    "BatchRequest",
    "Counted",
    "Failure",
    "Problem",
    "Row",
    "Rows",
    "Select",
    "Where",
];

pub(super) fn routes() -> Router {
    Router::new().route("/cluster/{cluster}/openapi.json", get(answer))
}

async fn answer(
    http: Http,
    caller: RestCaller,
    Path(name): Path<String>,
) -> Result<Response, Failure> {
    let NamedCluster::Data(cluster) = caller.home(&http, &name)? else {
        let error = Error::unsupported("an OpenAPI document of cluster pyql");
        return Err(Failure::request(&error));
    };
    let roles = Roles::of(&http.services.catalog(), cluster.entry.id, caller.user.id);
    let actor = Actor::new(&roles, Role::User(caller.user.id), true);
    let general = serde_json::from_str(openapi::DESCRIPTION)
        .map_err(|error| Failure::request(&Error::internal(error.to_string())))?;
    let schema = &cluster.state.schema;
    let base = format!("/cluster/{}", escaped(&name));
    let mut document = without_tables(general, &name, schema, &base);
    let mut ids = ComponentIds::default();
    for table in schema.visible_tables().chain(schema.view_headings()) {
        // A table in `public` hides another whose schema and name it has as its name.
        let found = pyql_json::relation_named(schema, &table.flat_name());
        if found.is_ok_and(|found| found.id == table.id) && actor.may_use(schema, table.namespace) {
            let mut described = DescribedTable::new(schema, table, &actor, ids.add(table));
            if caller.only_reads() {
                described.remove_writes();
            }
            described.add_to(&mut document, &base);
        }
    }
    Ok(ok(&document))
}

fn without_tables(mut general: Json, database: &str, schema: &Schema, base: &str) -> Json {
    if let Some(schemas) = general["components"]["schemas"].as_object_mut() {
        schemas.retain(|name, _| GENERAL_SCHEMAS.contains(&name.as_str()));
        for object in schemas.values_mut().filter_map(Json::as_object_mut) {
            // A generator makes no class of an object whose `anyOf` says which members it needs.
            object.remove("anyOf");
            // They are about the sandbox's tables.
            object.remove("examples");
        }
    }
    let mut document = json!({
        "openapi": general["openapi"],
        "info": {"title": database, "version": schema.version.0.to_string()},
        "security": general["security"],
        "paths": {},
        "components": general["components"].take(),
    });
    let batch = general["paths"]["/cluster/{cluster}/batch"]["post"].take();
    document["paths"][format!("{base}/batch")] = json!({ "post": batch });
    document
}

/// Names tables in the characters that OpenAPI allows for components.
///
/// Generators ignore case and punctuation, so `sales.orders` and `sales_orders` would become the same
/// class. The second of such tables gets a number.
#[derive(Default)]
struct ComponentIds {
    /// The letters and digits of the ids so far, in lower case.
    taken: HashSet<String>,
}

impl ComponentIds {
    fn add(&mut self, table: &Table) -> String {
        let name = escaped(&table.flat_name()).replace('-', "%2D");
        let name = name.replace("%2E", ".").replace('%', "-");
        let folded = |id: &str| id.replace(['.', '-', '_'], "").to_ascii_lowercase();
        let mut id = name.clone();
        let mut number = 1;
        while !self.taken.insert(folded(&id)) {
            number += 1;
            id = format!("{name}_{number}");
        }
        id
    }
}

/// A table or view, with the columns that the caller may use in each way.
struct DescribedTable<'a> {
    table: &'a Table,
    /// See [`ComponentIds`].
    id: String,
    readable: Vec<&'a Column>,
    insertable: Vec<&'a Column>,
    updatable: Vec<&'a Column>,
    is_deletable: bool,
    is_view: bool,
}

impl<'a> DescribedTable<'a> {
    fn new(
        schema: &Schema,
        table: &'a Arc<Table>,
        actor: &Actor,
        id: String,
    ) -> DescribedTable<'a> {
        let is_view = schema.views.contains_key(&table.id);
        // A trigger can make any view writable.
        let has_triggers = is_view && schema.triggers.get(&table.id).is_some();
        let is_writable = |column| has_triggers || schema.is_writable(table.id, column);
        let allowed = |privilege: Privileges| -> Vec<&'a Column> {
            let is_allowed = |column: &&Column| {
                let (held, _) = actor.on_column(schema, table.id, column.id);
                let is_computed = column.generated.is_some()
                    || column
                        .identity
                        .as_ref()
                        .is_some_and(|identity| identity.always);
                held.contains(privilege)
                    && (privilege == Privileges::SELECT
                        || (is_writable(Some(column.id)) && !is_computed))
            };
            let columns = table.visible().map(|(_, column)| column);
            columns.filter(is_allowed).collect()
        };
        DescribedTable {
            table,
            id,
            readable: allowed(Privileges::SELECT),
            insertable: allowed(Privileges::INSERT),
            updatable: allowed(Privileges::UPDATE),
            is_deletable: is_writable(None)
                && actor.may(schema, table.id.0, Kind::Table, Privileges::DELETE),
            is_view,
        }
    }

    fn remove_writes(&mut self) {
        self.insertable.clear();
        self.updatable.clear();
        self.is_deletable = false;
    }

    fn add_to(&self, document: &mut Json, base: &str) {
        let operations = self.operations();
        if operations.is_empty() {
            return;
        }
        document["components"]["schemas"][format!("{}.result", self.id)] = self.result();
        let name = escaped(&self.table.flat_name()).replace("%2E", ".");
        for (suffix, method, operation) in operations {
            let path = &mut document["paths"][format!("{base}/table/{name}{suffix}")];
            if suffix == "/{key}" {
                path["parameters"] = json!([self.key_parameter()]);
            }
            path[method] = operation;
        }
        for (form, columns) in [
            ("row", &self.readable),
            ("new", &self.insertable),
            ("changes", &self.updatable),
        ] {
            if columns.is_empty() {
                continue;
            }
            let mut object = object_of(columns);
            // A result can also have aggregates and the columns of joined tables.
            object["additionalProperties"] = json!(form == "row");
            if form == "new" && !self.is_view {
                let required = columns.iter().filter(|column| needs_value(column));
                object["required"] = required.map(|column| column.name.as_str()).collect();
            }
            document["components"]["schemas"][format!("{}.{form}", self.id)] = object;
        }
    }

    /// Returns the end of the path, the method and the description of each allowed operation.
    fn operations(&self) -> Vec<(&'static str, &'static str, Json)> {
        let form = |form: &str| reference("schemas", &format!("{}.{form}", self.id));
        let condition = json!({"anyOf": [self.row(), {"type": "array", "items": {}}]});
        let has_key = matches!(self.table.key, PrimaryKey::Declared { .. });
        let mut operations = Vec::new();
        if !self.readable.is_empty() {
            let select = Some(reference("schemas", "Select"));
            operations.push(("/select", "post", self.operation("select", &[], select)));
        }
        // These return all columns.
        if !self.readable.is_empty() && self.readable.len() == self.table.visible().count() {
            let paging = ["order", "limit", "offset", "after"];
            operations.push(("", "get", self.operation("list", &paging, None)));
            operations.push(("/{key}", "get", self.operation("get", &[], None)));
        }
        if !self.insertable.is_empty() {
            let rows = json!({"type": "array", "items": form("new")});
            let insert = self.write("insert", &["on_conflict", "conflict_columns"], Some(rows));
            operations.push(("/insert", "post", insert));
        }
        if !self.updatable.is_empty() {
            let body = body_of(json!({"set": form("changes"), "where": condition}));
            operations.push(("/update", "post", self.write("update", &[], Some(body))));
            let patch = self.write("patch", &[], Some(form("changes")));
            operations.push(("/{key}", "patch", patch));
        }
        if self.is_deletable {
            let body = body_of(json!({ "where": condition }));
            operations.push(("/delete", "post", self.write("delete", &[], Some(body))));
            operations.push(("/{key}", "delete", self.write("remove", &[], None)));
        }
        operations.retain(|(suffix, ..)| has_key || *suffix != "/{key}");
        operations
    }

    /// Describes a write. It requires `count`, so that its response has one shape.
    fn write(&self, verb: &str, options: &[&str], body: Option<Json>) -> Json {
        let parameters = [&["idempotency_key", "returning"], options].concat();
        let mut operation = self.operation(verb, &parameters, body);
        if let Some(parameters) = operation["parameters"].as_array_mut() {
            let schema = json!({"type": "boolean", "enum": [true], "default": true});
            parameters
                .push(json!({"name": "count", "in": "query", "required": true, "schema": schema}));
        }
        operation
    }

    /// Describes the key in a path. It is a text, unless it is a single integer or uuid.
    fn key_parameter(&self) -> Json {
        let column = match &self.table.key {
            PrimaryKey::Declared { columns, .. } => {
                self.readable.iter().find(|column| *columns == [column.id])
            }
            PrimaryKey::Hidden { .. } | PrimaryKey::None => None,
        };
        match column.map(|column| &column.ty) {
            Some(ty @ (Type::Int2 | Type::Int4 | Type::Int8 | Type::Uuid)) => {
                json!({"name": "key", "in": "path", "required": true, "schema": value_schema(ty)})
            }
            _ => reference("parameters", "key"),
        }
    }

    fn row(&self) -> Json {
        if self.readable.is_empty() {
            reference("schemas", "Row")
        } else {
            reference("schemas", &format!("{}.row", self.id))
        }
    }

    /// The schema of the response to any operation.
    fn result(&self) -> Json {
        json!({"type": "object", "properties": {
            "count": {"type": "integer"},
            "data": {"type": "array", "items": self.row()},
            "next": {"type": ["string", "null"]},
        }})
    }

    fn operation(&self, verb: &str, parameters: &[&str], body: Option<Json>) -> Json {
        let result = reference("schemas", &format!("{}.result", self.id));
        let content = |schema: Json| json!({"application/json": {"schema": schema}});
        let parameters = parameters.iter().map(|name| reference("parameters", name));
        let mut operation = json!({
            "tags": [self.table.flat_name()],
            "operationId": format!("{verb}_{}", self.id),
            "parameters": parameters.collect::<Json>(),
            "responses": {
                "200": {"description": "Done.", "content": content(result)},
                "default": reference("responses", "Failure"),
            },
        });
        if let Some(body) = body {
            operation["requestBody"] = json!({"required": true, "content": content(body)});
        }
        operation
    }
}

fn reference(section: &str, name: &str) -> Json {
    json!({"$ref": format!("#/components/{section}/{name}")})
}

/// The schema of an object that must have exactly these properties.
fn body_of(properties: Json) -> Json {
    let names = properties.as_object().into_iter().flat_map(Map::keys);
    let required: Vec<String> = names.cloned().collect();
    json!({"type": "object", "required": required, "properties": properties, "additionalProperties": false})
}

fn needs_value(column: &Column) -> bool {
    // A domain may have a default of its own.
    column.not_null
        && column.default.is_none()
        && column.identity.is_none()
        && column.domain.is_none()
}

fn object_of(columns: &[&Column]) -> Json {
    let property = |column: &&Column| {
        let mut schema = value_schema(&column.ty);
        if !column.not_null {
            if schema.get("enum").is_some() {
                schema = json!({"anyOf": [schema, {"type": "null"}]});
            } else if let Some(ty) = schema.get_mut("type") {
                *ty = json!([ty.take(), "null"]);
            }
        }
        schema["description"] = json!(column.declared().to_string());
        (column.name.clone(), schema)
    };
    let properties: Map<String, Json> = columns.iter().map(property).collect();
    json!({"type": "object", "properties": properties})
}

/// The schema of the usual values of a type. See [`super::encode`] for the exceptions, such as NaN.
fn value_schema(ty: &Type) -> Json {
    let formatted = |ty: &str, format: &str| json!({"type": ty, "format": format});
    match ty {
        Type::Bool => json!({"type": "boolean"}),
        Type::Int2 | Type::Int4 => formatted("integer", "int32"),
        Type::Int8 | Type::Oid => formatted("integer", "int64"),
        Type::Float4 | Type::Float8 => formatted("number", "double"),
        Type::Numeric(_) => json!({"type": "number"}),
        Type::Bytea => json!({"type": "string", "contentEncoding": "base64"}),
        Type::Date => formatted("string", "date"),
        Type::Timestamptz(_) => formatted("string", "date-time"),
        Type::Uuid => formatted("string", "uuid"),
        Type::Json | Type::Jsonb => json!({}),
        // Any array may have NULLs and several dimensions.
        Type::Array(_) => json!({"type": "array", "items": {}}),
        _ if ty.is_composite() => json!({"type": "object"}),
        _ => match ty.shape() {
            Some(Shape::Enum(labels)) => {
                let labels: Vec<_> = labels
                    .iter()
                    .map(|label| label::text(&label.value))
                    .collect();
                json!({"type": "string", "enum": labels})
            }
            _ => json!({"type": "string"}),
        },
    }
}
