//! CREATE, ALTER, DROP and COMMENT ON COLLATION, and the locale of a new data cluster.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::collation::{Collation, CollationChange, Definition, UserCollation, is_icu};
use pyql_catalog::schema::Namespace;
use pyql_expression::function::collation::display_name;
use pyql_parser::syntax::{
    CollationAction, CollationModel, CollationStatement, Comment, Drop, Location, Name, Path,
};
use pyql_types::collation::KEY_VERSION;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

use super::define::DdlPlanner;
use super::scope::Clause;

const OPTIONS: [&str; 6] = [
    "locale",
    "lc_collate",
    "lc_ctype",
    "provider",
    "deterministic",
    "version",
];

impl DdlPlanner<'_> {
    /// Gives the working copy of a new schema the locale that the directory has.
    pub(super) fn assume_locale(&mut self) {
        if self.schema.is_new()
            && let Some(locale) = self.binding.context.locale(self.binding.schema)
        {
            Arc::make_mut(&mut self.schema).locale = Some(locale.clone());
        }
    }

    /// Makes that locale the first change, if the statement stores anything.
    pub(super) fn record_locale(&mut self) {
        if self.schema.locale != self.binding.schema.locale
            && !self.changes.iter().all(SchemaChange::is_temporary)
        {
            let locale = CollationChange::Locale(self.schema.locale.clone());
            self.changes.insert(0, SchemaChange::Collations(locale));
        }
    }

    pub(super) fn collation_statement(
        &mut self,
        statement: &CollationStatement,
    ) -> Result<&'static str> {
        let path = &statement.path;
        match &statement.action {
            CollationAction::Create {
                if_not_exists,
                model,
            } => {
                self.create_collation(path, model, *if_not_exists)?;
                return Ok("CREATE COLLATION");
            }
            CollationAction::Rename(name) => {
                let own = self.own_collation(path)?;
                self.not_reserved(name)?;
                self.place_collation(&own, own.namespace, &name.text)?;
            }
            CollationAction::SetSchema(schema) => {
                let own = self.own_collation(path)?;
                self.move_collation(&own, self.own_namespace(schema)?)?;
            }
            // There is only one version.
            CollationAction::RefreshVersion => {
                self.collation_named(path)?;
                self.notices
                    .push(StatementNotice::Info("version has not changed".to_owned()));
            }
        }
        Ok("ALTER COLLATION")
    }

    fn create_collation(
        &mut self,
        path: &Path,
        model: &CollationModel,
        if_not_exists: bool,
    ) -> Result<()> {
        let name = self.new_name(path)?;
        if self.namespace == Namespace::Temporary {
            return Err(Error::unsupported("a temporary collation"));
        }
        let definition = match model {
            CollationModel::Options(options) => self.collation_definition(options)?,
            CollationModel::From(model) => {
                let definition = self
                    .schema
                    .collation_definition(self.collation_named(model)?);
                definition.ok_or_else(|| invalid("collation \"default\" cannot be copied"))?
            }
        };
        if self
            .schema
            .collation_named(self.namespace, &name.text)
            .is_some()
        {
            let encoding = if definition.provider() == 'c' {
                " for encoding \"UTF8\""
            } else {
                ""
            };
            let message = format!("collation \"{}\"{encoding} already exists", name.text);
            if !if_not_exists {
                return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
            }
            self.notices.push(StatementNotice::Skipped(
                SqlState::DUPLICATE_OBJECT,
                message,
            ));
            return Ok(());
        }
        let id = self.object();
        self.put_collation(UserCollation {
            id,
            namespace: self.namespace,
            name: name.text.clone(),
            definition,
            comment: None,
        })
    }

    fn collation_definition(&self, options: &[(Name, String)]) -> Result<Definition> {
        let option = |name: &str| options.iter().find(|it| it.0.text == name).map(|it| &*it.1);
        for (at, (name, _)) in options.iter().enumerate() {
            let message = if !OPTIONS.contains(&name.text.as_str()) {
                format!("collation attribute \"{}\" not recognized", name.text)
            } else if options[..at].iter().any(|it| it.0.text == name.text)
                || name.text.starts_with("lc_") && option("locale").is_some()
            {
                "conflicting or redundant options".to_owned()
            } else {
                continue;
            };
            return Err(self.error(SqlState::SYNTAX_ERROR, name.location, message));
        }
        if option("version").is_some_and(|it| it != KEY_VERSION) {
            return Err(Error::unsupported("another version of a collation"));
        }
        let required = |name: &str| {
            let missing = || invalid(&format!("parameter \"{name}\" must be specified"));
            option(name).or(option("locale")).ok_or_else(missing)
        };
        let is_deterministic = match option("deterministic") {
            Some(value) => text::input(value, &Type::Bool, Io::stored())? == Value::Bool(true),
            None => true,
        };
        if is_icu(option("provider"))? {
            return Definition::of_icu(required("locale")?, is_deterministic);
        }
        let (collate, ctype) = (required("lc_collate")?, required("lc_ctype")?);
        if !is_deterministic {
            let message = "nondeterministic collations not supported with this provider";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Definition::of_libc(collate, ctype)
    }

    pub(super) fn move_collation(&mut self, own: &UserCollation, to: Namespace) -> Result<()> {
        if own.namespace == to {
            return Ok(());
        }
        self.place_collation(own, to, &own.name)
    }

    fn place_collation(
        &mut self,
        own: &UserCollation,
        namespace: Namespace,
        name: &str,
    ) -> Result<()> {
        if self.schema.collation_named(namespace, name).is_some() {
            let message = format!(
                "collation \"{name}\" already exists in schema \"{}\"",
                namespace.name()
            );
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        }
        let name = name.to_owned();
        self.put_collation(UserCollation {
            namespace,
            name,
            ..own.clone()
        })
    }

    pub(super) fn comment_on_collation(&mut self, comment: &Comment) -> Result<&'static str> {
        let own = self.own_collation(&comment.path)?;
        let comment = comment.text.clone();
        self.put_collation(UserCollation {
            comment,
            ..UserCollation::clone(&own)
        })?;
        Ok("COMMENT")
    }

    /// Drops collations. Stored SQL that names one is left to [`DdlPlanner::drop_constant_users`].
    pub(super) fn drop_collations(&mut self, drop: &Drop) -> Result<&'static str> {
        for path in &drop.paths {
            if drop.if_exists && self.collation_named(path).is_err() {
                self.report_missing("collation", path, drop)?;
                continue;
            }
            self.authorize_drop(drop.kind, path)?;
            let id = self.own_collation(path)?.id;
            let collation = Collation::Other(id.0);
            let what = format!(
                "collation {}",
                display_name(collation, self.binding.context)
            );
            self.drop_collation_users(collation, &what, drop.cascade)?;
            self.change(SchemaChange::Collations(CollationChange::Drop(id)))?;
        }
        Ok("DROP COLLATION")
    }

    fn drop_collation_users(
        &mut self,
        collation: Collation,
        what: &str,
        cascade: bool,
    ) -> Result<()> {
        let before = Arc::clone(&self.schema);
        let mut dropped = Vec::new();
        for table in before
            .tables
            .values()
            .filter(|it| !before.views.contains_key(&it.id))
        {
            for index in table
                .indexes
                .iter()
                .filter(|it| it.options.collations.contains(&Some(collation)))
            {
                dropped.push(format!(
                    "index {}",
                    self.relation_display_name(table.namespace, &index.name)
                ));
                self.change(SchemaChange::DropIndex {
                    table: table.id,
                    index: index.id,
                })?;
            }
            for column in table
                .columns
                .iter()
                .filter(|it| it.collation == Some(collation))
            {
                let of = self.relation_display_name(table.namespace, &table.name);
                dropped.push(format!("column {} of table {of}", column.name));
                let name = Name {
                    text: column.name.clone(),
                    location: Location(0),
                };
                self.drop_column(&self.current(table.id)?, &name, false, true)?;
            }
        }
        self.report_dropped(&dropped, what, cascade)?;
        let domains = before.types.values().map(|it| it.ty());
        let domains =
            Vec::from_iter(domains.filter(|it| before.type_collation(it) == Some(collation)));
        if let (Some(domain), false) = (domains.first(), cascade) {
            return self.report_dropped(&[format!("type {domain}")], what, cascade);
        }
        if domains.is_empty() {
            return Ok(());
        }
        self.remove_types(&domains, what, cascade)
    }

    pub(super) fn collation_named(&self, path: &Path) -> Result<Collation> {
        self.binder(None, Clause::Default, |binder| binder.collation_named(path))
    }

    /// Finds a collation that a user has created. Fails with 42501 for a built-in one.
    pub(super) fn own_collation(&self, path: &Path) -> Result<Arc<UserCollation>> {
        let own = self.schema.user_collation(self.collation_named(path)?);
        own.cloned().ok_or_else(|| {
            let message = format!("must be owner of collation {}", super::dotted(path));
            Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        })
    }

    fn put_collation(&mut self, collation: UserCollation) -> Result<()> {
        self.change(SchemaChange::Collations(CollationChange::Put(Box::new(
            collation,
        ))))
    }
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}
