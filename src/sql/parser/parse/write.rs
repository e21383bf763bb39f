//! INSERT, UPDATE, DELETE, TRUNCATE and COPY.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::encoding::Encoding;

use super::Parser;
use super::lexer::Token;
use crate::keywords::{CopyForce, CopyFormat, CopyHeader, CopyOnError, CopyVerbosity};
use crate::syntax::{
    Assignment, CommonBody, ConflictTarget, Copy, CopySource, Delete, Expr, Insert, Location, Name,
    Node, OnConflict, Overriding, Path, SelectItem, Statement, Step, Update, With,
};

impl Parser<'_> {
    pub(super) fn insert(&mut self, with: Option<With>) -> Result<Statement> {
        self.expect_keywords(&["insert", "into"])?;
        let table = self.path()?;
        let alias = if self.take_keyword("as") {
            Some(self.name()?)
        } else {
            None
        };
        let mut insert = self.insert_into(table, alias)?;
        insert.with = with;
        if !self.take_keywords(&["default", "values"]) {
            insert.source = Some(self.query()?);
        }
        insert.on_conflict = self.on_conflict()?;
        insert.returning = self.returning()?;
        Ok(Statement::Insert(Box::new(insert)))
    }

    /// Parses the columns of an INSERT and OVERRIDING.
    pub(super) fn insert_into(&mut self, table: Path, alias: Option<Name>) -> Result<Insert> {
        let (columns, parts) = if self.is_mark("(") && !self.starts_parenthesized_query() {
            let (names, parts) = self.parenthesized(Self::target_column)?.into_iter().unzip();
            (Some(names), parts)
        } else {
            (None, Vec::new())
        };
        let overriding = if self.take_keyword("overriding") {
            let kind = match self.take_one_of(&["user", "system"]) {
                Some("user") => Overriding::User,
                Some(_) => Overriding::System,
                None => return self.unexpected(),
            };
            self.expect_keyword("value")?;
            Some(kind)
        } else {
            None
        };
        Ok(Insert {
            with: None,
            table,
            alias,
            columns,
            parts,
            overriding,
            source: None,
            on_conflict: None,
            returning: Vec::new(),
        })
    }

    /// Parses the name of a column to be written, and the steps to a part of it.
    fn target_column(&mut self) -> Result<(Name, Vec<Step>)> {
        let name = self.name()?;
        let mut part = Vec::new();
        loop {
            if self.take_mark(".") {
                part.push(Step::Field(self.label()?));
            } else if self.take_mark("[") {
                part.push(self.subscript()?);
            } else {
                return Ok((name, part));
            }
        }
    }

    pub(super) fn returning(&mut self) -> Result<Vec<SelectItem>> {
        if self.take_keyword("returning") {
            self.list(Self::target)
        } else {
            Ok(Vec::new())
        }
    }

    fn on_conflict(&mut self) -> Result<Option<OnConflict>> {
        let location = self.location();
        if !self.take_keywords(&["on", "conflict"]) {
            return Ok(None);
        }
        let target_location = self.location();
        let target = if self.is_mark("(") {
            let columns = self.parenthesized(|parser| {
                let column = parser.expression()?;
                if parser.is_name() || matches!(column.node, Node::Collate { .. }) {
                    return parser.unsupported("a collation or operator class in ON CONFLICT");
                }
                Ok(column)
            })?;
            ConflictTarget::Columns(columns, self.where_clause()?)
        } else if self.take_keywords(&["on", "constraint"]) {
            ConflictTarget::Constraint(self.name()?)
        } else {
            ConflictTarget::Any
        };
        self.expect_keyword("do")?;
        if self.take_keyword("nothing") {
            return Ok(Some(OnConflict {
                location,
                target_location,
                target,
                update: None,
            }));
        }
        self.expect_keywords(&["update", "set"])?;
        if target == ConflictTarget::Any {
            return Err(self
                .failure(
                    location,
                    "ON CONFLICT DO UPDATE requires inference specification or constraint name",
                )
                .hint("For example, ON CONFLICT (column_name)."));
        }
        let set = self.assignments()?;
        let filter = self.where_clause()?;
        Ok(Some(OnConflict {
            location,
            target_location,
            target,
            update: Some((set, filter)),
        }))
    }

    pub(super) fn assignments(&mut self) -> Result<Vec<Assignment>> {
        Ok(self.list(Self::assignment)?.into_iter().flatten().collect())
    }

    /// Parses an assignment. `(a[1], b) = (…)` becomes one for each column.
    fn assignment(&mut self) -> Result<Vec<Assignment>> {
        let multiple = self.is_mark("(");
        let targets = if multiple {
            self.parenthesized(Self::target_column)?
        } else {
            vec![self.target_column()?]
        };
        if !self.take_operator("=") {
            return self.unexpected();
        }
        let value = self.expression()?;
        let values = match &value.node {
            _ if !multiple => vec![value],
            _ if targets.iter().all(|target| target.1.is_empty()) => {
                let columns = targets.into_iter().map(|target| target.0).collect();
                return Ok(vec![Assignment {
                    columns,
                    part: Vec::new(),
                    multiple,
                    value,
                }]);
            }
            Node::Row(items) if items.len() == targets.len() => items.clone(),
            Node::Row(_) => {
                let message = "number of columns does not match number of values";
                return Err(Error::new(SqlState::SYNTAX_ERROR, message));
            }
            _ => return self.unsupported("a query for a part of a column"),
        };
        let single = |((name, part), value)| Assignment {
            columns: vec![name],
            part,
            multiple: false,
            value,
        };
        Ok(targets.into_iter().zip(values).map(single).collect())
    }

    /// Parses the table of UPDATE, DELETE or MERGE and its alias.
    pub(super) fn written_table(&mut self, next: &str) -> Result<(Path, Option<Name>)> {
        let table = self.path()?;
        self.take_operator("*");
        let alias = if self.take_keyword("as") || (self.is_name() && !self.is_keyword(next)) {
            Some(self.name()?)
        } else {
            None
        };
        Ok((table, alias))
    }

    /// Parses WHERE with a condition, or with CURRENT OF and a cursor.
    fn where_or_cursor(&mut self) -> Result<(Option<Expr>, Option<Name>)> {
        Ok(if self.take_keywords(&["where", "current", "of"]) {
            (None, Some(self.name()?))
        } else {
            (self.where_clause()?, None)
        })
    }

    pub(super) fn update(&mut self, with: Option<With>) -> Result<Statement> {
        self.expect_keyword("update")?;
        let only = self.take_keyword("only");
        let (table, alias) = self.written_table("set")?;
        self.expect_keyword("set")?;
        let set = self.assignments()?;
        let from = if self.take_keyword("from") {
            self.list(Self::relation_item)?
        } else {
            Vec::new()
        };
        let (filter, cursor) = self.where_or_cursor()?;
        let returning = self.returning()?;
        Ok(Statement::Update(Box::new(Update {
            with,
            table,
            only,
            alias,
            set,
            from,
            filter,
            cursor,
            returning,
        })))
    }

    pub(super) fn delete(&mut self, with: Option<With>) -> Result<Statement> {
        self.expect_keywords(&["delete", "from"])?;
        let only = self.take_keyword("only");
        let (table, alias) = self.written_table("using")?;
        let using = if self.take_keyword("using") {
            self.list(Self::relation_item)?
        } else {
            Vec::new()
        };
        let (filter, cursor) = self.where_or_cursor()?;
        let returning = self.returning()?;
        Ok(Statement::Delete(Box::new(Delete {
            with,
            table,
            only,
            alias,
            using,
            filter,
            cursor,
            returning,
        })))
    }

    /// Parses a list of tables, each with whether it follows ONLY.
    pub(super) fn table_list(&mut self) -> Result<Vec<(Path, bool)>> {
        self.list(|parser| {
            let only = parser.take_keyword("only");
            let path = parser.path()?;
            parser.take_operator("*");
            Ok((path, only))
        })
    }

    pub(super) fn truncate(&mut self) -> Result<Statement> {
        self.expect_keyword("truncate")?;
        self.take_keyword("table");
        let tables = self.table_list()?;
        let restart_identity = self.take_keywords(&["restart", "identity"]);
        if !restart_identity {
            self.take_keywords(&["continue", "identity"]);
        }
        let cascade = self.cascade();
        Ok(Statement::Truncate {
            tables,
            restart_identity,
            cascade,
        })
    }

    /// Consumes `CASCADE` or `RESTRICT`. Returns true for `CASCADE`.
    pub(super) fn cascade(&mut self) -> bool {
        self.take_one_of(&["cascade", "restrict"]) == Some("cascade")
    }

    pub(super) fn copy(&mut self) -> Result<Statement> {
        self.expect_keyword("copy")?;
        let old_binary = self.take_keyword("binary");
        let source = self.copy_source()?;
        let from = match (self.take_one_of(&["from", "to"]), &source) {
            (Some("from"), CopySource::Table(..)) => true,
            (Some("to"), _) => false,
            _ => return self.unexpected(),
        };
        let peer = if from { "stdin" } else { "stdout" };
        if !self.take_keyword(peer) && self.take_one_of(&["stdin", "stdout"]).is_none() {
            return match self.token(0) {
                Token::String(_) if from => Err(no_files("pg_read_server_files", "from a file")),
                Token::String(_) => Err(no_files("pg_write_server_files", "to a file")),
                _ if self.is_keyword("program") => Err(no_files(
                    "pg_execute_server_program",
                    "to or from an external program",
                )),
                _ => self.unexpected(),
            };
        }
        let mut copy = Copy {
            source,
            from,
            format: if old_binary {
                CopyFormat::Binary
            } else {
                CopyFormat::Text
            },
            delimiter: None,
            null: None,
            default: None,
            on_error: CopyOnError::Stop,
            verbosity: CopyVerbosity::Default,
            header: CopyHeader::No,
            quote: None,
            escape: None,
            encoding: None,
            forced: Vec::new(),
            filter: None,
        };
        let with = self.take_keyword("with");
        if self.is_mark("(") {
            self.expect_mark("(")?;
            self.copy_options(&mut copy)?;
            self.expect_mark(")")?;
        } else {
            let any = self.old_copy_options(&mut copy)?;
            if with && !any && !self.at_end() {
                return self.unexpected();
            }
        }
        if from {
            copy.filter = self.where_clause()?;
        }
        Ok(Statement::Copy(Box::new(copy)))
    }

    fn copy_source(&mut self) -> Result<CopySource> {
        if self.take_mark("(") {
            let statement = match self.nested(Self::common_body)? {
                CommonBody::Query(query) => Box::new(Statement::Query(query)),
                CommonBody::Writes(statement) => statement,
            };
            self.expect_mark(")")?;
            return Ok(CopySource::Statement(statement));
        }
        let path = self.path()?;
        let columns = if self.is_mark("(") {
            Some(self.parenthesized(Self::name)?)
        } else {
            None
        };
        Ok(CopySource::Table(path, columns))
    }

    /// Parses the options in parentheses, each of which may be given once.
    fn copy_options(&mut self, copy: &mut Copy) -> Result<()> {
        let mut named = Vec::new();
        self.list(|parser| {
            let option = parser.word(0).map(str::to_owned);
            if option.is_some() && named.contains(&option) {
                return Err(parser.failure(parser.location(), "conflicting or redundant options"));
            }
            named.push(option);
            parser.copy_option(copy)
        })?;
        if !copy.from && copy.header == CopyHeader::Match {
            let message = "cannot use \"match\" with HEADER in COPY TO";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(())
    }

    /// Parses an option in parentheses, such as `FORMAT csv`, `HEADER` or
    /// `DELIMITER ','`.
    fn copy_option(&mut self, copy: &mut Copy) -> Result<()> {
        let location = self.location();
        let option = self.label()?.text;
        match option.as_str() {
            "format" => {
                let format = self.word_or_string()?;
                copy.format = match format.as_str() {
                    "text" => CopyFormat::Text,
                    "csv" => CopyFormat::Csv,
                    "binary" => CopyFormat::Binary,
                    _ => return Err(self.unknown_choice("format", &format, location)),
                };
            }
            "on_error" if !copy.from => {
                let message = "COPY ON_ERROR cannot be used with COPY TO";
                return Err(self.invalid_option(message, location));
            }
            "on_error" => {
                let choice = self.word_or_string()?;
                copy.on_error = match choice.to_ascii_lowercase().as_str() {
                    "stop" => CopyOnError::Stop,
                    "ignore" => CopyOnError::Ignore,
                    _ => return Err(self.unknown_choice("ON_ERROR", &choice, location)),
                };
            }
            "log_verbosity" => {
                let choice = self.word_or_string()?;
                copy.verbosity = match choice.to_ascii_lowercase().as_str() {
                    "default" => CopyVerbosity::Default,
                    "verbose" => CopyVerbosity::Verbose,
                    _ => return Err(self.unknown_choice("LOG_VERBOSITY", &choice, location)),
                };
            }
            "freeze" => {
                self.boolean_option()?;
            }
            "delimiter" => copy.delimiter = Some(self.string()?),
            "null" => copy.null = Some(self.option_text()?),
            "default" => copy.default = Some(self.option_text()?),
            "quote" => copy.quote = Some(self.string()?),
            "escape" => copy.escape = Some(self.string()?),
            "header" => copy.header = self.header_option()?,
            "encoding" => {
                let encoding = self.word_or_string()?;
                copy.encoding = Some(self.encoding(&encoding, location)?);
            }
            "force_quote" => self.forced(copy, CopyForce::Quote, location)?,
            "force_not_null" => self.forced(copy, CopyForce::NotNull, location)?,
            "force_null" => self.forced(copy, CopyForce::Null, location)?,
            _ => {
                return Err(self.failure(location, format!("option \"{option}\" not recognized")));
            }
        }
        Ok(())
    }

    /// Parses the value of an option that is a text, which needs no quotes if it is a word or a number.
    fn option_text(&mut self) -> Result<String> {
        let Token::Integer(digits) = self.token(0) else {
            return self.word_or_string();
        };
        let digits = digits.clone();
        self.advance();
        Ok(digits)
    }

    fn header_option(&mut self) -> Result<CopyHeader> {
        if let Token::String(text) | Token::Word { text, .. } = self.token(0)
            && text.eq_ignore_ascii_case("match")
        {
            self.advance();
            return Ok(CopyHeader::Match);
        }
        Ok(if self.boolean_option()? {
            CopyHeader::Yes
        } else {
            CopyHeader::No
        })
    }

    /// Parses the columns of a FORCE option that begins at `location`.
    fn forced(&mut self, copy: &mut Copy, force: CopyForce, location: Location) -> Result<()> {
        if copy.forced.iter().any(|(earlier, _)| *earlier == force) {
            return Err(self.failure(location, "conflicting or redundant options"));
        }
        let name = |parser: &mut Self| {
            Ok(Name {
                location: parser.location(),
                text: parser.word_or_string()?,
            })
        };
        let names = if self.take_operator("*") {
            None
        } else if self.is_mark("(") {
            Some(self.parenthesized(name)?)
        } else {
            Some(self.list(Self::name)?)
        };
        copy.forced.push((force, names));
        Ok(())
    }

    fn encoding(&self, name: &str, location: Location) -> Result<Encoding> {
        let unknown = || {
            let message = "argument to option \"encoding\" must be a valid encoding name";
            self.invalid_option(message, location)
        };
        Encoding::named(name).ok_or_else(unknown)?.supported()
    }

    fn unknown_choice(&self, option: &str, choice: &str, location: Location) -> Error {
        let message = format!("COPY {option} \"{choice}\" not recognized");
        self.invalid_option(&message, location)
    }

    fn invalid_option(&self, message: &str, location: Location) -> Error {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_position(Some(super::position(self.text, location)))
    }

    pub(super) fn word_or_string(&mut self) -> Result<String> {
        match self.token(0) {
            Token::String(_) => self.string(),
            _ => Ok(self.label()?.text),
        }
    }

    /// Parses the value of a Boolean option. A missing value means true.
    pub(super) fn boolean_option(&mut self) -> Result<bool> {
        let value = match self.token(0) {
            Token::String(text) | Token::Integer(text) => text.to_ascii_lowercase(),
            Token::Word { text, .. } => text.clone(),
            _ => return Ok(true),
        };
        let location = self.location();
        self.advance();
        match value.as_str() {
            "true" | "on" | "1" => Ok(true),
            "false" | "off" | "0" => Ok(false),
            _ => Err(self.failure(location, "option requires a Boolean value")),
        }
    }

    /// Parses the options in the syntax before PostgreSQL 9.0:
    /// `DELIMITER AS ',' NULL '' CSV HEADER`.
    fn old_copy_options(&mut self, copy: &mut Copy) -> Result<bool> {
        let mut any = false;
        loop {
            let Some(word) = self.word(0) else {
                return Ok(any);
            };
            match word {
                "binary" => copy.format = CopyFormat::Binary,
                "csv" => copy.format = CopyFormat::Csv,
                "header" => copy.header = CopyHeader::Yes,
                "freeze" => {}
                "delimiter" | "delimiters" | "null" | "quote" | "escape" | "encoding" => {
                    let location = self.location();
                    self.advance();
                    self.take_keyword("as");
                    let value = self.string()?;
                    match word {
                        "null" => copy.null = Some(value),
                        "quote" => copy.quote = Some(value),
                        "escape" => copy.escape = Some(value),
                        "encoding" => copy.encoding = Some(self.encoding(&value, location)?),
                        _ => copy.delimiter = Some(value),
                    }
                    any = true;
                    continue;
                }
                "force" => {
                    let location = self.location();
                    self.advance();
                    let force = match self.take_one_of(&["quote", "null"]) {
                        Some("quote") => CopyForce::Quote,
                        Some(_) => CopyForce::Null,
                        None => self
                            .expect_keywords(&["not", "null"])
                            .map(|()| CopyForce::NotNull)?,
                    };
                    self.forced(copy, force, location)?;
                    any = true;
                    continue;
                }
                _ => return Ok(any),
            }
            self.advance();
            any = true;
        }
    }
}

/// The error of COPY with files and programs of the server. No user has the
/// privileges for them.
fn no_files(role: &str, object: &str) -> Error {
    let message =
        format!("must be superuser or have privileges of the {role} role to COPY {object}");
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).hint(
        "Anyone can COPY to stdout or from stdin. psql's \\copy command also works for anyone.",
    )
}
