//! CREATE, ALTER, DROP and COMMENT ON EXTENSION, and where their functions are found.
//!
//! Stored expressions name these functions without a schema and always find them, so an
//! extension can move without changing any text.

use std::sync::Arc;

use super::Binder;
use super::canonical::Analysed;
use super::define::Definer;
use super::drop::has_dependents;
use crate::catalog::change::SchemaChange;
use crate::catalog::extension::{Available, Extension};
use crate::catalog::schema::{IndexKey, Namespace, Table};
use crate::error::{Error, Result, SqlState};
use crate::plan::expression::{Expression, ExpressionKind};
use crate::plan::function::resolve::{self, Resolved};
use crate::plan::function::{Function, names};
use crate::plan::syntax::{Comment, Drop, ExtensionAction, ExtensionStatement, Name, Place};
use crate::plan::visit;
use crate::types::Type;

impl Binder<'_> {
    /// Whether a name with these qualifiers finds an object of this extension, or of none.
    pub(super) fn finds(&self, qualifiers: &[Name], extension: Option<&str>) -> bool {
        let is_searched = |it| self.searched(qualifiers).is_ok_and(|all| all.contains(&it));
        self.stored
            || (qualifiers.is_empty() && extension.is_none())
            || self
                .binding
                .schema
                .namespace_of(extension)
                .is_some_and(is_searched)
    }

    pub(super) fn finds_function(&self, qualifiers: &[Name], function: &Function) -> bool {
        self.finds(qualifiers, function.extension)
            || match function.name {
                "_pg_expandarray" => true,
                // Earlier versions accepted its extension without recording it.
                "uuid_generate_v4" => qualifiers.is_empty(),
                _ => false,
            }
    }

    /// Resolves an operator among those that exist, whatever the search path is.
    pub(super) fn visible_operator(&self, symbol: &str, types: &[Type]) -> Result<Resolved> {
        resolve::operator_among(symbol, types, &|it| {
            self.stored || self.binding.schema.namespace_of(it.extension).is_some()
        })
    }
}

