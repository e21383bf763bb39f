//! CREATE TABLE, INDEX and SEQUENCE, and the syntax of constraints, which ALTER
//! TABLE also uses.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Action;

use super::Parser;
use super::lexer::Token;
use crate::syntax::{
    ColumnConstraint, ColumnConstraintKind, ColumnDefinition, CreateIndex, CreateTable,
    CreateTableAs, KeyOptions, LikeOption, Location, Name, Path, Reference, SequenceOption,
    Statement, TableConstraint, TableConstraintKind, TableElement,
};

impl Parser<'_> {
    pub(super) fn if_not_exists(&mut self) -> bool {
        self.take_keywords(&["if", "not", "exists"])
    }

    pub(super) fn if_exists(&mut self) -> bool {
        self.take_keywords(&["if", "exists"])
    }

    /// Parses the rest of CREATE … TABLE.
    pub(super) fn create_table(&mut self) -> Result<Statement> {
        let if_not_exists = self.if_not_exists();
        let path = self.path()?;
        if self.is_keyword("of") {
            return self.unsupported("CREATE TABLE OF");
        }
        if self.take_keywords(&["partition", "of"]) {
            return self.create_partition(path, if_not_exists);
        }
        let columns_then_as = self.is_keyword("as") || self.names_then_as();
        if columns_then_as {
            return self.create_table_as(path, if_not_exists);
        }
        self.expect_mark("(")?;
        let elements = if self.is_mark(")") {
            Vec::new()
        } else {
            self.list(Self::table_element)?
        };
        self.expect_mark(")")?;
        let mut inherits = Vec::new();
        let mut merged_columns = None;
        if self.take_keyword("inherits") {
            inherits = self.parenthesized(Self::path)?;
            merged_columns = self.merged_columns()?;
        } else if elements
            .iter()
            .any(|element| matches!(element, TableElement::Column(element) if element.ty.path.is_empty()))
        {
            return self.unsupported("NOT NULL as a table constraint without INHERITS");
        }
        let partition_by = self.partition_by()?;
        let options = self.table_options()?;
        Ok(Statement::CreateTable(Box::new(CreateTable {
            path,
            options,
            if_not_exists,
            elements,
            inherits,
            merged_columns,
            partition_of: None,
            column_order: Vec::new(),
            partition_by,
            dropped_numbers: self.dropped_numbers()?,
        })))
    }

    /// Parses [`CreateTable::dropped_numbers`].
    pub(super) fn dropped_numbers(&mut self) -> Result<Vec<i64>> {
        if !self.take_keyword("dropped") {
            return Ok(Vec::new());
        }
        self.parenthesized(Self::signed_integer)
    }

    /// Whether the next tokens are `(a, b) AS`, as in CREATE TABLE AS.
    fn names_then_as(&self) -> bool {
        let mut ahead = 0;
        if !self.mark_ahead(0, "(") {
            return matches!(self.word(0), Some("with" | "using" | "tablespace" | "on"));
        }
        loop {
            match self.token(ahead + 1) {
                Token::Word { .. } => {}
                _ => return false,
            }
            ahead += 2;
            if self.mark_ahead(ahead, ")") {
                return matches!(self.word(ahead + 1), Some("as" | "with" | "using" | "on"));
            }
            if !self.mark_ahead(ahead, ",") {
                return false;
            }
        }
    }

    fn create_table_as(&mut self, path: Path, if_not_exists: bool) -> Result<Statement> {
        let columns = if self.is_mark("(") {
            self.parenthesized(Self::name)?
        } else {
            Vec::new()
        };
        let options = self.table_options()?;
        self.expect_keyword("as")?;
        if self.is_keyword("execute") {
            return self.execute_within(None);
        }
        let query = self.query()?;
        let with_data = self.with_data();
        Ok(Statement::CreateTableAs(Box::new(CreateTableAs {
            path,
            options,
            if_not_exists,
            columns,
            query,
            with_data,
        })))
    }

    /// Consumes WITH DATA or WITH NO DATA. Returns `false` for the latter.
    pub(super) fn with_data(&mut self) -> bool {
        self.take_keywords(&["with", "data"]) || !self.take_keywords(&["with", "no", "data"])
    }

    fn table_element(&mut self) -> Result<TableElement> {
        if self.take_keyword("like") {
            return self.like();
        }
        if let Some(element) = self.not_null_element()? {
            return Ok(element);
        }
        if self.starts_table_constraint() {
            return self.table_constraint().map(TableElement::Constraint);
        }
        self.column_definition().map(TableElement::Column)
    }

    pub(super) fn starts_table_constraint(&self) -> bool {
        matches!(
            self.word(0),
            Some("constraint" | "check" | "unique" | "primary" | "foreign" | "exclude")
        ) && (!self.is_keyword("exclude")
            || self.word(1) == Some("using")
            || matches!(self.token(1), Token::Punctuation("(")))
    }

    fn like(&mut self) -> Result<TableElement> {
        let path = self.path()?;
        let mut options = Vec::new();
        while let Some(verb) = self.take_one_of(&["including", "excluding"]) {
            let part = self.label()?.text;
            let parts: &[LikeOption] = match part.as_str() {
                "all" => &[
                    LikeOption::Comments,
                    LikeOption::Storage,
                    LikeOption::Defaults,
                    LikeOption::Generated,
                    LikeOption::Constraints,
                    LikeOption::Identity,
                    LikeOption::Indexes,
                ],
                "defaults" => &[LikeOption::Defaults],
                "constraints" => &[LikeOption::Constraints],
                "identity" => &[LikeOption::Identity],
                "indexes" => &[LikeOption::Indexes],
                "comments" => &[LikeOption::Comments],
                "storage" => &[LikeOption::Storage],
                "statistics" | "compression" => &[],
                "generated" => &[LikeOption::Generated],
                _ => return self.unexpected(),
            };
            options.retain(|option| !parts.contains(option));
            if verb == "including" {
                options.extend_from_slice(parts);
            }
        }
        Ok(TableElement::Like(path, options))
    }

    pub(super) fn column_definition(&mut self) -> Result<ColumnDefinition> {
        let name = self.name()?;
        let ty = self.type_name()?;
        let constraints = self.column_constraints()?;
        Ok(ColumnDefinition {
            name,
            ty,
            constraints,
        })
    }

    pub(super) fn column_constraints(&mut self) -> Result<Vec<ColumnConstraint>> {
        let mut constraints = Vec::new();
        while let Some(constraint) = self.column_constraint(&mut constraints)? {
            constraints.push(constraint);
        }
        Ok(constraints)
    }

    pub(super) fn column_constraint(
        &mut self,
        before: &mut [ColumnConstraint],
    ) -> Result<Option<ColumnConstraint>> {
        let name = if self.take_keyword("constraint") {
            Some(self.name()?)
        } else {
            None
        };
        let location = self.location();
        if let Some(deferral) = self.deferral()? {
            return self.defer_last(before, deferral, location);
        }
        let mut no_inherit = false;
        let kind = if self.take_keywords(&["not", "null"]) {
            ColumnConstraintKind::NotNull
        } else if self.take_keyword("null") {
            ColumnConstraintKind::Null
        } else if self.take_keyword("default") {
            ColumnConstraintKind::Default(self.restricted_expression()?)
        } else if self.take_keyword("generated") {
            self.generated()?
        } else if self.take_keyword("check") {
            let mut condition = self.parenthesized(Self::expression)?;
            no_inherit = self.take_keywords(&["no", "inherit"]);
            match (condition.pop(), condition.is_empty()) {
                (Some(condition), true) => ColumnConstraintKind::Check(condition),
                _ => return self.unexpected(),
            }
        } else if self.take_keyword("unique") {
            let nulls_not_distinct = self.nulls_not_distinct();
            ColumnConstraintKind::Unique(KeyOptions {
                parameters: self.storage_options()?,
                nulls_not_distinct,
                ..KeyOptions::default()
            })
        } else if self.take_keywords(&["primary", "key"]) {
            ColumnConstraintKind::PrimaryKey(KeyOptions {
                parameters: self.storage_options()?,
                ..KeyOptions::default()
            })
        } else if self.is_keyword("references") {
            ColumnConstraintKind::References(self.reference()?)
        } else if self.take_keyword("collate") {
            ColumnConstraintKind::Collate(self.path()?)
        } else if name.is_some() {
            return self.unexpected();
        } else if self.take_keyword("storage") {
            ColumnConstraintKind::Storage(self.storage()?)
        } else if self.take_keyword("compression") {
            ColumnConstraintKind::Storage(self.compression()?)
        } else {
            return Ok(None);
        };
        Ok(Some(ColumnConstraint {
            name,
            location,
            kind,
            no_inherit,
        }))
    }

    /// Applies DEFERRABLE and similar attributes to the preceding constraint.
    fn defer_last(
        &mut self,
        before: &mut [ColumnConstraint],
        (deferrable, initially_deferred): (bool, bool),
        location: Location,
    ) -> Result<Option<ColumnConstraint>> {
        match before.last_mut().map(|constraint| &mut constraint.kind) {
            Some(ColumnConstraintKind::References(reference)) => {
                reference.deferrable = deferrable;
                reference.initially_deferred = initially_deferred;
            }
            Some(
                ColumnConstraintKind::Unique(options) | ColumnConstraintKind::PrimaryKey(options),
            ) => {
                options.deferrable = deferrable;
                options.initially_deferred = initially_deferred;
            }
            _ => {
                let clause = match (deferrable, initially_deferred) {
                    (_, true) => "INITIALLY DEFERRED",
                    (true, _) => "DEFERRABLE",
                    _ => "NOT DEFERRABLE",
                };
                return Err(self.failure(location, format!("misplaced {clause} clause")));
            }
        }
        self.column_constraint(before)
    }

    fn generated(&mut self) -> Result<ColumnConstraintKind> {
        let always = self.take_keyword("always");
        if !always {
            self.expect_keywords(&["by", "default"])?;
        }
        self.expect_keyword("as")?;
        if always && self.take_mark("(") {
            let value = self.expression()?;
            self.expect_mark(")")?;
            self.expect_keyword("stored")?;
            return Ok(ColumnConstraintKind::Generated(value));
        }
        self.expect_keyword("identity")?;
        let options = self.identity_options()?;
        Ok(ColumnConstraintKind::Identity { always, options })
    }

    pub(super) fn identity_options(&mut self) -> Result<Vec<SequenceOption>> {
        if !self.take_mark("(") {
            return Ok(Vec::new());
        }
        let options = self.new_identity_options()?;
        self.expect_mark(")")?;
        Ok(options)
    }

    fn nulls_not_distinct(&mut self) -> bool {
        if self.take_keywords(&["nulls", "not", "distinct"]) {
            return true;
        }
        self.take_keywords(&["nulls", "distinct"]);
        false
    }

    /// Parses \[NOT\] DEFERRABLE \[INITIALLY DEFERRED | IMMEDIATE\].
    pub(super) fn deferral(&mut self) -> Result<Option<(bool, bool)>> {
        let mut deferrable = None;
        let mut deferred = None;
        loop {
            let location = self.location();
            let (property, value) = if self.take_keywords(&["not", "deferrable"]) {
                (&mut deferrable, false)
            } else if self.take_keyword("deferrable") {
                (&mut deferrable, true)
            } else if self.take_keywords(&["initially", "deferred"]) {
                (&mut deferred, true)
            } else if self.take_keywords(&["initially", "immediate"]) {
                (&mut deferred, false)
            } else {
                break;
            };
            if property.replace(value) == Some(!value) {
                return Err(self.failure(location, "conflicting constraint properties"));
            }
        }
        if deferrable == Some(false) && deferred == Some(true) {
            let location = self.location();
            return Err(self.failure(
                location,
                "constraint declared INITIALLY DEFERRED must be DEFERRABLE",
            ));
        }
        if deferrable.is_none() && deferred.is_none() {
            return Ok(None);
        }
        let initially = deferred.unwrap_or(false);
        Ok(Some((deferrable.unwrap_or(initially), initially)))
    }

    pub(super) fn table_constraint(&mut self) -> Result<TableConstraint> {
        let name = if self.take_keyword("constraint") {
            Some(self.name()?)
        } else {
            None
        };
        let location = self.location();
        let mut kind = match self.word(0) {
            Some("check") => {
                self.advance();
                self.expect_mark("(")?;
                let condition = self.expression()?;
                self.expect_mark(")")?;
                TableConstraintKind::Check(condition)
            }
            Some("unique") => {
                self.advance();
                let nulls_not_distinct = self.nulls_not_distinct();
                if self.take_keywords(&["using", "index"]) {
                    TableConstraintKind::UsingIndex {
                        primary: false,
                        index: self.name()?,
                        options: KeyOptions::default(),
                    }
                } else {
                    let (columns, options) = self.key_columns()?;
                    TableConstraintKind::Unique {
                        columns,
                        options: KeyOptions {
                            nulls_not_distinct,
                            ..options
                        },
                    }
                }
            }
            Some("primary") => {
                self.expect_keywords(&["primary", "key"])?;
                if self.take_keywords(&["using", "index"]) {
                    TableConstraintKind::UsingIndex {
                        primary: true,
                        index: self.name()?,
                        options: KeyOptions::default(),
                    }
                } else {
                    let (columns, options) = self.key_columns()?;
                    TableConstraintKind::PrimaryKey { columns, options }
                }
            }
            Some("foreign") => {
                self.expect_keywords(&["foreign", "key"])?;
                TableConstraintKind::ForeignKey {
                    columns: self.parenthesized(Self::name)?,
                    reference: self.reference()?,
                }
            }
            Some("exclude") => self.exclude_constraint()?,
            _ => return self.unexpected(),
        };
        let (not_valid, no_inherit) = self.constraint_attributes(&mut kind)?;
        Ok(TableConstraint {
            name,
            location,
            kind,
            not_valid,
            no_inherit,
        })
    }

    /// Parses NOT VALID, NO INHERIT and deferral after a constraint. Returns
    /// whether NOT VALID and NO INHERIT were specified.
    fn constraint_attributes(&mut self, kind: &mut TableConstraintKind) -> Result<(bool, bool)> {
        let mut not_valid = false;
        let mut no_inherit = false;
        loop {
            if self.take_keywords(&["not", "valid"]) {
                not_valid = true;
            } else if self.take_keywords(&["no", "inherit"]) {
                no_inherit = true;
            } else if let Some((deferrable, deferred)) = self.deferral()? {
                match kind {
                    TableConstraintKind::ForeignKey { reference, .. } => {
                        reference.deferrable = deferrable;
                        reference.initially_deferred = deferred;
                    }
                    TableConstraintKind::Unique { options, .. }
                    | TableConstraintKind::UsingIndex { options, .. }
                    | TableConstraintKind::Exclude(_, _, options)
                    | TableConstraintKind::PrimaryKey { options, .. } => {
                        options.deferrable = deferrable;
                        options.initially_deferred = deferred;
                    }
                    TableConstraintKind::Check(_) if deferrable => {
                        return Err(Error::new(
                            SqlState::FEATURE_NOT_SUPPORTED,
                            "CHECK constraints cannot be marked DEFERRABLE",
                        ));
                    }
                    _ => {}
                }
            } else {
                break;
            }
        }
        let is_check = matches!(kind, TableConstraintKind::Check(_));
        let is_foreign = matches!(kind, TableConstraintKind::ForeignKey { .. });
        let message = if no_inherit && !is_check {
            "only CHECK constraints can be marked NO INHERIT"
        } else if not_valid && !is_check && !is_foreign {
            "only CHECK and FOREIGN KEY constraints can be marked NOT VALID"
        } else {
            return Ok((not_valid, no_inherit));
        };
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }

    fn key_columns(&mut self) -> Result<(Vec<Name>, KeyOptions)> {
        let columns = self.parenthesized(Self::name)?;
        let include = self.included_columns()?;
        let options = KeyOptions {
            parameters: self.storage_options()?,
            include,
            ..KeyOptions::default()
        };
        Ok((columns, options))
    }

    /// Parses INCLUDE (columns) of an index.
    pub(super) fn included_columns(&mut self) -> Result<Vec<Name>> {
        if self.take_keyword("include") {
            self.parenthesized(Self::included_column)
        } else {
            Ok(Vec::new())
        }
    }

    fn included_column(&mut self) -> Result<Name> {
        if self.is_mark("(") {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "expressions are not supported in included columns",
            ));
        }
        self.name()
    }

    /// Parses REFERENCES table [(columns)] [MATCH …] [ON DELETE …] [ON UPDATE
    /// …].
    fn reference(&mut self) -> Result<Reference> {
        self.expect_keyword("references")?;
        let table = self.path()?;
        let columns = if self.is_mark("(") {
            self.parenthesized(Self::name)?
        } else {
            Vec::new()
        };
        let mut reference = Reference {
            table,
            columns,
            on_delete: Action::NoAction,
            delete_columns: Vec::new(),
            on_update: Action::NoAction,
            match_full: false,
            deferrable: false,
            initially_deferred: false,
        };
        let mut has_delete = false;
        let mut has_update = false;
        loop {
            if self.take_keyword("match") {
                match self.take_one_of(&["full", "simple"]) {
                    Some(kind) => reference.match_full = kind == "full",
                    None => return self.unsupported("MATCH PARTIAL"),
                }
            } else if !has_delete && self.take_keywords(&["on", "delete"]) {
                has_delete = true;
                (reference.on_delete, reference.delete_columns) = self.action()?;
            } else if !has_update && self.take_keywords(&["on", "update"]) {
                has_update = true;
                let (action, columns) = self.action()?;
                if !columns.is_empty() {
                    let message = format!(
                        "a column list with {} is only supported for ON DELETE actions",
                        action.words()
                    );
                    return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
                }
                reference.on_update = action;
            } else {
                return Ok(reference);
            }
        }
    }

    /// Parses the action of a foreign key, with the columns that it names.
    fn action(&mut self) -> Result<(Action, Vec<Name>)> {
        let action = if self.take_keywords(&["no", "action"]) {
            Action::NoAction
        } else if self.take_keyword("restrict") {
            Action::Restrict
        } else if self.take_keyword("cascade") {
            Action::Cascade
        } else if self.take_keywords(&["set", "null"]) {
            Action::SetNull
        } else if self.take_keywords(&["set", "default"]) {
            Action::SetDefault
        } else {
            return self.unexpected();
        };
        if matches!(action, Action::SetNull | Action::SetDefault) && self.is_mark("(") {
            Ok((action, self.parenthesized(Self::name)?))
        } else {
            Ok((action, Vec::new()))
        }
    }

    /// Parses the rest of CREATE \[UNIQUE\] INDEX.
    pub(super) fn create_index(&mut self, unique: bool) -> Result<Statement> {
        let concurrently = self.take_keyword("concurrently");
        let if_not_exists = self.if_not_exists();
        let name = if self.is_keyword("on") && !if_not_exists {
            None
        } else {
            Some(self.name()?)
        };
        self.expect_keyword("on")?;
        let only = self.take_keyword("only");
        let table = self.path()?;
        let method = if self.take_keyword("using") {
            Some(self.name()?)
        } else {
            None
        };
        let (columns, classes) = self.parenthesized(Self::index_column)?.into_iter().unzip();
        let include = self.included_columns()?;
        let nulls_not_distinct = self.nulls_not_distinct();
        let parameters = self.storage_options()?;
        let filter = self.where_clause()?;
        Ok(Statement::CreateIndex(Box::new(CreateIndex {
            name,
            table,
            only,
            concurrently,
            if_not_exists,
            unique,
            nulls_not_distinct,
            columns,
            include,
            filter,
            method,
            classes,
            parameters,
        })))
    }
}
