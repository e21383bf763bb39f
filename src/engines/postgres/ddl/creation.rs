//! The statements that create and drop each [`Part`] of a schema, for mirrors, refills and releases.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::named::{NamedObject, ObjectChange};
use pyql_catalog::properties::Properties;
use pyql_catalog::schema::{CommentTarget, Namespace, Schema, Sequence, Table};
use pyql_expression::context::Context;
use pyql_expression::function::definitions;
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::{Alteration, Creation, NO_TABLE, SchemaStep, Translation};
use pyql_types::id::{ObjectId, TableId};
use pyql_types::name::quote;

use super::parts::{self, Part, Phase};
use super::roles::ServerRoles;
use super::{
    inheritance, is_of_identity, named_objects, objects, partitions, privileges, properties, table,
    types, views,
};
use crate::index_build::{adopting, attaching, is_attachable};

/// Writes the statements for the parts of one schema.
pub(crate) struct Generator<'a> {
    schema: &'a Arc<Schema>,
    roles: &'a ServerRoles,
    context: Context,
    empty: Arc<Schema>,
}

impl<'a> Generator<'a> {
    pub(crate) fn new(schema: &'a Arc<Schema>, roles: &'a ServerRoles) -> Generator<'a> {
        Generator {
            schema,
            roles,
            context: constant_context(schema),
            empty: Arc::new(Schema::empty()),
        }
    }

    /// The step from nothing to the whole schema.
    fn step(&self) -> SchemaStep<'_> {
        SchemaStep {
            change: &SchemaChange::Source(None),
            first: &self.empty,
            before: &self.empty,
            after: self.schema,
            last: self.schema,
            end: self.schema,
        }
    }

    /// The SQL that creates a part, and fails if its name is taken. It is empty for a part that
    /// needs no statement, or that comes with its table.
    pub(crate) fn create(&self, part: Part) -> Translation<String> {
        let table = part.table().and_then(|id| self.schema.heading(id));
        let statements = match table {
            Some(table) => self.create_in(table, part)?,
            None => self.create_object(part)?,
        };
        let sql = statements.unwrap_or_default().join("; ");
        Ok(match sql.strip_prefix("CREATE OR REPLACE ") {
            Some(rest) => format!("CREATE {rest}"),
            None => sql,
        })
    }

    fn create_object(&self, part: Part) -> Translation<Option<Vec<String>>> {
        let schema = self.schema;
        let context = &self.context;
        let step = self.step();
        Ok(match part {
            Part::Namespace(oid) => {
                parts::namespace(oid, schema).map(|namespace| match namespace {
                    Namespace::Public => vec!["CREATE SCHEMA IF NOT EXISTS public".to_owned()],
                    other => vec![super::create_namespace(other, &self.empty)],
                })
            }
            Part::Extension(id) => {
                let found = schema.extensions.iter().find(|entry| entry.1.id == id);
                found.map(|(name, extension)| super::create_extension(name, extension))
            }
            Part::Named(id) => schema.objects.get(&id).map(|object| {
                let change = ObjectChange::Put(Box::new(NamedObject::clone(object)));
                super::named_object(&change, &self.empty, context)
            }),
            Part::Type(id) => schema
                .types
                .get(&id)
                .map(|user| vec![types::create(user, context)]),
            Part::DomainCheck(domain, id) => schema.types.get(&domain).map(|user| {
                let checks = user.checks.iter().filter(|check| check.id == id);
                checks
                    .map(|check| types::add_check(user, check, context))
                    .collect()
            }),
            Part::Routine(id) => {
                let routine = schema.routines.get(&id);
                routine.map(|routine| super::put_routine(routine, step, self.roles, context))
            }
            Part::Sequence(id) => schema
                .sequences
                .get(&id)
                .map(|own| self.create_sequence(own)),
            Part::SequenceOwner(id) => schema
                .sequences
                .get(&id)
                .map(|own| self.give_to_column(own)),
            Part::Remark(on) => {
                let text = schema.comments.get(&on).map(|text| &**text);
                let comment =
                    text.map(|text| properties::comment_on_target(on, Some(text), schema));
                let own = properties::without_durability(&schema.properties_of(on));
                let options = properties::properties(on, &Properties::default(), &own, schema);
                // The statement of a partitioned table's constraint has its parameters.
                Some([options.unwrap_or_default(), comment.unwrap_or_default()].concat())
            }
            Part::Durability(oid) => {
                let on = CommentTarget::Relation(ObjectId(oid));
                let own = schema.properties_of(on);
                let others = properties::without_durability(&own);
                let mut statements = properties::properties(on, &others, &own, schema)?;
                if own.is_unlogged {
                    statements.extend(properties::sequence_persistences(TableId(oid), schema));
                }
                Some(statements)
            }
            Part::Access(oid) => {
                let mut out = Alteration::default();
                if schema.privileges.contains_key(&oid) {
                    privileges::translate(oid, step, (self.roles, context), &mut out)?;
                }
                let reset = privileges::without_defaults(oid, schema, self.roles, context);
                Some([reset, out.now, out.at_end].concat())
            }
            Part::DefaultGrants(id) => Some(privileges::defaults(id, step, self.roles)),
            _ => None,
        })
    }

    fn create_sequence(&self, sequence: &Sequence) -> Vec<String> {
        let schema = self.schema;
        let Some((table, column)) = super::identity_column(sequence, schema) else {
            return super::sequence(sequence, self.step());
        };
        let numbering = column
            .identity
            .iter()
            .filter_map(|own| table::numbering(own, schema));
        let alter = format!(
            "ALTER TABLE {} ALTER {}",
            table.qualified(),
            quote(&column.name)
        );
        numbering
            .map(|numbering| format!("{alter} ADD{numbering}"))
            .collect()
    }

    /// The server wants the sequence of a column to have the owner of its table.
    fn give_to_column(&self, sequence: &Sequence) -> Vec<String> {
        let table = sequence
            .owner
            .and_then(|(table, _)| self.schema.table(table));
        let owner = table.map(|table| {
            let start = quote_literal(&format!("ALTER SEQUENCE {} OWNER TO ", sequence.qualified()));
            let table = quote_literal(&table.qualified());
            super::block(&format!(
                "EXECUTE {start} || (SELECT relowner::regrole::text FROM pg_class WHERE oid = {table}::regclass);"
            ))
        });
        let link = table::ownership(sequence, self.schema);
        owner.into_iter().chain([link]).collect()
    }

    fn create_in(&self, table: &Table, part: Part) -> Translation<Option<Vec<String>>> {
        let schema = self.schema;
        let context = &self.context;
        let of = table.qualified();
        let column = part.column().and_then(|id| table.column(id));
        let alter = column.map(|column| format!("ALTER {}", quote(&column.name)));
        let statement = match part {
            Part::Table(_) => Some(table::create_bare(table, "TABLE", Some(schema), context)),
            Part::NotNull(..) => {
                column.map(|column| inheritance::set_not_null("", table, column, schema))
            }
            Part::Default(..) => {
                let default = column.and_then(|column| definitions::default(context, column));
                let both = alter.zip(default);
                both.map(|(alter, value)| {
                    format!("ALTER TABLE ONLY {of} {alter} SET DEFAULT {value}")
                })
            }
            Part::Check(_, id) => Some(table::add_constraint(table, id, context)),
            // A partition that is detached keeps its copy of the parent's key.
            Part::ForeignKey(_, id) => {
                let add = table::add_constraint(table, id, context);
                return Ok(Some(vec![self.drop(part), add]));
            }
            Part::Index(_, id) => return Ok(Some(self.create_index(table, id))),
            Part::Attachment(_) => partitions::attachment(table, context),
            Part::IndexAttachment(_, id) => {
                let parent = schema.object_lineage(table.id, id).nth(1);
                parent.and_then(|(_, of)| partitions::attach_index(id, of, schema))
            }
            Part::View(id) => {
                let view = schema.views.get(&id);
                return view
                    .map(|view| views::put_view(view, self.step(), context))
                    .transpose();
            }
            Part::Trigger(_, id) => {
                let found = schema.triggers_of(table.id).iter().find(|own| own.id == id);
                found.map(|trigger| match part.origin(schema) {
                    Some(_) => objects::switch_trigger(trigger, table),
                    None => objects::create_trigger(trigger, table, context),
                })
            }
            _ => None,
        };
        Ok(statement.map(|statement| vec![statement]))
    }

    /// Takes over the index that was built in advance, if there is one. A partitioned table gets only
    /// its own index, to which those of its partitions are attached later.
    fn create_index(&self, table: &Table, id: ObjectId) -> Vec<String> {
        let schema = self.schema;
        let context = &self.context;
        let constraint = || {
            let add = table::add_constraint(table, id, context);
            add.replacen("ALTER TABLE ", "ALTER TABLE ONLY ", 1)
        };
        let Some(index) = table.indexes.iter().find(|index| index.id == id) else {
            return vec![constraint()];
        };
        let create = definitions::index(context, id).unwrap_or_default();
        // An index that is built in advance gets its storage parameters afterwards.
        let on = CommentTarget::Relation(id);
        let plain = if schema.properties.contains_key(&on) {
            let mut plain = Schema::clone(schema);
            plain.properties.remove(&on);
            definitions::index(&constant_context(&Arc::new(plain)), id).unwrap_or_default()
        } else {
            create.clone()
        };
        if !index.constraint {
            vec![adopting(table, &index.name, &plain, &create)]
        } else if is_attachable(schema, table, index) {
            let add = adopting(table, &index.name, &plain, &constraint());
            vec![add, attaching(table, index)]
        } else {
            vec![constraint()]
        }
    }

    /// The SQL that drops a part, if the server has it. It fails if other objects depend on the part.
    pub(crate) fn drop(&self, part: Part) -> String {
        let schema = self.schema;
        if let Some(table) = part.table().and_then(|id| schema.heading(id)) {
            return self.drop_in(table, part).unwrap_or_default();
        }
        let statements = match part {
            Part::Namespace(oid) => {
                let own = parts::namespace(oid, schema).filter(|own| *own != Namespace::Public);
                own.map(|own| vec![format!("DROP SCHEMA IF EXISTS {}", quote(own.name()))])
            }
            Part::Extension(id) => {
                let found = schema.extensions.iter().find(|entry| entry.1.id == id);
                found.map(|(name, _)| super::extension(name, None, schema))
            }
            Part::Named(id) => Some(super::named_object(
                &ObjectChange::Drop(id),
                schema,
                &self.context,
            )),
            Part::Type(id) => Some(types::drop_type(id, schema)),
            Part::DomainCheck(domain, id) => schema.types.get(&domain).map(|user| {
                let checks = user.checks.iter().filter(|check| check.id == id);
                let names = checks.map(|check| quote(&check.name));
                let alter = format!("ALTER DOMAIN {}", user.ty());
                names
                    .map(|name| format!("{alter} DROP CONSTRAINT IF EXISTS {name}"))
                    .collect()
            }),
            Part::Routine(id) => Some(super::drop_routine(id, schema)),
            Part::Sequence(id) => {
                let sequence = schema.sequences.get(&id);
                let numbered = sequence.and_then(|own| super::identity_column(own, schema));
                let identity = numbered.map(|(table, column)| {
                    let name = quote(&column.name);
                    format!(
                        "ALTER TABLE IF EXISTS {} ALTER {name} DROP IDENTITY IF EXISTS",
                        table.qualified()
                    )
                });
                Some(
                    identity
                        .into_iter()
                        .chain(super::drop_sequence(id, schema))
                        .collect(),
                )
            }
            Part::SequenceOwner(id) => schema.sequences.get(&id).map(|sequence| {
                vec![format!(
                    "ALTER SEQUENCE IF EXISTS {} OWNED BY NONE",
                    sequence.qualified()
                )]
            }),
            Part::Access(oid) => Some(privileges::withdrawal(
                oid,
                schema,
                self.roles,
                &self.context,
            )),
            _ => None,
        };
        statements.unwrap_or_default().join("; ")
    }

    fn drop_in(&self, table: &Table, part: Part) -> Option<String> {
        let schema = self.schema;
        let of = table.qualified();
        let column = || Some(quote(&table.column(part.column()?)?.name));
        Some(match part {
            Part::Table(_) => format!("DROP TABLE IF EXISTS {of}"),
            Part::View(id) => views::drop_view(id, schema).concat(),
            Part::Generated(..) => format!(
                "ALTER TABLE {of} ALTER {} DROP EXPRESSION IF EXISTS",
                column()?
            ),
            Part::NotNull(_, id) => inheritance::drop_not_null(table, table.column(id)?, schema),
            Part::Default(..) => format!("ALTER TABLE ONLY {of} ALTER {} DROP DEFAULT", column()?),
            Part::Check(_, id) | Part::Index(_, id) | Part::ForeignKey(_, id) => {
                table::drop_part(table, id)
            }
            Part::Attachment(_) => partitions::detachment(table, schema)?,
            Part::Trigger(_, id) if part.origin(schema).is_none() => {
                let trigger = schema
                    .triggers_of(table.id)
                    .iter()
                    .find(|own| own.id == id)?;
                objects::drop_trigger(trigger, table)
            }
            _ => return None,
        })
    }

    /// An object that has a name of its own in its schema of SQL, as ALTER takes it.
    pub(crate) fn designation(&self, part: Part) -> Option<String> {
        let schema = self.schema;
        Some(match part {
            Part::Named(id) => named_objects::designation(schema.objects.get(&id)?, &self.context),
            Part::Type(id) => {
                let user = schema.types.get(&id);
                format!(
                    "TYPE {}",
                    user.filter(|user| !types::is_part_of_other(user))?.ty()
                )
            }
            Part::Routine(id) => objects::signature(schema.routines.get(&id)?, &self.context),
            Part::Sequence(id) => format!("SEQUENCE {}", schema.sequences.get(&id)?.qualified()),
            // ALTER TABLE takes all relations.
            Part::Table(id) | Part::View(id) => {
                format!("TABLE {}", schema.heading(id)?.qualified())
            }
            _ => return None,
        })
    }
}

