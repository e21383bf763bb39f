//! Makes a translated trigger fire when the source's trigger does.

use pyql_catalog::schema::Action;
use pyql_expression::function::string::quote_literal;
use pyql_types::name::{public, quote};
use xxhash_rust::xxh3::xxh3_64;

use super::parse::{Dialect, Language};
use super::scope::{Job, Place, Relation, named};
use super::script::{Script, skip_head};
use super::translator::Translator;
use super::{Translated, differs};
use crate::definitions::{Definition, Importance};
use crate::{ForeignTrigger, MAX_NAME_BYTES, Table};

/// A trigger for PostgreSQL.
pub struct TranslatedTrigger {
    /// The function and the trigger.
    pub definitions: [Definition; 2],
    /// Statements that the planner must accept, since it checks a function only when it runs it.
    pub statements: Vec<String>,
    /// The trigger's name, if it has to differ from that in the source.
    pub new_name: Option<String>,
    /// A table that the trigger sees in another state if a statement writes several rows. PostgreSQL
    /// runs AFTER triggers after all rows, and the sources after each row.
    pub unsettled_table: Option<String>,
}

/// When a trigger fires.
#[derive(Clone, Copy, PartialEq)]
struct Firing {
    timing: &'static str,
    event: &'static str,
}

impl Firing {
    fn of(trigger: &ForeignTrigger) -> Firing {
        let first_of = |words: [&'static str; 3]| {
            let mut head = trigger.head.split(' ');
            head.find_map(|word| {
                words
                    .into_iter()
                    .find(|keyword| keyword.eq_ignore_ascii_case(word))
            })
            .unwrap_or_default()
        };
        Firing {
            timing: first_of(["BEFORE", "AFTER", "INSTEAD"]),
            event: first_of(["INSERT", "UPDATE", "DELETE"]),
        }
    }
}

impl Translator<'_> {
    /// Translates a trigger, or says why it cannot be translated. The views must come first.
    pub fn trigger(&self, trigger: &ForeignTrigger) -> Translated<TranslatedTrigger> {
        let table = named(&self.relations, &trigger.table).ok_or("its table is not carried")?;
        let firing = Firing::of(trigger);
        let job = self.trigger_job(trigger);
        let script = self.script(trigger, table, &job, &rows(table, firing, false))?;
        if script.updates_own_table && (firing.timing, firing.event) == ("BEFORE", "UPDATE") {
            return differs("an UPDATE of the trigger's own table before an UPDATE");
        }
        let name = self.ordered_name(trigger);
        let mut function = format!("{}_{name}", trigger.table);
        // Table a with trigger b_c must not share its function with table a_b and trigger c.
        if self.found.triggers.iter().any(|other| {
            other.table != trigger.table && format!("{}_{}", other.table, other.name) == function
        }) {
            function = format!("{}.{name}", trigger.table);
        }
        let mut definitions =
            trigger_definitions(function, &name, &trigger.table, &trigger.head, &script.body);
        definitions[1].object = format!("trigger {} of table {}", trigger.name, trigger.table);
        let statements = self
            .script(trigger, table, &job, &rows(table, firing, true))?
            .statements;
        Ok(TranslatedTrigger {
            definitions,
            statements,
            new_name: Some(name).filter(|name| *name != trigger.name),
            unsettled_table: self.unsettled_table(firing, table, &job),
        })
    }

    fn trigger_job<'j>(&'j self, trigger: &'j ForeignTrigger) -> Job<'j> {
        let language = Language {
            dialect: self.dialect,
            mode: &trigger.mode,
        };
        self.job(language, Place::Trigger)
    }

    /// Finds a table that a trigger reads, and that is written in the other phase of its statement.
    fn unsettled_table(&self, firing: Firing, table: &Relation, job: &Job<'_>) -> Option<String> {
        let mut written: Vec<_> = (firing.timing == "AFTER")
            .then(|| table.name.clone())
            .into_iter()
            .collect();
        for other in self
            .found
            .triggers
            .iter()
            .filter(|trigger| trigger.table == table.name)
        {
            let theirs = Firing::of(other);
            let job = self.trigger_job(other);
            if theirs.event == firing.event
                && theirs != firing
                && self
                    .script(other, table, &job, &rows(table, theirs, false))
                    .is_ok()
            {
                written.extend(job.written.take());
            }
        }
        written
            .into_iter()
            .find(|table| job.read.borrow().contains(table))
    }

    fn script<'t>(
        &self,
        trigger: &ForeignTrigger,
        table: &'t Relation,
        job: &Job<'_>,
        rows: &[Relation],
    ) -> Translated<Script<'t>> {
        let scope = job.scope(rows);
        let event = Firing::of(trigger).event;
        let mut script = Script {
            table,
            body: String::new(),
            statements: Vec::new(),
            updates_own_table: false,
        };
        let end = if event == "DELETE" {
            "RETURN OLD;"
        } else {
            "RETURN NEW;"
        };
        let mut skips = Vec::new();
        if let Some(condition) = &trigger.condition {
            let condition = scope.condition(&job.language.expression(condition)?)?;
            skips.push(format!("{} IS NOT TRUE", script.checked(&condition)));
        }
        let mut enter = String::new();
        let mut leave = String::new();
        match self.dialect {
            // In SQLite a trigger does not fire while it runs.
            Dialect::Sqlite => {
                let running = format!("'trigger.running_{:x}'", xxh3_64(trigger.name.as_bytes()));
                skips.push(format!(
                    "pg_trigger_depth() > 1 AND current_setting({running}, true) = 'on'"
                ));
                [enter, leave] = ["on", ""]
                    .map(|setting| format!("PERFORM set_config({running}, '{setting}', true); "));
            }
            Dialect::Mysql => {
                let own = self
                    .found
                    .tables
                    .iter()
                    .filter(|found| found.name == table.name);
                skips.extend(own.flat_map(|table| self.cascade_tests(table, event)));
            }
        }
        for condition in skips {
            script.body += &format!("IF {condition} THEN {end} END IF; ");
        }
        script.body += &enter;
        job.language.parse(&trigger.body, |parser| {
            skip_head(parser);
            script.block(parser, scope)
        })?;
        script.body += &(leave + end);
        Ok(script)
    }

    /// The conditions under which a foreign key has changed the row, which fires no trigger in
    /// MySQL. The row's old parent is gone by then.
    fn cascade_tests(&self, table: &Table, event: &str) -> Vec<String> {
        let keys = table.cascades().filter(|key| match event {
            _ if named(&self.relations, &key.parent).is_none() => false,
            "DELETE" => key.on_delete == Action::Cascade,
            "UPDATE" => {
                key.on_delete == Action::SetNull
                    || matches!(key.on_update, Action::Cascade | Action::SetNull)
            }
            _ => false,
        });
        let tests = keys.map(|key| {
            let each = |test: fn(String, String) -> String, operator: &str| {
                let pairs = key.columns.iter().zip(&key.parent_columns);
                pairs
                    .map(|(own, parent)| test(quote(own), quote(parent)))
                    .collect::<Vec<_>>()
                    .join(operator)
            };
            let mut test = each(|own, _| format!("OLD.{own} IS NOT NULL"), " AND ");
            if event == "UPDATE" {
                test += &format!(
                    " AND ({})",
                    each(
                        |own, _| format!("NEW.{own} IS DISTINCT FROM OLD.{own}"),
                        " OR "
                    )
                );
            }
            let same = each(
                |own, parent| format!("parent.{parent} = OLD.{own}"),
                " AND ",
            );
            format!(
                "{test} AND NOT EXISTS (SELECT 1 FROM {} AS parent WHERE {same})",
                public(&key.parent)
            )
        });
        tests.collect()
    }

    /// A name with which the trigger fires in the source's order.
    fn ordered_name(&self, trigger: &ForeignTrigger) -> String {
        let is_peer = |other: &&ForeignTrigger| {
            other.table == trigger.table && Firing::of(other) == Firing::of(trigger)
        };
        let names: Vec<_> = self
            .found
            .triggers
            .iter()
            .filter(is_peer)
            .map(|peer| &peer.name)
            .collect();
        if names.is_sorted() {
            return trigger.name.clone();
        }
        let number = names
            .iter()
            .take_while(|name| ***name != trigger.name)
            .count()
            + 1;
        let width = names.len().to_string().len();
        format!("{number:0width$}_{}", trigger.name)
    }
}

