//! pg_describe_object, with which psql lists the members of an extension.

use super::arguments::int;
use super::definition::{Definition, scalar};
use super::{Call, names, oids, registry, type_names};
use crate::catalog::index_method::OperatorClass;
use crate::catalog::schema::Namespace;
use crate::error::{Error, Result};
use crate::plan::context::Context;
use crate::plan::procedure::Procedure;
use crate::types::Value;

pub(super) const TABLES: &[&[Definition]] =
    &[&[scalar("pg_describe_object", "oid oid int4 -> text", describe).stable()]];

fn describe(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (context, oid) = (call.context, int(&arguments[1])?);
    let catalog = names::relation_name(int(&arguments[0])?, context);
    let is_own_view = int(&arguments[2])? == 0
        && names::relation_namespace(oid, context) == Some(Namespace::Pyql);
    let text = match catalog.as_str() {
        "pg_class" if is_own_view => Some(format!("view {}", names::relation_name(oid, context))),
        "pg_namespace" => {
            names::namespace_with(oid, context).map(|it| format!("schema {}", it.name()))
        }
        "pg_type" => type_names::with_oid(oid, context)
            .map(|_| format!("type {}", type_names::of_oid(oid, context))),
        "pg_proc" => function(oid, context).map(|it| format!("function {it}")),
        "pg_operator" => operator(oid, context).map(|it| format!("operator {it}")),
        "pg_opclass" => OperatorClass::all()
            .find(|it| i64::from(it.oid) == oid)
            .map(|it| {
                let (prefix, method) = (
                    names::extension_prefix(it.extension, context),
                    it.method.name(),
                );
                format!(
                    "operator class {prefix}{} for access method {method}",
                    it.name
                )
            }),
        _ => {
            return Err(Error::unsupported(format!(
                "pg_describe_object for {catalog}"
            )));
        }
    };
    Ok(text.map_or(Value::Null, Value::text))
}

fn function(oid: i64, context: &Context) -> Option<String> {
    if let Some(name) = super::routine_text::name(oid, true, context) {
        return Some(name);
    }
    let oid = u32::try_from(oid).ok()?;
    if let Some(procedure) = Procedure::ALL.into_iter().find(|it| it.oid() == oid) {
        let types: Vec<_> = procedure
            .parameters()
            .iter()
            .map(|it| names::type_name(&it.ty))
            .collect();
        return Some(format!("pyql.{}({})", procedure.name(), types.join(",")));
    }
    let extension = registry::named(oids::name(oid)?)
        .find(|it| oids::of(it) == oid)
        .and_then(|it| it.extension);
    Some(names::extension_prefix(extension, context) + oids::signature(oid)?)
}

fn operator(oid: i64, context: &Context) -> Option<String> {
    let function =
        registry::all().find(|it| it.operator.is_some() && i64::from(oids::operator(it)) == oid)?;
    let (prefix, signature) = (
        names::extension_prefix(function.extension, context),
        function.signature(),
    );
    let left = if function.arguments.len() == 1 {
        "NONE,"
    } else {
        ""
    };
    Some(format!(
        "{prefix}{}({left}{}",
        function.operator?,
        signature.split_once('(')?.1
    ))
}
