//! Gives the objects of a source the names that they have in a copy, as the first step of a repair.
//!
//! An object that is renamed keeps its owner's dependents, such as views. Each statement runs in the
//! server, and is also planned against the old schema, so that this schema goes on describing the server.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Namespace, Schema};
use pyql_db_server::connection::Result;
use pyql_plan::Planner;
use pyql_source::import::applied;
use pyql_types::name::quote;

use super::Editor;
use crate::ddl::creation::Generator;
use crate::ddl::parts::{self, Part};

/// The name of an object, and the oid of its schema. `None` for a part of another object.
fn place(part: Part, schema: &Schema) -> Option<(String, Option<u32>)> {
    let oid = part.object(schema)?;
    (parts::main_part(oid, schema) == Some(part)).then(|| {
        let (_, name, namespace) = schema.describe(oid);
        (name, namespace.map(|own| own.oid()))
    })
}

struct Renaming<'a, 'b> {
    editor: &'a mut Editor<'b>,
    /// The old schema with the names so far.
    schema: Arc<Schema>,
    planner: Planner,
}

impl Editor<'_> {
    /// Returns the old schema with the new names. An object that cannot be renamed keeps another name.
    pub(super) async fn follow_renames(
        &mut self,
        [old, new]: [&Arc<Schema>; 2],
        planner: Planner,
    ) -> Result<Arc<Schema>> {
        let all = parts::all(old);
        let moved = all.iter().filter_map(|part| {
            let wanted = place(*part, new)?;
            (place(*part, old)? != wanted).then_some((*part, wanted))
        });
        let moved: Vec<_> = moved.collect();
        let mut renaming = Renaming {
            editor: self,
            schema: old.clone(),
            planner,
        };

        // Two objects may exchange their names, and one may take the name of a dropped object.
        for (number, part) in all.iter().enumerate() {
            let had = place(*part, old);
            let mut targets = moved.iter();
            if targets.any(|(own, wanted)| own == part || Some(wanted) == had.as_ref()) {
                let action = format!("RENAME TO renamed_by_pyql_{number}");
                renaming.alter(*part, &action).await?;
            }
        }
        for (part, (name, namespace)) in &moved {
            if let Some(namespace) = namespace.and_then(|oid| parts::namespace(oid, new)) {
                renaming.move_to(*part, namespace).await?;
            }
            let action = format!("RENAME TO {}", quote(name));
            renaming.alter(*part, &action).await?;
        }
        Ok(renaming.schema)
    }
}

impl Renaming<'_, '_> {
    async fn alter(&mut self, part: Part, action: &str) -> Result<()> {
        let schema = &self.schema;
        let object = match part {
            Part::Namespace(oid) => {
                parts::namespace(oid, schema).map(|own| format!("SCHEMA {}", quote(own.name())))
            }
            _ => Generator::new(schema, &self.editor.account.server.roles).designation(part),
        };
        let Some(sql) = object.map(|object| format!("ALTER {object} {action}")) else {
            return Ok(());
        };
        if let Ok(after) = applied(schema, &sql, self.planner)
            && (!self.editor.account.has(part)
                || self.editor.account.owns(part)
                    && self.editor.attempt(&sql, schema).await?.is_ok())
        {
            self.schema = after;
        }
        Ok(())
    }

    async fn move_to(&mut self, part: Part, namespace: Namespace) -> Result<()> {
        let name = quote(namespace.name());
        if parts::namespace(namespace.oid(), &self.schema).is_none()
            && let Ok(after) = self
                .schema
                .apply(&[SchemaChange::CreateNamespace(namespace)])
        {
            let create = format!("CREATE SCHEMA {name}");
            if self.editor.attempt(&create, &after).await?.is_ok() {
                self.schema = Arc::new(after);
            }
        }
        if place(part, &self.schema).is_some_and(|own| own.1 != Some(namespace.oid())) {
            self.alter(part, &format!("SET SCHEMA {name}")).await?;
        }
        Ok(())
    }
}
