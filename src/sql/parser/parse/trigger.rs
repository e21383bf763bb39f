//! CREATE, ALTER and DROP TRIGGER, and enabling them.
//!
//! Not handled: FROM in a constraint trigger.

use std::collections::BTreeSet;

use pyql_base::error::Result;
use pyql_catalog::trigger::{Event, TriggerOptions};

use super::Parser;
use super::lexer::Token;
use super::routine::statement;
use crate::syntax::{
    AlterAction, CreateTrigger, Expr, Name, RoutineStatement, Statement, TriggerAction, Triggers,
};

impl Parser<'_> {
    /// Parses the statement after CREATE \[OR REPLACE\] \[CONSTRAINT\] TRIGGER.
    pub(super) fn create_trigger(
        &mut self,
        or_replace: bool,
        is_constraint: bool,
    ) -> Result<Statement> {
        let name = self.name()?;
        let is_instead = !is_constraint && self.take_keywords(&["instead", "of"]);
        let is_before = is_instead || !is_constraint && self.take_keyword("before");
        if !is_before {
            self.expect_keyword("after")?;
        }
        let (events, columns) = self.events()?;
        self.expect_keyword("on")?;
        let table = self.path()?;
        let options = TriggerOptions {
            is_instead,
            ..self.trigger_options(is_constraint)?
        };
        let mut is_for_rows = false;
        if self.take_keyword("for") {
            self.take_keyword("each");
            is_for_rows = self.take_keyword("row");
            if !is_for_rows {
                self.expect_keyword("statement")?;
            }
        }
        let condition = self
            .take_keyword("when")
            .then(|| self.trigger_condition())
            .transpose()?;
        self.expect_keyword("execute")?;
        if self.take_one_of(&["function", "procedure"]).is_none() {
            return self.unexpected();
        }
        let routine = self.routine_path()?;
        let mut arguments = Vec::new();
        self.expect_mark("(")?;
        if !self.is_mark(")") {
            arguments = self.list(Self::trigger_argument)?;
        }
        self.expect_mark(")")?;
        Ok(statement(RoutineStatement::CreateTrigger(CreateTrigger {
            name,
            or_replace,
            table,
            is_before,
            is_for_rows,
            events,
            columns,
            condition,
            routine,
            arguments,
            options,
        })))
    }

    /// Parses the clauses between the table and FOR EACH.
    fn trigger_options(&mut self, is_constraint: bool) -> Result<TriggerOptions> {
        let mut options = TriggerOptions {
            is_constraint,
            ..TriggerOptions::default()
        };
        if is_constraint && self.is_keyword("from") {
            return self.unsupported("FROM in a constraint trigger");
        } else if is_constraint {
            (options.deferrable, options.initially_deferred) = self.deferral()?.unwrap_or_default();
            if !self.are_keywords(&["for", "each", "row"]) {
                return self.unexpected();
            }
        } else if self.take_keyword("referencing") {
            while !options.has_transition_tables() || matches!(self.word(0), Some("old" | "new")) {
                let name = match self.take_one_of(&["old", "new"]) {
                    Some("old") if options.old_table.is_none() => &mut options.old_table,
                    Some("new") if options.new_table.is_none() => &mut options.new_table,
                    _ => return self.unexpected(),
                };
                self.expect_keyword("table")?;
                self.take_keyword("as");
                *name = Some(self.name()?.text);
            }
        }
        Ok(options)
    }

    /// Parses the events of a trigger, and the columns of UPDATE OF.
    fn events(&mut self) -> Result<(BTreeSet<Event>, Vec<Name>)> {
        let mut events = BTreeSet::new();
        let mut columns = Vec::new();
        while events.is_empty() || self.take_keyword("or") {
            let location = self.location();
            let event = match self.take_one_of(&["insert", "update", "delete", "truncate"]) {
                Some("insert") => Event::Insert,
                Some("update") => Event::Update,
                Some("delete") => Event::Delete,
                Some(_) => Event::Truncate,
                None => return self.unexpected(),
            };
            if event == Event::Update && self.take_keyword("of") {
                columns = self.list(Self::name)?;
            }
            if !events.insert(event) {
                return Err(self.failure(location, "duplicate trigger events specified"));
            }
        }
        Ok((events, columns))
    }

    fn trigger_condition(&mut self) -> Result<(Expr, String)> {
        self.expect_mark("(")?;
        let from = self.location().0 as usize;
        let condition = self.expression()?;
        let text = self.text[from..self.end()].to_owned();
        self.expect_mark(")").map(|()| (condition, text))
    }

    fn trigger_argument(&mut self) -> Result<String> {
        match self.token(0) {
            Token::Integer(text) | Token::Decimal(text) | Token::String(text) => {
                self.advance();
                Ok(text.clone())
            }
            _ => Ok(self.label()?.text),
        }
    }

    /// Parses the rest of ALTER TRIGGER.
    pub(super) fn alter_trigger(&mut self) -> Result<Statement> {
        self.advance();
        self.on_trigger(|parser| {
            parser.expect_keywords(&["rename", "to"])?;
            parser.name().map(TriggerAction::Rename)
        })
    }

    /// Parses the rest of DROP TRIGGER. Nothing depends on a trigger.
    pub(super) fn drop_trigger(&mut self) -> Result<Statement> {
        self.advance();
        let if_exists = self.if_exists();
        self.on_trigger(|parser| {
            parser.cascade();
            Ok(TriggerAction::Drop { if_exists })
        })
    }

    pub(super) fn drop_rule(&mut self) -> Result<Statement> {
        self.advance();
        let if_exists = self.if_exists();
        let name = self.name()?;
        self.expect_keyword("on")?;
        let table = self.path()?;
        self.cascade();
        Ok(statement(RoutineStatement::DropRule {
            name,
            table,
            if_exists,
        }))
    }

    /// Parses the statement after COMMENT ON TRIGGER.
    pub(super) fn comment_on_trigger(&mut self) -> Result<Statement> {
        self.on_trigger(|parser| parser.comment_text().map(TriggerAction::Comment))
    }

    fn on_trigger(
        &mut self,
        action: impl FnOnce(&mut Self) -> Result<TriggerAction>,
    ) -> Result<Statement> {
        let name = self.name()?;
        self.expect_keyword("on")?;
        let table = self.path()?;
        Ok(statement(RoutineStatement::AlterTrigger(
            name,
            table,
            action(self)?,
        )))
    }

    /// Parses ENABLE or DISABLE TRIGGER in ALTER TABLE, if that comes next.
    pub(super) fn trigger_switch(&mut self) -> Result<Option<AlterAction>> {
        const SWITCHES: [(&[&str], char); 4] = [
            (&["enable", "trigger"], 'O'),
            (&["enable", "always", "trigger"], 'A'),
            (&["enable", "replica", "trigger"], 'R'),
            (&["disable", "trigger"], 'D'),
        ];
        let Some((_, enabled)) = SWITCHES
            .into_iter()
            .find(|(words, _)| self.take_keywords(words))
        else {
            return Ok(None);
        };
        let which = match self.take_one_of(&["all", "user"]) {
            Some("all") => Triggers::All,
            Some(_) => Triggers::User,
            None => Triggers::Named(self.name()?),
        };
        Ok(Some(AlterAction::SetTriggers(which, enabled)))
    }
}
