//! Generates the statements that create the tables of a database again.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::{Namespace, Schema};
use pyql_expression::context::constant_context;
use pyql_expression::function::string::quote_literal;
use pyql_parser::parse;
use pyql_planner::bind;
use pyql_planner::bind::Binding;
use pyql_planner::statement::Statement;
use pyql_types::name::{public, quote};

use super::{
    Column, Comment, Constraint, ConstraintKind, Existing, MAX_NAME_BYTES, Refusal, Sequence, Table,
};

/// When a statement runs, relative to the copying of rows.
#[derive(Clone, Copy, PartialEq)]
enum DdlPhase {
    BeforeRows,
    /// Foreign keys, because rows are copied in any order, and comments.
    AfterRows,
    /// The positions of sequences.
    AtEnd,
}

/// A statement, and the object that it creates.
struct DdlStep {
    object: String,
    sql: String,
    when: DdlPhase,
}

impl Existing {
    /// Returns the statements of PostgreSQL that create the tables, without their
    /// rows, in an order in which each finds what it needs. The last ones set the
    /// positions of the sequences.
    pub fn ddl(&self) -> Vec<String> {
        self.steps().into_iter().map(|step| step.sql).collect()
    }

    /// Returns the statements of [`Existing::ddl`] that come before the rows, and
    /// those that come after them, without types and the positions of sequences.
    pub fn ddl_around_rows(&self) -> [Vec<String>; 2] {
        let steps = self.steps_of_tables();
        [DdlPhase::BeforeRows, DdlPhase::AfterRows].map(|when| {
            let chosen = steps.iter().filter(|step| step.when == when);
            chosen.map(|step| step.sql.clone()).collect()
        })
    }

    /// Returns the position of each sequence: its name, `last_value` and
    /// `is_called`.
    pub fn positions(&self) -> Vec<(String, i64, bool)> {
        let sequences = self.all_sequences();
        sequences
            .map(|it| (it.name.clone(), it.last, it.called))
            .collect()
    }

    /// Returns everything that prevents a data cluster from having these tables:
    /// what the engine found, and the statements of [`Existing::ddl`] that a data
    /// cluster does not accept.
    pub fn refusals(&self) -> Vec<Refusal> {
        self.refusals_beside(&Arc::new(Schema::empty()))
    }

    /// Like [`Existing::refusals`], for a data cluster that has this schema.
    pub fn refusals_beside(&self, known: &Arc<Schema>) -> Vec<Refusal> {
        let mut refusals = self.unsupported.clone();
        refusals.extend(
            self.needed_types()
                .iter()
                .filter_map(|it| it.refusal.clone()),
        );
        refusals.extend(self.long_names());
        refusals.extend(self.without_parent(known));
        let mut schema = known.clone();
        for step in self.steps() {
            match applied(&schema, &step.sql) {
                Ok(changed) => schema = changed,
                // One reason is enough for each object.
                Err(_) if refusals.iter().any(|it| it.object.ends_with(&step.object)) => {}
                // The tables that the step needs were refused.
                Err(_) if !self.has_tables(&step, &schema) => {}
                Err(error) => refusals.push(Refusal {
                    object: step.object,
                    reason: format!("a data cluster refuses it: {}", error.message()),
                    advice: "Change or drop it first.".to_owned(),
                }),
            }
        }
        refusals
    }

    /// Whether a schema has what a step changes, and the parent of a foreign key.
    fn has_tables(&self, step: &DdlStep, schema: &Schema) -> bool {
        if step.when == DdlPhase::AtEnd {
            // The sequence was refused, or the table that it numbers.
            return false;
        }
        let Some((_, name)) = step.object.rsplit_once(" of table ") else {
            return true;
        };
        let exists = |name: &str| schema.table_named(Namespace::Public, name).is_some();
        let mut tables = self.tables.iter();
        let table = tables.find(|table| table.name == name);
        let constraints = table.iter().flat_map(|table| &table.constraints);
        let mut refused_parents = constraints
            .filter(|it| step.object == constraint_of(it, name))
            .filter_map(parent)
            .filter(|parent| !exists(parent));
        exists(name) && refused_parents.next().is_none()
    }

