//! CREATE and ALTER ROLE, and their synonyms with USER.

use pyql_base::error::{Error, Result, SqlState};

use super::Parser;
use crate::admin::{AdminStatement, NewDefault, NewPassword, UserOptions};
use crate::command::{SessionStatement, SettingValue};
use crate::syntax::Statement;

impl Parser<'_> {
    /// Parses CREATE ROLE from the word ROLE or USER on.
    pub(super) fn create_user(&mut self) -> Result<Statement> {
        let is_role = !self.is_keyword("user");
        self.advance();
        let name = self.name()?.text;
        let mut options = self.user_options(true)?;
        let login = &mut options.attributes.login;
        *login = login.or(is_role.then_some(false));
        Ok(Statement::Admin(AdminStatement::CreateUser {
            name,
            options,
        }))
    }

    /// Parses ALTER ROLE from the word ROLE or USER on.
    pub(super) fn alter_user(&mut self) -> Result<Statement> {
        self.advance();
        let name = self.label()?.text;
        if self.take_keywords(&["rename", "to"]) {
            let to = self.name()?.text;
            return Ok(Statement::Admin(AdminStatement::RenameUser { name, to }));
        }
        if matches!(self.word(0), Some("set" | "reset" | "in")) {
            let database = self.take_keywords(&["in", "database"]);
            let database = database.then(|| self.database_name()).transpose()?;
            return self.alter_defaults(database, Some(name));
        }
        let options = self.user_options(false)?;
        Ok(Statement::Admin(AdminStatement::AlterUser {
            name,
            options,
        }))
    }

    /// Parses SET or RESET for a database or a role.
    pub(super) fn alter_defaults(
        &mut self,
        database: Option<String>,
        role: Option<String>,
    ) -> Result<Statement> {
        let first = self.at;
        let (name, value) = if self.take_keyword("set")
            && let name = self.setting_name()?
            && self.take_keywords(&["from", "current"])
        {
            (Some(name), NewDefault::FromCurrent)
        } else {
            self.at = first;
            let statement = if self.is_keyword("set") {
                self.set()?
            } else {
                self.reset()?
            };
            match statement {
                Statement::Session(SessionStatement::Set { name, value, .. }) => match value {
                    SettingValue::Values(values) => (Some(name), NewDefault::Values(values)),
                    SettingValue::Default => (Some(name), NewDefault::Reset),
                    SettingValue::Interval(_) => {
                        return self.unsupported("an interval as a default");
                    }
                },
                Statement::Session(SessionStatement::Reset { name }) => {
                    (Some(name), NewDefault::Reset)
                }
                Statement::Session(SessionStatement::ResetAll) => (None, NewDefault::Reset),
                _ => return self.unsupported("this default of a role or database"),
            }
        };
        Ok(Statement::Admin(AdminStatement::Defaults {
            database,
            role,
            name,
            value,
        }))
    }

    fn user_options(&mut self, is_new: bool) -> Result<UserOptions> {
        self.take_keyword("with");
        let mut options = UserOptions::default();
        while let Some(word) = self.word(0) {
            self.advance();
            let is_on = Some(!word.starts_with("no"));
            let attributes = &mut options.attributes;
            match word {
                "encrypted" => {}
                "password" => {
                    options.password = Some(if self.take_keyword("null") {
                        NewPassword::Null
                    } else {
                        NewPassword::Text(self.string()?)
                    });
                }
                "superuser" | "nosuperuser" => options.admin = is_on,
                "login" | "nologin" => attributes.login = is_on,
                "inherit" | "noinherit" => attributes.inherit = is_on,
                "bypassrls" | "nobypassrls" => attributes.bypass_row_security = is_on,
                "createdb" | "nocreatedb" => attributes.createdb = is_on,
                "createrole" | "nocreaterole" => attributes.createrole = is_on,
                "noreplication" => {}
                "in" if is_new && self.take_one_of(&["role", "group"]).is_some() => {
                    options.member_of = self.role_names()?;
                }
                "connection" => {
                    self.expect_keyword("limit")?;
                    attributes.connection_limit = Some(self.connection_limit()?);
                }
                "valid" => {
                    self.expect_keyword("until")?;
                    options.valid_until = Some(self.string()?);
                }
                "replication" | "role" | "admin" | "user" | "sysid" => {
                    self.at -= 1;
                    return self.unsupported(&format!("role option {}", word.to_uppercase()));
                }
                _ => {
                    self.at -= 1;
                    let message = format!("unrecognized role option \"{word}\"");
                    return Err(self.failure(self.location(), message));
                }
            }
        }
        Ok(options)
    }

    fn connection_limit(&mut self) -> Result<i32> {
        let limit = self.signed_integer()?;
        let valid = i32::try_from(limit).ok().filter(|limit| *limit >= -1);
        valid.ok_or_else(|| {
            let message = format!("invalid connection limit: {limit}");
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })
    }

    pub(super) fn role_names(&mut self) -> Result<Vec<String>> {
        self.list(|parser| {
            parser.take_keyword("group");
            Ok(parser.label()?.text)
        })
    }
}