/// The statements that create all objects of a schema, for a source that has lost them.
pub(crate) fn creation(schema: &Schema, roles: &ServerRoles) -> Creation {
    let schema = &Arc::new(schema.clone());
    let generator = Generator::new(schema, roles);
    let mut creation = Creation::from([(NO_TABLE, vec![objects::settings(schema)])]);
    let mut all = parts::all(schema);
    // The first statement of a relation creates it.
    all.sort_by_key(|part| !matches!(part, Part::Table(_) | Part::View(_)));
    for part in all {
        let relation = relation_of(part, schema);
        let sql = match (part, relation) {
            // An object that the source still has keeps its grants and comments.
            (_, None) if part.phase(schema) == Phase::Remarks => continue,
            (Part::Routine(id), _) => {
                let create =
                    objects::create_unowned_routine(&schema.routines[&id], &generator.context);
                create.replacen(" OR REPLACE", "", 1)
            }
            _ => or_failure(generator.create(part)),
        };
        let statements = creation.entry(relation.unwrap_or(NO_TABLE)).or_default();
        statements.extend(Some(sql).filter(|sql| !sql.is_empty()));
        // Without its policies, a table must show no rows rather than all.
        if let Part::Table(id) = part
            && let Some(table) = schema.table(id)
            && schema.privileges_of(id.0).has_row_security
        {
            statements.push(objects::row_security(table, schema.privileges_of(id.0)));
        }
    }
    creation
}