    /// Refuses foreign keys whose parent is neither one of the tables nor known.
    fn without_parent(&self, known: &Schema) -> impl Iterator<Item = Refusal> {
        let is_missing = |name: &str| {
            // SQLite ignores the case of names.
            let mut tables = self.tables.iter();
            !tables.any(|table| table.name.eq_ignore_ascii_case(name))
                && known.table_named(Namespace::Public, name).is_none()
        };
        let constraints = self
            .tables
            .iter()
            .flat_map(|table| table.constraints.iter().map(move |it| (table, it)));
        constraints.filter_map(move |(table, constraint)| {
            let parent = parent(constraint).filter(|parent| is_missing(parent))?;
            let object = constraint_of(constraint, &table.name);
            let is_reported = self.unsupported.iter().any(|it| it.object == object);
            (!is_reported).then(|| Refusal {
                object,
                reason: format!("it refers to the table {parent}, which is not imported"),
                advice: "Import that table, too, or drop the constraint.".to_owned(),
            })
        })
    }

    /// Refuses names that PostgreSQL would cut off.
    fn long_names(&self) -> impl Iterator<Item = Refusal> {
        let tables = self.tables.iter().map(|table| &table.name);
        let columns = self.tables.iter().flat_map(|table| &table.columns);
        let names = tables.chain(columns.map(|column| &column.name));
        let long = names.filter(|name| name.len() > MAX_NAME_BYTES);
        long.map(|name| Refusal::long_name(name, "Rename the table or column.".to_owned()))
            .filter(|new| self.unsupported.iter().all(|it| it.object != new.object))
    }

    fn steps(&self) -> Vec<DdlStep> {
        let types = self.creating(&self.needed_types());
        let when = DdlPhase::BeforeRows;
        let types = types
            .into_iter()
            .map(|(object, sql)| DdlStep { object, sql, when });
        types.chain(self.steps_of_tables()).collect()
    }

    fn steps_of_tables(&self) -> Vec<DdlStep> {
        let mut steps = Vec::new();
        let mut add = |object, sql| {
            steps.push(DdlStep {
                object,
                sql,
                when: DdlPhase::BeforeRows,
            })
        };
        for sequence in &self.sequences {
            let options = options(sequence);
            let sql = format!("CREATE SEQUENCE {} {options}", public(&sequence.name));
            add(format!("sequence {}", sequence.name), sql);
        }
        for table in &self.tables {
            add(format!("table {}", table.name), create_table(table));
        }
        for sequence in &self.sequences {
            if let Some((table, column)) = &sequence.owner {
                let name = public(&sequence.name);
                let of = public(table);
                let sql = format!("ALTER SEQUENCE {name} OWNED BY {of}.{}", quote(column));
                add(format!("sequence {} of table {table}", sequence.name), sql);
            }
        }
        self.add_constraints(false, &mut add);
        for table in &self.tables {
            for index in &table.indexes {
                let object = format!("index {} of table {}", index.name, table.name);
                add(object, index.definition.clone());
            }
        }
        let mut add = |object, sql| {
            steps.push(DdlStep {
                object,
                sql,
                when: DdlPhase::AfterRows,
            })
        };
        // The keys to which foreign keys refer exist by now.
        self.add_constraints(true, &mut add);
        for Comment {
            table,
            object,
            text,
        } in &self.comments
        {
            let sql = format!("COMMENT ON {object} IS {}", quote_literal(text));
            add(format!("comment of table {table}"), sql);
        }
        let mut add = |object, sql| {
            steps.push(DdlStep {
                object,
                sql,
                when: DdlPhase::AtEnd,
            })
        };
        for sequence in self.all_sequences() {
            let name = public(&sequence.name).replace('\'', "''");
            let last = sequence.last;
            let called = sequence.called;
            let sql = format!("SELECT pg_catalog.setval('{name}', {last}, {called})");
            add(format!("sequence {}", sequence.name), sql);
        }
        steps
    }