/// NEW and OLD. With `are_null` their fields are NULLs, so that a statement can be planned alone.
fn rows(table: &Relation, firing: Firing, are_null: bool) -> [Relation; 2] {
    ["NEW", "OLD"].map(|name| {
        let mut row = table.clone().aliased(name, name.to_owned());
        let is_early = name == "NEW" && firing.timing == "BEFORE";
        for field in &mut row.fields {
            field.is_hidden = true;
            if is_early && (field.is_generated || field.is_identity && firing.event == "INSERT") {
                field.term = differs(format!("NEW.{} before it is generated", field.name));
            }
            if let Ok(term) = &mut field.term {
                term.has_affinity = false;
                if are_null {
                    term.sql = format!("(NULL::{})", term.type_name());
                }
            }
        }
        // An UPDATE can change the key, but not the rowid.
        if firing.event == "UPDATE" && (name == "OLD") != (firing.timing == "BEFORE") {
            row.key = None;
        }
        row
    })
}

/// The function and the trigger that run statements of PL/pgSQL for each row.
pub(crate) fn trigger_definitions(
    mut function: String,
    name: &str,
    table: &str,
    head: &str,
    body: &str,
) -> [Definition; 2] {
    const HASH_DIGITS: usize = 9;
    if function.len() > MAX_NAME_BYTES {
        let hash = xxh3_64(function.as_bytes()) as u32;
        function.truncate(function.floor_char_boundary(MAX_NAME_BYTES - HASH_DIGITS));
        function += &format!("_{hash:08x}");
    }
    let called = public(&function);
    let on = public(table);
    let body = quote_literal(&format!("BEGIN {body} END"));
    [
        Definition::new(
            format!("function {function}()"),
            format!("CREATE FUNCTION {called}() RETURNS trigger LANGUAGE plpgsql AS {body}"),
            format!("DROP FUNCTION {called}() CASCADE"),
        ),
        Definition::new(
            format!("trigger {name} of table {table}"),
            format!(
                "CREATE TRIGGER {} {head} ON {on} FOR EACH ROW EXECUTE FUNCTION {called}()",
                quote(name)
            ),
            format!("DROP TRIGGER {} ON {on}", quote(name)),
        )
        .with(Importance::Rule),
    ]
}
