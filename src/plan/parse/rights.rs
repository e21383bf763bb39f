//! GRANT and REVOKE, and changes of the names and owners of users and
//! databases.

use super::Parser;
use crate::error::Result;
use crate::plan::statement::AdminStatement;
use crate::plan::syntax::{Name, Path, Statement};

/// The objects of a GRANT.
enum On {
    Database(String),
    Relations(Vec<Path>),
    /// Schemas, or all their objects of one kind.
    Schemas(Vec<Name>),
}

impl Parser<'_> {
    /// Parses GRANT or REVOKE. Privileges on tables and schemas are not
    /// supported on their own; the session accepts those that a user already
    /// has.
    pub(super) fn grant(&mut self, revoke: bool) -> Result<Statement> {
        self.grant_for(revoke, None)
    }

    /// Parses the rest of ALTER DEFAULT PRIVILEGES. Future objects have the same privileges as
    /// present ones, whoever creates them.
    pub(super) fn alter_default_privileges(&mut self) -> Result<Statement> {
        self.expect_keywords(&["default", "privileges"])?;
        let mut schemas = Vec::new();
        loop {
            if self.take_keywords(&["in", "schema"]) {
                schemas = self.list(Self::name)?;
            } else if self.take_keywords(&["for", "role"]) || self.take_keywords(&["for", "user"]) {
                self.list(Self::label)?;
            } else if let Some(verb @ ("grant" | "revoke")) = self.word(0) {
                return self.grant_for(verb == "revoke", Some(schemas));
            } else {
                return self.unexpected();
            }
        }
    }

    /// `future` has the schemas of ALTER DEFAULT PRIVILEGES.
    fn grant_for(&mut self, revoke: bool, future: Option<Vec<Name>>) -> Result<Statement> {
        self.advance();
        if self.are_keywords(&["grant", "option", "for"]) {
            return self.unsupported("GRANT OPTION");
        }
        let verb = if revoke { "REVOKE" } else { "GRANT" };
        let rights = self.list(|parser| {
            let right = parser.label()?.text;
            if parser.is_mark("(") {
                parser.parenthesized(Self::name)?;
            }
            Ok(right)
        })?;
        self.take_keyword("privileges");
        if !self.is_keyword("on") {
            return self.unsupported(&format!("{verb} of a role"));
        }
        let (on, tag) = match future {
            None => (self.granted_on(verb)?, verb),
            Some(schemas) => {
                self.advance();
                let kinds = [
                    "tables",
                    "sequences",
                    "functions",
                    "routines",
                    "types",
                    "schemas",
                ];
                if self.take_one_of(&kinds).is_none() {
                    return self.unexpected();
                }
                (On::Schemas(schemas), "ALTER DEFAULT PRIVILEGES")
            }
        };
        self.expect_keyword(if revoke { "from" } else { "to" })?;
        let users = self.list(|parser| {
            parser.take_keyword("group");
            Ok(parser.label()?.text)
        })?;
        self.cascade();
        if self.are_keywords(&["with", "grant", "option"]) {
            return self.unsupported("GRANT OPTION");
        }
        let (relations, schemas) = match on {
            On::Database(database) => {
                let whole = |right: &String| matches!(right.as_str(), "connect" | "all");
                if !rights.iter().any(whole) {
                    return self.unsupported(&format!("{verb} other than CONNECT ON DATABASE"));
                }
                return Ok(Statement::Admin(AdminStatement::Grant {
                    database,
                    users,
                    revoke,
                }));
            }
            On::Relations(paths) => (paths.iter().map(dotted).collect(), Vec::new()),
            On::Schemas(names) => (Vec::new(), names.into_iter().map(|it| it.text).collect()),
        };
        Ok(Statement::Admin(AdminStatement::GrantOnObjects {
            tag,
            schemas,
            relations,
            users,
            revoke,
        }))
    }

    fn granted_on(&mut self, verb: &str) -> Result<On> {
        self.expect_keyword("on")?;
        if self.take_keyword("database") {
            let database = self.name()?.text;
            if self.is_mark(",") {
                return self.unsupported(&format!("{verb} on several databases at once"));
            }
            return Ok(On::Database(database));
        }
        if self.take_keyword("all") {
            let objects = ["tables", "sequences", "functions", "routines", "procedures"];
            if self.take_one_of(&objects).is_none() || !self.take_keywords(&["in", "schema"]) {
                return self.unexpected();
            }
            return Ok(On::Schemas(self.list(Self::name)?));
        }
        match self.word(0) {
            Some("schema") => {
                self.advance();
                return Ok(On::Schemas(self.list(Self::name)?));
            }
            Some("table" | "sequence") => self.advance(),
            Some("function" | "routine") if !self.mark_ahead(1, ",") => {
                self.advance();
                self.list(Self::signature)?;
                return Ok(On::Relations(Vec::new()));
            }
            Some(
                "procedure" | "type" | "domain" | "language" | "tablespace" | "foreign" | "large"
                | "parameter",
            ) if !self.mark_ahead(1, ",") => {
                return self.unsupported(&format!("{verb} other than CONNECT ON DATABASE"));
            }
            _ => {}
        }
        Ok(On::Relations(self.list(Self::path)?))
    }

    /// Parses the rest of ALTER DATABASE.
    pub(super) fn alter_database(&mut self) -> Result<Statement> {
        self.advance();
        let name = self.name()?.text;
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
            None => return self.unsupported("ALTER DATABASE other than RENAME and OWNER"),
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
        self.cascade();
        Ok(Statement::Admin(AdminStatement::DropOwned { users }))
    }
}

/// The text of a path, as in a `regclass` literal.
fn dotted(path: &Path) -> String {
    let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    let names: Vec<String> = path.iter().map(|name| quoted(&name.text)).collect();
    names.join(".")
}