/// The table or view with which a source has lost a part.
fn relation_of(part: Part, schema: &Schema) -> Option<TableId> {
    let oid = part.object(schema)?;
    match schema.sequences.get(&ObjectId(oid)) {
        // The default of its column needs it first.
        Some(sequence)
            if matches!(part, Part::Sequence(_)) && !is_of_identity(sequence, schema) =>
        {
            None
        }
        Some(sequence) => sequence.owner.map(|(table, _)| table),
        None => schema.heading(TableId(oid)).map(|heading| heading.id),
    }
}

/// What has no translation becomes a statement that fails, and so is reported like all other omissions.
fn or_failure(translated: Translation<String>) -> String {
    translated.unwrap_or_else(|what| {
        super::block(&format!(
            "RAISE 'pyql cannot create %', {};",
            quote_literal(&what)
        ))
    })
}

/// Names a part for operators, such as `index by_name of public.people`.
pub(crate) fn describe(part: Part, schema: &Schema) -> String {
    let object = |oid: u32| {
        let (kind, name, namespace) = schema.describe(oid);
        let name = namespace.map_or(name.clone(), |own| format!("{}.{name}", own.name()));
        format!("{kind} {name}")
    };
    let whole = part.object(schema).map(object).unwrap_or_default();
    let table = part.table().and_then(|id| schema.heading(id));
    let column = table
        .zip(part.column())
        .and_then(|(table, id)| table.column(id));
    let column = column.map_or("", |column| &column.name);
    let name = |id| table.map_or("", |table| table::name_of(table, id));
    let own = match part {
        Part::Extension(id) => {
            let found = schema.extensions.iter().find(|entry| entry.1.id == id);
            return format!("extension {}", found.map_or("", |entry| entry.0));
        }
        Part::DefaultGrants(_) => return "default privileges".to_owned(),
        Part::Remark(on) => {
            let target = properties::commented(on, schema).unwrap_or(whole);
            return format!("comment or options of {target}");
        }
        Part::Namespace(_)
        | Part::Named(_)
        | Part::Type(_)
        | Part::Routine(_)
        | Part::Sequence(_)
        | Part::Table(_)
        | Part::View(_) => return whole,
        Part::DomainCheck(..) => "check".to_owned(),
        Part::PartitionKey(_) => "partition key".to_owned(),
        Part::ColumnType(..) => format!("type of column {column}"),
        Part::Collation(..) => format!("collation of column {column}"),
        Part::Generated(..) => format!("expression of column {column}"),
        Part::NotNull(..) => format!("NOT NULL of column {column}"),
        Part::Default(..) => format!("default of column {column}"),
        Part::SequenceOwner(_) => "OWNED BY".to_owned(),
        Part::Check(_, id) => format!("check {}", name(id)),
        Part::Index(_, id) => format!("index {}", name(id)),
        Part::Attachment(_) => "parent".to_owned(),
        Part::IndexAttachment(_, id) => format!("parent of index {}", name(id)),
        Part::LookupIndex(_, id) => format!("pyql's copy of index {}", name(id)),
        Part::RowIdentity(_) => "replica identity".to_owned(),
        Part::ForeignKey(_, id) => format!("foreign key {}", name(id)),
        Part::Trigger(table, id) => {
            let trigger = schema.triggers_of(table).iter().find(|own| own.id == id);
            format!("trigger {}", trigger.map_or("", |own| &own.name))
        }
        Part::Durability(_) => "UNLOGGED or REPLICA IDENTITY".to_owned(),
        Part::Access(_) => "owner, policies and grants".to_owned(),
    };
    format!("{own} of {whole}")
}
