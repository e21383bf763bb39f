//! FROM: tables, subqueries, functions and joins.

use pyql_base::error::Result;

use super::Parser;
use super::keywords::KeywordCategory;
use super::lexer::Token;
use crate::keywords::JoinKind;
use crate::syntax::{Alias, FromItem, JoinCondition, Name, Sample};

impl Parser<'_> {
    pub(super) fn relation_item(&mut self) -> Result<FromItem> {
        self.nested(|parser| {
            let first = parser.relation_primary()?;
            parser.joined(first)
        })
    }

    /// Parses the joins that follow an item.
    fn joined(&mut self, mut left: FromItem) -> Result<FromItem> {
        loop {
            let location = self.location();
            let natural = self.take_keyword("natural");
            let kind = match self.word(0) {
                Some("cross") if !natural => {
                    self.advance();
                    JoinKind::Cross
                }
                Some("inner") => {
                    self.advance();
                    JoinKind::Inner
                }
                Some("join") => JoinKind::Inner,
                Some("left") => self.outer(JoinKind::Left),
                Some("right") => self.outer(JoinKind::Right),
                Some("full") => self.outer(JoinKind::Full),
                _ if natural => return self.unexpected(),
                _ => return Ok(left),
            };
            self.expect_keyword("join")?;
            self.grow()?;
            // If the condition does not follow immediately, a further join
            // belongs to the right side.
            let right = if natural || kind == JoinKind::Cross {
                self.relation_primary()?
            } else {
                self.nested(Self::right_side)?
            };
            let (condition, alias) = self.join_condition(natural, kind)?;
            left = FromItem::Join {
                kind,
                left: Box::new(left),
                right: Box::new(right),
                condition,
                alias,
                location,
            };
        }
    }

    /// Parses `b JOIN c ON …` in `a JOIN b JOIN c ON … ON …`.
    fn right_side(&mut self) -> Result<FromItem> {
        let primary = self.relation_primary()?;
        if matches!(self.word(0), Some("on" | "using")) {
            return Ok(primary);
        }
        self.joined(primary)
    }

    fn outer(&mut self, kind: JoinKind) -> JoinKind {
        self.advance();
        self.take_keyword("outer");
        kind
    }

    fn join_condition(
        &mut self,
        natural: bool,
        kind: JoinKind,
    ) -> Result<(JoinCondition, Option<Alias>)> {
        if natural {
            return Ok((JoinCondition::Natural, None));
        }
        if kind == JoinKind::Cross {
            return Ok((JoinCondition::None, None));
        }
        if self.take_keyword("using") {
            let columns = self.parenthesized(Self::name)?;
            let alias = self.take_keyword("as").then(|| self.name()).transpose()?;
            return Ok((JoinCondition::Using(columns, alias), None));
        }
        self.expect_keyword("on")?;
        Ok((JoinCondition::On(Box::new(self.expression()?)), None))
    }

    fn relation_primary(&mut self) -> Result<FromItem> {
        let lateral = self.take_keyword("lateral");
        let location = self.location();
        if self.is_mark("(") {
            if self.starts_parenthesized_query() {
                self.expect_mark("(")?;
                let query = Box::new(self.query()?);
                self.expect_mark(")")?;
                let alias = self.alias()?;
                return Ok(FromItem::Subquery {
                    query,
                    alias,
                    lateral,
                    location,
                });
            }
            self.expect_mark("(")?;
            let mut item = self.relation_item()?;
            self.expect_mark(")")?;
            match &mut item {
                FromItem::Join { alias, .. } => *alias = self.alias()?,
                _ => return self.unexpected(),
            }
            return Ok(item);
        }
        if self.are_keywords(&["rows", "from"]) && self.mark_ahead(2, "(") {
            self.at += 2;
            let mut calls = self.parenthesized(Self::rows_from_call)?.into_iter();
            let Some(call) = calls.next() else {
                return self.unexpected();
            };
            return self.function_item(call, calls.collect(), lateral);
        }
        if self.is_keyword("xmltable") && self.mark_ahead(1, "(") {
            return self.unsupported("XMLTABLE");
        }
        self.table_or_function(lateral)
    }

    fn table_or_function(&mut self, lateral: bool) -> Result<FromItem> {
        let location = self.location();
        let only = self.take_keyword("only");
        let parenthesis = only && self.take_mark("(");
        let special = match self.word(0) {
            Some(word) => self.mark_ahead(1, "(") && is_function_keyword(word),
            None => false,
        };
        let starts_special = matches!(
            self.word(0),
            Some(
                "current_date"
                    | "current_timestamp"
                    | "current_user"
                    | "session_user"
                    | "user"
                    | "current_role"
                    | "current_catalog"
                    | "localtimestamp"
                    | "localtime"
            )
        );
        if special || starts_special || self.json_construct().is_some() {
            let call = self.primary()?;
            return self.function_item(call, Vec::new(), lateral);
        }
        let mut path = vec![if self.mark_ahead(1, "(") {
            self.name_of(&[
                KeywordCategory::Unreserved,
                KeywordCategory::ColumnName,
                KeywordCategory::TypeOrFunction,
            ])?
        } else {
            self.name()?
        }];
        while self.take_mark(".") {
            path.push(self.label()?);
        }
        if self.is_mark("(") {
            let call = self.call_after(location, path)?;
            return self.function_item(call, Vec::new(), lateral);
        }
        if parenthesis {
            self.expect_mark(")")?;
        }
        self.take_operator("*");
        let alias = self.alias()?;
        Ok(FromItem::Table {
            path,
            only,
            alias,
            sample: self.sample()?,
        })
    }

    fn sample(&mut self) -> Result<Option<Box<Sample>>> {
        if !self.take_keyword("tablesample") {
            return Ok(None);
        }
        let mut sample = Sample {
            method: self.path()?,
            arguments: self.parenthesized(Self::expression)?,
            seed: None,
        };
        if self.take_keyword("repeatable") {
            self.expect_mark("(")?;
            sample.seed = Some(self.expression()?);
            self.expect_mark(")")?;
        }
        Ok(Some(Box::new(sample)))
    }

    /// Parses one function call in ROWS FROM.
    fn rows_from_call(&mut self) -> Result<crate::syntax::Expr> {
        let call = self.primary()?;
        if self.is_keyword("as") {
            return self.unsupported("a column definition list");
        }
        match call.node {
            crate::syntax::Node::Call(_) => Ok(call),
            _ => self.unexpected(),
        }
    }

    fn function_item(
        &mut self,
        call: crate::syntax::Expr,
        more: Vec<crate::syntax::Expr>,
        lateral: bool,
    ) -> Result<FromItem> {
        let ordinality = self.take_keywords(&["with", "ordinality"]);
        let alias = if self.is_keyword("as") && self.mark_ahead(1, "(") {
            self.advance();
            let name = match &call.node {
                crate::syntax::Node::Call(call) => call.name.last().cloned(),
                _ => None,
            };
            match name {
                Some(name) => Some(self.column_definitions(name)?),
                None => return self.unexpected(),
            }
        } else {
            self.alias_with(true)?
        };
        Ok(FromItem::Function {
            call,
            more,
            alias,
            ordinality,
            lateral,
        })
    }

    /// Parses `[AS] name [(columns)]`.
    fn alias(&mut self) -> Result<Option<Alias>> {
        self.alias_with(false)
    }

    /// Like `alias`. With `types`, the columns of a function can have types.
    fn alias_with(&mut self, types: bool) -> Result<Option<Alias>> {
        let explicit = self.take_keyword("as");
        if !explicit && !self.is_name() {
            return Ok(None);
        }
        let name = self.name()?;
        let mut columns = Vec::new();
        if self.is_mark("(") {
            let is_definition = matches!(self.token(2), Token::Word { .. } | Token::String(_));
            if types && is_definition && matches!(self.token(1), Token::Word { .. }) {
                return self.column_definitions(name).map(Some);
            }
            self.expect_mark("(")?;
            columns = self.list(Self::name)?;
            self.expect_mark(")")?;
        }
        Ok(Some(Alias {
            name,
            columns,
            types: Vec::new(),
        }))
    }

    /// Parses a column definition list such as `(a int, b text)`, which
    /// describes the rows of a function.
    fn column_definitions(&mut self, name: Name) -> Result<Alias> {
        let defined = self.parenthesized(|parser| Ok((parser.name()?, parser.type_name()?)))?;
        let (columns, types) = defined.into_iter().unzip();
        Ok(Alias {
            name,
            columns,
            types,
        })
    }
}

/// Whether a keyword is the name of a function with its own syntax.
fn is_function_keyword(word: &str) -> bool {
    matches!(
        word,
        "coalesce"
            | "greatest"
            | "least"
            | "nullif"
            | "extract"
            | "substring"
            | "trim"
            | "position"
            | "overlay"
    )
}
