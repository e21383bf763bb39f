//! CREATE TYPE … AS RANGE. As in PostgreSQL, it also creates a multirange type and two constructors.

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_catalog::routine::{Callee, Routine};
use pyql_catalog::schema::CommentTarget;
use pyql_catalog::stored_sql::ObjectRef;
use pyql_catalog::user_type::UserType;
use pyql_expression::function::{names, oids};
use pyql_parser::parse;
use pyql_parser::syntax::{Name, Path, Statement, TypeName};
use pyql_types::Type;
use pyql_types::packed::Subtype;
use pyql_types::ty::Shape;

use crate::planner::DdlPlanner;
use crate::routine::callers::CallTarget;

impl DdlPlanner<'_> {
    pub(crate) fn create_range(&mut self, path: &Path, options: &[(Name, TypeName)]) -> Result<()> {
        let option = |name: &str| {
            options
                .iter()
                .find(|option| option.0.text == name)
                .map(|option| &option.1)
        };
        options.iter().try_for_each(check_range_option)?;
        let Some(bound) = option("subtype") else {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                "type attribute \"subtype\" is required",
            ));
        };
        let bound = self.declared_type(bound)?;
        let subtype = Subtype::own(&bound)
            .ok_or_else(|| Error::unsupported(format!("a range type over {bound}")))?;
        let has_locale = self
            .schema
            .locale
            .as_ref()
            .is_some_and(|locale| locale.collator.is_some());
        if bound.is_string() && has_locale && option("collation").is_none() {
            return Err(Error::unsupported(
                "a range type in the order of a language",
            ));
        }
        let range = self.new_type(path, Shape::Range(subtype))?;
        if let Some(name) = option("subtype_diff") {
            self.set_subtype_diff(&range, &bound, name)?;
        }
        self.put_types(vec![range.clone()])?;
        self.create_constructors(&range, &subtype.ty())?;
        let shape = Shape::Multirange(range.ty());
        let multirange = match option("multirange_type_name") {
            Some(name) => self.new_type(&path_of(name), shape)?,
            None => self.type_in(
                range.namespace,
                &multirange_name(&range.defined.name),
                shape,
            )?,
        };
        self.put_types(vec![multirange])
    }

    /// Records `subtype_diff` for the GiST indexes of a PostgreSQL server.
    fn set_subtype_diff(&mut self, range: &UserType, bound: &Type, name: &TypeName) -> Result<()> {
        let found = match self.callee(&path_of(name), &[bound.oid(), bound.oid()]) {
            // The catalogs name some functions that only a server has, such as `tsrange_subdiff`.
            Err(_) if name.path.last().is_some_and(|own| is_only_listed(own)) => {
                self.note_lost_subtype_diff();
                return Ok(());
            }
            found => found?,
        };
        if found.result.0 != Type::Float8 {
            let message = format!(
                "range subtype diff function {} must return type double precision",
                name.path.join(".")
            );
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        match found.callee {
            Callee::BuiltIn(id) => {
                self.properties(CommentTarget::Type(range.id()))
                    .subtype_diff = Some(id);
            }
            Callee::Routine(_) => self.note_lost_subtype_diff(),
        }
        Ok(())
    }

    fn note_lost_subtype_diff(&mut self) {
        let message = "subtype_diff is not kept, since it is no built-in function of pyql";
        self.notices.push(StatementNotice::Info(message.to_owned()));
    }

    fn create_constructors(&mut self, range: &UserType, bound: &Type) -> Result<()> {
        let name = names::full_name(range.namespace, &range.defined.name);
        for (parameters, flags) in [(2, ""), (3, ", pg_catalog.text")] {
            let body = Routine::constructor_body(parameters);
            let sql = format!(
                "CREATE FUNCTION {name}({bound}, {bound}{flags}) RETURNS {name} LANGUAGE sql IMMUTABLE AS '{body}'"
            );
            let Statement::Routine(statement) = parse::parse_statement(&sql)? else {
                return Err(Error::internal("a constructor that is no routine"));
            };
            self.routine_statement(&statement)?;
        }
        Ok(())
    }

    /// Drops the constructors of a type, and returns the descriptions of what has called them.
    pub(crate) fn drop_constructors(&mut self, ty: &Type) -> Result<Vec<String>> {
        let all = self
            .schema
            .routines
            .values()
            .filter(|routine| routine.result == ty.oid() && routine.is_constructor());
        let mut dropped = Vec::new();
        for routine in all.cloned().collect::<Vec<_>>() {
            dropped.extend(self.drop_callers(CallTarget::Object(ObjectRef::Routine(routine.id)))?);
            self.remove_routine(&routine)?;
        }
        Ok(dropped)
    }
}

fn is_only_listed(name: &str) -> bool {
    let mut all = oids::named(name).into_iter();
    all.any(|oid| oids::function(oid.into()).is_none())
}

fn check_range_option((name, value): &(Name, TypeName)) -> Result<()> {
    match (name.text.as_str(), value.path.last().map(String::as_str)) {
        ("subtype" | "subtype_diff" | "multirange_type_name", _)
        | ("collation", Some("C" | "POSIX")) => Ok(()),
        (name @ ("collation" | "canonical" | "subtype_opclass"), _) => {
            Err(Error::unsupported(format!("this {name} for a range type")))
        }
        (name, _) => {
            let message = format!("type attribute \"{name}\" not recognized");
            Err(Error::new(SqlState::SYNTAX_ERROR, message))
        }
    }
}

/// The value of an option as the name of an object.
fn path_of(name: &TypeName) -> Path {
    let part = |text: &String| Name {
        text: text.clone(),
        location: name.location,
    };
    name.path.iter().map(part).collect()
}

fn multirange_name(range: &str) -> String {
    const SUFFIX: &str = "_multirange";
    let name = if range.contains("range") {
        range.replacen("range", "multirange", 1)
    } else {
        format!(
            "{}{SUFFIX}",
            &range[..range.floor_char_boundary(MAX_IDENTIFIER_BYTES - SUFFIX.len())]
        )
    };
    name[..name.floor_char_boundary(MAX_IDENTIFIER_BYTES)].to_owned()
}
