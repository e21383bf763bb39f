//! Imports the tables of a database that joins the data cluster.
//!
//! They are created under hidden names and filled between the writes of clients. When their hashes
//! agree with the database's, one entry gives them their names and foreign keys. The schema
//! records their progress, so a later attempt resumes, also on another leader.
//!
//! The statements come from the agent beside the database, which may have nothing more than a join
//! token. They are therefore only run if they define new objects.

mod convert;
mod rows;

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::import::{Names, hidden_name};
use pyql_catalog::schema::{ImportState, Namespace, Schema};
use pyql_endpoint::message::ImportTables;
use pyql_manager::import::Import;
use pyql_planner::bind;
use pyql_planner::statement::{SchemaStatement, Statement};
use pyql_types::digest::Digest;
use xxhash_rust::xxh3::xxh3_64;

use crate::coordinator::Session;
use crate::environment::Environment;
use crate::planning::new_plan;

/// Imports tables through a session that may use hidden tables, as a client would.
pub(crate) struct TableImporter {
    session: Session,
}

impl TableImporter {
    pub(crate) fn new(mut session: Session) -> TableImporter {
        session.begin_import();
        TableImporter { session }
    }

    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    /// Creates the tables and copies their rows. Fails with 0A000 if the data cluster cannot
    /// have some of them. After a failure, [`TableImporter::end_import`] removes what is left.
    pub(super) async fn take_over(&mut self, tables: &ImportTables, import: &Import) -> Result<()> {
        if !tables.refusals.is_empty() {
            let message = "the tables have what a data cluster cannot have";
            let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
            return Err(error.detail(tables.refusals.join("\n")));
        }
        self.create_types(&tables.types).await?;
        self.create_hidden(tables, import.database).await?;
        let names = final_names(
            self.session.env(),
            &self.session.env().schema()?,
            tables,
            import.database,
        )?;
        let completed = self.complete(tables, import, &names).await;
        completed.map_err(|error| with_final_names(error, &names))
    }

    /// Ends the join of a database, and drops the tables that are still hidden.
    pub(super) async fn end_import(&mut self, database: uuid::Uuid) -> Result<()> {
        if !self.session.env().schema()?.imports.contains_key(&database) {
            return Ok(());
        }
        self.session
            .change_schema(|_, schema| Ok(statement(schema.end_import(database))))
            .await
    }

    /// Creates extensions and types. Clients see them at once, and they remain if the import
    /// fails.
    async fn create_types(&mut self, statements: &[String]) -> Result<()> {
        if statements.is_empty() {
            return Ok(());
        }
        self.session
            .change_schema(|env, schema| {
                let is_new = |change: &SchemaChange| match change {
                    SchemaChange::PutTypes(types) => {
                        types.iter().all(|it| !schema.types.contains_key(&it.id()))
                    }
                    SchemaChange::Extension { name, .. } => !schema.extensions.contains_key(name),
                    change => matches!(change, SchemaChange::Comment { .. }),
                };
                Ok(define(env, schema, statements, is_new)?.1)
            })
            .await
    }

    /// Creates the hidden tables, unless an earlier attempt has created them with the same
    /// definitions.
    async fn create_hidden(&mut self, tables: &ImportTables, database: uuid::Uuid) -> Result<()> {
        let wanted = xxh3_64(tables.before.join("\0").as_bytes());
        if let Some(ImportState::Hidden { definition, .. }) =
            self.session.env().schema()?.imports.get(&database)
            && *definition == wanted
        {
            return Ok(());
        }
        self.end_import(database).await?;
        self.session
            .change_schema(|env, schema| {
                let (defined, _) = define(
                    env,
                    schema,
                    &tables.before,
                    of_relations(|oid| oid >= schema.next_object),
                )?;
                Ok(statement(schema.create_hidden(&defined, database, wanted)))
            })
            .await
    }

    /// Fills the hidden tables and gives them their names.
    async fn complete(
        &mut self,
        tables: &ImportTables,
        import: &Import,
        names: &Names,
    ) -> Result<()> {
        let hidden = |name: &String| match names.iter().find(|(_, it)| *it == name) {
            Some((id, _)) => Ok(hidden_name(id.0)),
            None => Err(not_allowed(&format!("write to {name}"))),
        };
        let mut digests = BTreeMap::new();
        for (position, name) in tables.names.iter().enumerate() {
            digests.insert(
                name.clone(),
                self.fill(&hidden(name)?, import, position).await?,
            );
        }
        self.run_text("BEGIN").await?;
        for (sequence, last, called) in &tables.positions {
            let sequence = hidden(sequence)?;
            self.run_text(&format!(
                "SELECT pg_catalog.setval('public.{sequence}', {last}, {called})"
            ))
            .await?;
        }
        self.run_text("COMMIT AND CHAIN").await?;
        self.session
            .change_schema(|env, schema| reveal(env, schema, tables, import.database, &digests))
            .await?;
        import.seal().await?;
        self.run_text("COMMIT").await
    }
}