impl Definer<'_> {
    pub(super) fn extension_statement(
        &mut self,
        statement: &ExtensionStatement,
    ) -> Result<&'static str> {
        let name = &statement.name;
        let ExtensionAction::Create { if_not_exists } = statement.action else {
            self.alter_extension(statement)?;
            return Ok("ALTER EXTENSION");
        };
        let exists = format!("extension \"{name}\" already exists");
        match self.extension(name) {
            Ok(_) if if_not_exists => self.notices.push(format!("{exists}, skipping")),
            Ok(_) => return Err(Error::new(SqlState::DUPLICATE_OBJECT, exists)),
            Err(_) => self.create_extension(statement)?,
        }
        Ok("CREATE EXTENSION")
    }

    fn create_extension(&mut self, statement: &ExtensionStatement) -> Result<()> {
        let name = &statement.name;
        let available = Available::named(name).ok_or_else(|| {
            let message = format!("extension \"{name}\" is not available");
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .hint("The view pg_available_extensions lists the extensions that are built in.")
        })?;
        check_version(available, statement)?;
        let extension = Extension {
            namespace: self.extension_namespace(statement)?,
            id: self.object(),
            comment: Some(available.comment.to_owned()),
        };
        self.set_extension(name, Some(extension))
    }

    fn alter_extension(&mut self, statement: &ExtensionStatement) -> Result<()> {
        let (available, mut extension) = self.extension(&statement.name)?;
        let Available { name, version, .. } = available;
        if statement.schema.is_none() {
            self.notices.push(format!(
                "version \"{version}\" of extension \"{name}\" is already installed"
            ));
            return check_version(available, statement);
        }
        extension.namespace = self.extension_namespace(statement)?;
        self.set_extension(name, Some(extension))
    }

    fn extension_namespace(&self, statement: &ExtensionStatement) -> Result<Namespace> {
        let path = names::search_path(self.binding.context);
        match statement
            .schema
            .as_deref()
            .or(path.first().map(Namespace::name))
        {
            Some("pg_catalog") => Ok(Namespace::PgCatalog),
            Some(name) if name.starts_with("pg_temp") => {
                Err(Error::unsupported("a temporary extension"))
            }
            Some(name) => self.own_namespace(name),
            None => Err(Error::new(
                SqlState::INVALID_SCHEMA_NAME,
                "no schema has been selected to create in",
            )),
        }
    }

    pub(super) fn comment_on_extension(&mut self, comment: &Comment) -> Result<&'static str> {
        let (available, mut extension) = self.extension(&super::dotted(&comment.path))?;
        if extension.comment != comment.text {
            extension.comment.clone_from(&comment.text);
            self.set_extension(available.name, Some(extension))?;
        }
        Ok("COMMENT")
    }

    pub(super) fn move_extensions(&mut self, old: Namespace, namespace: Namespace) -> Result<()> {
        for (name, extension) in self.schema.extensions.clone() {
            if extension.namespace == old {
                self.set_extension(
                    &name,
                    Some(Extension {
                        namespace,
                        ..extension
                    }),
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn drop_extensions(&mut self, drop: &Drop) -> Result<&'static str> {
        for path in &drop.paths {
            match path.last().and_then(|name| self.extension(&name.text).ok()) {
                Some((available, _)) => self.drop_extension(available.name, drop.cascade)?,
                None => self.nothing_there("extension", path, drop)?,
            }
        }
        Ok("DROP EXTENSION")
    }

    fn drop_extension(&mut self, name: &str, cascade: bool) -> Result<()> {
        let (what, mut dropped) = (format!("extension {name}"), Vec::new());
        let binding = self.binding;
        self.drop_views_using(&what, cascade, |view| {
            let query = Analysed::stored(&view.query, &binding);
            query.is_ok_and(|it| visit::any_within(&it.bound, &mut |part| calls(part, name)))
        })?;
        if let Some(user) = self.extension_type(name) {
            self.remove_types(&[user.ty()], &what, cascade)?;
        }
        self.drop_computed_with(name, &mut dropped)?;
        for table in self.schema.tables.clone().values() {
            for (object, change) in self.extension_users(name, table)? {
                dropped.push(object);
                self.change(change)?;
            }
        }
        match dropped.as_slice() {
            [] => {}
            _ if !cascade => {
                let details = dropped.iter().map(|it| format!("{it} depends on {what}"));
                return Err(has_dependents(&what, &details.collect::<Vec<_>>()));
            }
            [one] => self.notices.push(format!("drop cascades to {one}")),
            all => self
                .notices
                .push(format!("drop cascades to {} other objects", all.len())),
        }
        self.set_extension(name, None)
    }

    /// Drops the generated columns, domains and checks of domains that use an extension.
    fn drop_computed_with(&mut self, name: &str, dropped: &mut Vec<String>) -> Result<()> {
        let before = Arc::clone(&self.schema);
        for table in before.tables.values() {
            for column in &table.columns {
                if let Some(text) = &column.generated
                    && self.uses_extension(name, text, table)?
                {
                    dropped.push(format!(
                        "column {} of table {}",
                        column.name,
                        self.shown(table.namespace, &table.name)
                    ));
                    let column = Name {
                        text: column.name.clone(),
                        place: Place(0),
                    };
                    self.drop_column(&self.current(table.id)?, &column, false, true)?;
                }
            }
        }
        for id in before.types.keys() {
            let Some(old) = self.schema.types.get(id).cloned() else {
                continue;
            };
            let (table, mut new) = (old.value_table(), (*old).clone());
            if let Some(text) = &old.default
                && self.uses_extension(name, text, &table)?
            {
                dropped.push(format!("type {}", self.shown_type(&old.ty())));
                self.remove_types(&[old.ty()], name, true)?;
                continue;
            }
            for check in &old.checks {
                if self.uses_extension(name, &check.expression, &table)? {
                    dropped.push(format!("constraint {}", check.name));
                    new.checks.retain(|it| it.id != check.id);
                    self.put_types(vec![new.clone()])?;
                }
            }
        }
        Ok(())
    }

    fn uses_extension(&self, name: &str, text: &str, table: &Arc<Table>) -> Result<bool> {
        Ok(visit::any(&self.stored(text, table)?, &mut |part| {
            calls(part, name)
        }))
    }

    /// The parts of a table that use an extension, each with the change that drops it.
    fn extension_users(&self, name: &str, of: &Arc<Table>) -> Result<Vec<(String, SchemaChange)>> {
        let uses = |text: &String| self.uses_extension(name, text, of);
        let (table, shown, mut users) = (of.id, self.shown(of.namespace, &of.name), Vec::new());
        for column in &of.columns {
            if column.default.as_ref().map_or(Ok(false), uses)? {
                let object = format!("default value for column {} of table {shown}", column.name);
                users.push((
                    object,
                    SchemaChange::SetDefault {
                        table,
                        column: column.id,
                        default: None,
                    },
                ));
            }
        }
        for check in &of.checks {
            if uses(&check.expression)? {
                let (object, constraint) = (
                    format!("constraint {} on table {shown}", check.name),
                    check.id,
                );
                users.push((object, SchemaChange::DropConstraint { table, constraint }));
            }
        }
        for index in &of.indexes {
            let mut is_user = index
                .classes(of)
                .flatten()
                .any(|it| it.extension == Some(name));
            for column in &index.columns {
                is_user |= matches!(&column.key, IndexKey::Expression(text, _) if uses(text)?);
            }
            if is_user || index.predicate.as_ref().map_or(Ok(false), uses)? {
                let object = format!("index {}", self.shown(of.namespace, &index.name));
                users.push((
                    object,
                    SchemaChange::DropIndex {
                        table,
                        index: index.id,
                    },
                ));
            }
        }
        Ok(users)
    }

    fn extension(&self, name: &str) -> Result<(&'static Available, Extension)> {
        let found = self.schema.all_extensions().find(|(it, _)| it.name == name);
        found.ok_or_else(|| {
            let message = format!("extension \"{name}\" does not exist");
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    fn set_extension(&mut self, name: &str, state: Option<Extension>) -> Result<()> {
        if Available::named(name)
            .and_then(Available::permanent)
            .is_some()
        {
            return Err(Error::unsupported(format!(
                "changing or dropping the extension {name}"
            )));
        }
        if let Some(extension) = &state {
            self.place_extension_type(name, extension.namespace)?;
        }
        let name = name.to_owned();
        self.change(SchemaChange::Extension { name, state })
    }
}

/// Whether this part of an expression calls a function of the extension.
fn calls(part: &Expression, extension: &str) -> bool {
    match &part.kind {
        ExpressionKind::Call { function, .. }
        | ExpressionKind::AnyArray {
            operator: function, ..
        } => function.extension == Some(extension),
        _ => false,
    }
}

fn check_version(available: &Available, statement: &ExtensionStatement) -> Result<()> {
    match &statement.version {
        Some(version) if version != available.version => {
            let what = format!("version \"{version}\" of extension \"{}\"", available.name);
            Err(Error::unsupported(what))
        }
        _ => Ok(()),
    }
}