    /// Adds either the foreign keys or all other constraints.
    fn add_constraints(&self, foreign: bool, add: &mut impl FnMut(String, String)) {
        for table in &self.tables {
            for constraint in &table.constraints {
                if matches!(constraint.kind, ConstraintKind::ForeignKey { .. }) != foreign {
                    continue;
                }
                let name = constraint.name.as_ref();
                let named = name.map(|it| format!("CONSTRAINT {} ", quote(it)));
                let sql = format!(
                    "ALTER TABLE {} ADD {}{}",
                    public(&table.name),
                    named.unwrap_or_default(),
                    constraint.definition
                );
                add(constraint_of(constraint, &table.name), sql);
            }
        }
    }

    fn all_sequences(&self) -> impl Iterator<Item = &Sequence> {
        let columns = self.tables.iter().flat_map(|table| &table.columns);
        let identities = columns.filter_map(|column| column.identity.as_ref());
        let owned = identities.map(|identity| &identity.sequence);
        self.sequences.iter().chain(owned)
    }
}

/// A constraint as it is called in refusals.
fn constraint_of(constraint: &Constraint, table: &str) -> String {
    let name = constraint.name.as_ref().unwrap_or(&constraint.definition);
    format!("constraint {name} of table {table}")
}

/// The table to which a foreign key refers.
fn parent(constraint: &Constraint) -> Option<&str> {
    match &constraint.kind {
        ConstraintKind::ForeignKey { parent, .. } => Some(parent),
        _ => None,
    }
}

/// Plans a statement against this schema, and returns the schema that results.
pub fn applied(schema: &Arc<Schema>, sql: &str) -> Result<Arc<Schema>> {
    let mut schema = schema.clone();
    for parsed in parse::parse(sql)? {
        let system = Arc::new(Schema::empty());
        let binding = Binding {
            schema: &schema,
            system: &system,
            context: &constant_context(&schema),
        };
        let plan = bind::plan(&parsed, &binding, &[])?;
        if let Statement::Schema(change) = plan.statement {
            schema = Arc::new(schema.apply(&change.changes)?);
        }
    }
    Ok(schema)
}

fn create_table(table: &Table) -> String {
    let columns: Vec<String> = table.columns.iter().map(definition).collect();
    let name = public(&table.name);
    format!("CREATE TABLE {name} ({})", columns.join(", "))
}

fn definition(column: &Column) -> String {
    let ty = column.ty.as_ref().map(ToString::to_string);
    let mut text = quote(&column.name);
    text.push(' ');
    text.push_str(ty.as_ref().unwrap_or(&column.declared));
    if column.not_null {
        text.push_str(" NOT NULL");
    }
    if let Some(default) = &column.default {
        text.push_str(&format!(" DEFAULT {default}"));
    }
    if let Some(expression) = &column.generated {
        text.push_str(&format!(" GENERATED ALWAYS AS ({expression}) STORED"));
    }
    if let Some(identity) = &column.identity {
        let when = if identity.always {
            "ALWAYS"
        } else {
            "BY DEFAULT"
        };
        let name = public(&identity.sequence.name);
        let options = numbers(&identity.sequence);
        text.push_str(&format!(
            " GENERATED {when} AS IDENTITY (SEQUENCE NAME {name} {options})"
        ));
    }
    text
}

fn options(sequence: &Sequence) -> String {
    format!("AS {} {}", sequence.ty, numbers(sequence))
}

fn numbers(sequence: &Sequence) -> String {
    format!(
        "START WITH {} INCREMENT BY {} MINVALUE {} MAXVALUE {}{}",
        sequence.start,
        sequence.increment,
        sequence.min,
        sequence.max,
        if sequence.cycle { " CYCLE" } else { "" }
    )
}