/// Returns the names that the hidden relations get. Fails with 42P07 if a client has taken one.
fn final_names(
    env: &Environment,
    schema: &Arc<Schema>,
    tables: &ImportTables,
    database: uuid::Uuid,
) -> Result<Names> {
    let Some(ImportState::Hidden { relations, .. }) = schema.imports.get(&database) else {
        return Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            "the endpoint was removed",
        ));
    };
    if let Some(name) = tables
        .names
        .iter()
        .find(|it| schema.table_named(Namespace::Public, it).is_some())
    {
        let message = format!(
            "the data cluster has got a table {name} meanwhile; with the option replace the database's is kept aside"
        );
        return Err(Error::new(SqlState::DUPLICATE_TABLE, message));
    }
    // The same statements create their relations in the same order.
    let (defined, _) = define(
        env,
        schema,
        &tables.before,
        of_relations(|oid| oid >= schema.next_object),
    )?;
    Ok(relations
        .iter()
        .copied()
        .zip(defined.created_since(schema).into_values())
        .collect())
}

/// Returns the statement that gives the hidden tables their names, foreign keys and comments.
fn reveal(
    env: &Environment,
    schema: &Arc<Schema>,
    tables: &ImportTables,
    database: uuid::Uuid,
    digests: &BTreeMap<String, Digest>,
) -> Result<SchemaStatement> {
    let names = final_names(env, schema, tables, database)?;
    let mut changes = schema.reveal(&names);
    let state = Some(ImportState::Named(digests.clone()));
    changes.push(SchemaChange::Import { database, state });
    let named = Arc::new(schema.apply(&changes)?);
    let is_own = |oid| schema.is_importing(oid) && !named.is_importing(oid);
    let (_, rest) = define(env, &named, &tables.after, of_relations(is_own))?;
    changes.extend(rest.changes);
    Ok(SchemaStatement { changes, ..rest })
}

/// Plans statements whose changes must all be allowed.
/// Returns the schema after them, and one statement with their changes and checks.
fn define(
    env: &Environment,
    schema: &Arc<Schema>,
    statements: &[String],
    is_allowed: impl Fn(&SchemaChange) -> bool,
) -> Result<(Arc<Schema>, SchemaStatement)> {
    let mut schema = schema.clone();
    let mut all = SchemaStatement::default();
    for sql in statements {
        let (plan, _) = env.within_limits(sql, || {
            new_plan(env, sql, &schema, &Ok(()), |parsed, binding| {
                bind::plan(parsed, binding, &[])
            })
        })?;
        match &plan.statement {
            Statement::Schema(one) if one.fill.is_none() && one.changes.iter().all(&is_allowed) => {
                schema = Arc::new(schema.apply(&one.changes)?);
                all.changes.extend_from_slice(&one.changes);
                all.checks.extend_from_slice(&one.checks);
            }
            _ => return Err(not_allowed(&format!("run: {sql}"))),
        }
    }
    Ok((schema, all))
}

/// Allows changes of the relations whose oids satisfy `is_own`.
fn of_relations(is_own: impl Fn(u32) -> bool) -> impl Fn(&SchemaChange) -> bool {
    move |change| match change {
        SchemaChange::AlterSequence(sequence) => is_own(sequence.id.0),
        SchemaChange::DropSequence(id) => is_own(id.0),
        SchemaChange::CreateSequence(_) | SchemaChange::Comment { .. } => true,
        change => change.table().is_some_and(|id| is_own(id.0)),
    }
}

fn statement(changes: Vec<SchemaChange>) -> SchemaStatement {
    SchemaStatement {
        changes,
        ..SchemaStatement::default()
    }
}

fn not_allowed(what: &str) -> Error {
    Error::new(
        SqlState::INSUFFICIENT_PRIVILEGE,
        format!("the database that joins may not {what}"),
    )
}

/// Replaces the hidden names in an error by those that the user knows.
fn with_final_names(error: Error, names: &Names) -> Error {
    let replace = |text: &str| {
        let longest_first = names.iter().rev();
        longest_first.fold(text.to_owned(), |text, (id, name)| {
            text.replace(&hidden_name(id.0), name)
        })
    };
    error.map_texts(replace)
}
