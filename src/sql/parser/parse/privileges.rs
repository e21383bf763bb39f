//! GRANT and REVOKE, and changes of owners and of the names of databases.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::{Kind, Privileges};

use super::Parser;
use crate::admin::AdminStatement;
use crate::syntax::{Grant, Objects, Owned, PrivilegeStatement, RoutineKind, Statement};

impl Parser<'_> {
    /// Parses GRANT or REVOKE.
    pub(super) fn grant(&mut self, is_revoke: bool) -> Result<Statement> {
        self.advance();
        let for_admins = is_revoke && self.take_keywords(&["admin", "option", "for"]);
        let mut grant = self.granted(is_revoke)?;
        if for_admins || !self.take_keyword("on") {
            let inherits = self.members(&mut grant)?;
            return Ok(Statement::Admin(AdminStatement::GrantRoles {
                inherits,
                roles: grant
                    .privileges
                    .into_iter()
                    .map(|privilege| privilege.0)
                    .collect(),
                members: grant.grantees,
                is_option: for_admins || grant.is_option,
                revoke: is_revoke,
            }));
        }
        if self.take_kind("database") {
            return self.grant_on_database(grant);
        }
        let objects = self.granted_on(grant.tag())?;
        self.grantees(&mut grant)?;
        Ok(privileges(PrivilegeStatement::Grant(objects, grant)))
    }

    /// Parses the rest of ALTER DEFAULT PRIVILEGES.
    pub(super) fn alter_default_privileges(&mut self) -> Result<Statement> {
        self.expect_keywords(&["default", "privileges"])?;
        let mut owners = Vec::new();
        let mut schemas = Vec::new();
        let verb = loop {
            if self.take_keywords(&["in", "schema"]) {
                schemas = self.names()?;
            } else if self.take_keywords(&["for", "role"]) || self.take_keywords(&["for", "user"]) {
                owners = self.role_names()?;
            } else if let Some(verb) = self.take_one_of(&["grant", "revoke"]) {
                break verb;
            } else {
                return self.unexpected();
            }
        };
        let mut grant = self.granted(verb == "revoke")?;
        self.expect_keyword("on")?;
        let kind = match self.take_one_of(&["types", "schemas"]) {
            Some("types") if grant.is_revoke => return self.unsupported("REVOKE on types"),
            // Everybody may use all types.
            Some("types") => None,
            Some(_) => Some(Kind::Namespace),
            None => Some(self.plural_kind()?),
        };
        self.grantees(&mut grant)?;
        let tag = "ALTER DEFAULT PRIVILEGES";
        Ok(kind.map_or(Statement::Nothing { tag }, |kind| {
            privileges(PrivilegeStatement::Defaults {
                owners,
                schemas,
                kind,
                grant,
            })
        }))
    }

    fn plural_kind(&mut self) -> Result<Kind> {
        match self.take_one_of(&["tables", "sequences", "functions", "routines"]) {
            Some("tables") => Ok(Kind::Table),
            Some("sequences") => Ok(Kind::Sequence),
            Some(_) => Ok(Kind::Routine),
            None => self.unexpected(),
        }
    }

    /// Parses the privileges or roles.
    fn granted(&mut self, is_revoke: bool) -> Result<Grant> {
        let is_option = is_revoke && self.take_keywords(&["grant", "option", "for"]);
        let privileges = self.list(|parser| {
            let word = parser.label()?.text;
            if word == "all" {
                parser.take_keyword("privileges");
            }
            let columns = parser
                .is_mark("(")
                .then(|| parser.parenthesized(Self::name));
            Ok((word, columns.transpose()?.unwrap_or_default()))
        })?;
        Ok(Grant {
            is_revoke,
            privileges,
            grantees: Vec::new(),
            is_option,
            granted_by: None,
            cascade: false,
        })
    }

    /// Parses the statement from TO or FROM on. `option` is the word in WITH … OPTION.
    fn grantees(&mut self, grant: &mut Grant) -> Result<()> {
        self.expect_keyword(if grant.is_revoke { "from" } else { "to" })?;
        grant.grantees = self.role_names()?;
        grant.is_option |= !grant.is_revoke && self.take_keywords(&["with", "grant", "option"]);
        self.grantor(grant)
    }

    /// Like `grantees`, for the members of a role. Returns the option INHERIT.
    fn members(&mut self, grant: &mut Grant) -> Result<Option<bool>> {
        self.expect_keyword(if grant.is_revoke { "from" } else { "to" })?;
        grant.grantees = self.role_names()?;
        let mut inherits = None;
        let mut has_more = !grant.is_revoke && self.take_keyword("with");
        while has_more {
            let name = self.take_one_of(&["admin", "inherit", "set"]);
            match name.zip(self.take_one_of(&["option", "true", "false"])) {
                None => return self.unexpected(),
                Some(("inherit", value)) => inherits = Some(value != "false"),
                Some((_, "false")) => return self.unsupported("ADMIN FALSE or SET FALSE"),
                Some((name, _)) => grant.is_option |= name == "admin",
            }
            has_more = self.take_mark(",");
        }
        self.grantor(grant).map(|()| inherits)
    }

    fn grantor(&mut self, grant: &mut Grant) -> Result<()> {
        if self.take_keywords(&["granted", "by"]) {
            grant.granted_by = Some(self.label()?.text);
        }
        grant.cascade = grant.is_revoke && self.cascade();
        Ok(())
    }

    /// Consumes the word for a kind of object, unless it is the name of a table.
    fn take_kind(&mut self, word: &str) -> bool {
        let is_name = self.mark_ahead(1, ",")
            || self.mark_ahead(1, ".")
            || matches!(self.word(1), Some("to" | "from"));
        !is_name && self.take_keyword(word)
    }

    fn granted_on(&mut self, verb: &str) -> Result<Objects> {
        const OTHERS: [&str; 5] = ["language", "tablespace", "foreign", "large", "parameter"];
        if self.take_keyword("all") {
            let routines = match self.word(0) {
                Some("functions") => RoutineKind::Function,
                Some("procedures") => RoutineKind::Procedure,
                _ => RoutineKind::Any,
            };
            let kind = if self.take_keyword("procedures") {
                Kind::Routine
            } else {
                self.plural_kind()?
            };
            self.expect_keywords(&["in", "schema"])?;
            return Ok(Objects::AllIn(kind, routines, self.names()?));
        }
        let is_domain = self.is_keyword("domain");
        if self.take_kind("type") || self.take_kind("domain") {
            return Ok(Objects::Types(
                self.list(Self::qualified_type_name)?,
                is_domain,
            ));
        }
        if OTHERS.into_iter().any(|kind| self.take_kind(kind)) {
            self.at -= 1;
            return self.unsupported(&format!("{verb} on this kind of object"));
        }
        Ok(if self.take_kind("schema") {
            Objects::Schemas(self.names()?)
        } else if self.take_kind("sequence") {
            Objects::Sequences(self.paths()?)
        } else if ["function", "procedure", "routine"]
            .into_iter()
            .any(|kind| self.take_kind(kind))
        {
            self.at -= 1;
            let kind = self.routine_kind()?;
            Objects::Routines(self.list(|parser| parser.signature_of(kind))?)
        } else {
            self.take_keyword("table");
            Objects::Relations(self.paths()?)
        })
    }

    fn grant_on_database(&mut self, mut grant: Grant) -> Result<Statement> {
        let database = self.database_name()?;
        if self.is_mark(",") {
            return self.unsupported(&format!("{} on several databases at once", grant.tag()));
        }
        self.grantees(&mut grant)?;
        if grant.is_option {
            return self.unsupported("GRANT OPTION on a database");
        }
        let mut privileges = Some(Privileges::NONE);
        for (word, _) in &grant.privileges {
            let named = match Privileges::named(word) {
                None if word == "share" && grant.privileges.len() == 1 => None,
                None if word == "all" => Some(Privileges::OF_DATABASE),
                Some(privilege) if Privileges::OF_DATABASE.contains(privilege) => Some(privilege),
                _ => {
                    let message = format!(
                        "invalid privilege type {} for database",
                        word.to_uppercase()
                    );
                    return Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message));
                }
            };
            privileges = privileges.zip(named).map(|(all, one)| all | one);
        }
        Ok(Statement::Admin(AdminStatement::Grant {
            database,
            privileges,
            users: grant.grantees,
            revoke: grant.is_revoke,
        }))
    }

    fn names(&mut self) -> Result<Vec<String>> {
        self.list(|parser| Ok(parser.name()?.text))
    }

    /// Parses the role after OWNER TO.
    pub(super) fn owner_to(&mut self, object: Owned) -> Result<Statement> {
        Ok(privileges(PrivilegeStatement::Owner(
            object,
            self.label()?.text,
        )))
    }

    /// Parses ALTER LARGE OBJECT as a script, since the owner is a value in a table.
    pub(super) fn alter_large_object(&mut self) -> Result<Statement> {
        self.expect_keywords(&["large", "object"])?;
        let oid = self.signed_integer()?;
        self.expect_keywords(&["owner", "to"])?;
        let owner = super::literal(&self.label()?.text);
        let body = format!("BEGIN PERFORM pg_catalog.pyql_lo_set_owner('{oid}', {owner}); END");
        super::parse_statement(&format!("DO {}", super::literal(&body)))
    }

    /// Parses the name of an existing database.
    pub(super) fn database_name(&mut self) -> Result<String> {
        match self.take_database_with_owner() {
            Some(name) => Ok(name),
            None => Ok(self.name()?.text),
        }
    }

    /// Takes `"owner/name"` in full. Truncated like other identifiers, it could name another database.
    pub(super) fn take_database_with_owner(&mut self) -> Option<String> {
        let token = self.tokens.get(self.at)?;
        let written = &self.text[token.start - self.base..token.end - self.base];
        let name = written.strip_prefix('"')?.strip_suffix('"')?;
        let name = name.contains('/').then(|| name.replace("\"\"", "\""))?;
        self.advance();
        Some(name)
    }

    /// Parses the rest of ALTER DATABASE.
    pub(super) fn alter_database(&mut self) -> Result<Statement> {
        self.advance();
        let name = self.database_name()?;
        let statement = match self.take_one_of(&["rename", "owner"]) {
            Some("rename") => {
                self.expect_keyword("to")?;
                let to = self.name()?.text;
                AdminStatement::RenameDatabase { name, to }
            }
            Some(_) => {
                self.expect_keyword("to")?;
                let owner = self.label()?.text;
                AdminStatement::SetDatabaseOwner { name, owner }
            }
            None if matches!(self.word(0), Some("set" | "reset"))
                && self.word(1) != Some("tablespace") =>
            {
                return self.alter_defaults(Some(name), None);
            }
            None => return self.unsupported("this form of ALTER DATABASE"),
        };
        Ok(Statement::Admin(statement))
    }

    /// Parses REASSIGN OWNED.
    pub(super) fn reassign_owned(&mut self) -> Result<Statement> {
        self.advance();
        self.expect_keyword("owned")?;
        self.expect_keyword("by")?;
        let users = self.list(|parser| Ok(parser.label()?.text))?;
        self.expect_keyword("to")?;
        let owner = self.label()?.text;
        Ok(Statement::Admin(AdminStatement::ReassignOwned {
            users,
            owner,
        }))
    }

    /// Parses the rest of DROP OWNED.
    pub(super) fn drop_owned(&mut self) -> Result<Statement> {
        self.advance();
        self.expect_keyword("by")?;
        let users = self.list(|parser| Ok(parser.label()?.text))?;
        let cascade = self.cascade();
        Ok(Statement::Admin(AdminStatement::DropOwned {
            users,
            cascade,
        }))
    }
}

fn privileges(statement: PrivilegeStatement) -> Statement {
    Statement::Privileges(Box::new(statement))
}
