//! UNLOGGED, storage parameters and the actions of ALTER TABLE that change them.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::index_method::Parameters;

use super::Parser;
use crate::syntax::{ColumnStorage, SequenceOption, Statement, StorageAction};

impl Parser<'_> {
    /// Parses the rest of CREATE UNLOGGED.
    pub(super) fn create_unlogged(&mut self) -> Result<Statement> {
        let mut statement = self.create_object()?;
        match &mut statement {
            Statement::CreateTable(create) => create.options.is_unlogged = true,
            Statement::CreateTableAs(create) => create.options.is_unlogged = true,
            Statement::CreateSequence { options, .. } => {
                options.push(SequenceOption::Unlogged(true))
            }
            _ => return self.unexpected(),
        }
        Ok(statement)
    }

    /// Parses WITH (fillfactor = 70), and skips USING heap and TABLESPACE pg_default.
    pub(super) fn storage_options(&mut self) -> Result<Parameters> {
        let mut parameters = Vec::new();
        loop {
            if self.mark_ahead(1, "(") && self.take_keyword("with") {
                parameters = self.parameters()?;
            } else if self.take_keywords(&["using", "index", "tablespace"])
                || self.take_keyword("tablespace")
            {
                self.only_object("tablespace", "pg_default")?;
            } else if self.take_keyword("using") {
                self.only_object("access method", "heap")?;
            } else if !self.take_keywords(&["without", "oids"]) {
                return Ok(parameters);
            }
        }
    }

    /// Parses the name of the only object of its kind. Fails with 42704 for another name.
    fn only_object(&mut self, kind: &str, only: &str) -> Result<()> {
        let name = self.name()?.text;
        if name != only {
            let message = format!("{kind} \"{name}\" does not exist");
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
        }
        Ok(())
    }

    /// Parses SET LOGGED or UNLOGGED, and returns whether it is the latter.
    pub(super) fn set_unlogged(&mut self) -> Option<bool> {
        let is_unlogged = self.take_keywords(&["set", "unlogged"]);
        (is_unlogged || self.take_keywords(&["set", "logged"])).then_some(is_unlogged)
    }

    pub(super) fn storage_action(&mut self) -> Result<Option<StorageAction>> {
        Ok(Some(if self.take_keywords(&["cluster", "on"]) {
            StorageAction::ClusterOn(Some(self.name()?))
        } else if self.take_keywords(&["set", "without", "cluster"]) {
            StorageAction::ClusterOn(None)
        } else if self.take_keywords(&["replica", "identity", "using", "index"]) {
            StorageAction::ReplicaIdentity('i', Some(self.name()?))
        } else if self.take_keywords(&["replica", "identity"]) {
            StorageAction::ReplicaIdentity(
                self.chosen(&[("default", 'd'), ("full", 'f'), ("nothing", 'n')])?,
                None,
            )
        } else {
            return Ok(self.set_unlogged().map(StorageAction::Unlogged));
        }))
    }

    /// Parses what may follow ALTER COLUMN and its name.
    pub(super) fn column_storage(&mut self) -> Result<Option<ColumnStorage>> {
        Ok(Some(if self.take_keywords(&["set", "statistics"]) {
            ColumnStorage::Statistics(self.signed_integer()?)
        } else if self.take_keywords(&["set", "storage"]) {
            self.storage()?
        } else if self.take_keywords(&["set", "compression"]) {
            self.compression()?
        } else if self.mark_ahead(1, "(")
            && let Some(verb) = self.take_one_of(&["set", "reset"])
        {
            ColumnStorage::Options(self.parameters()?, verb == "set")
        } else {
            return Ok(None);
        }))
    }

    pub(super) fn storage(&mut self) -> Result<ColumnStorage> {
        self.chosen(&[
            ("plain", 'p'),
            ("external", 'e'),
            ("extended", 'x'),
            ("main", 'm'),
        ])
        .map(ColumnStorage::Storage)
    }

    pub(super) fn compression(&mut self) -> Result<ColumnStorage> {
        self.chosen(&[("pglz", Some('p')), ("lz4", Some('l')), ("default", None)])
            .map(ColumnStorage::Compression)
    }

    /// Consumes one of these words, and returns the value paired with it.
    pub(super) fn chosen<T: Copy>(&mut self, words: &[(&str, T)]) -> Result<T> {
        match words.iter().find(|word| self.take_keyword(word.0)) {
            Some(found) => Ok(found.1),
            None => self.unexpected(),
        }
    }
}
