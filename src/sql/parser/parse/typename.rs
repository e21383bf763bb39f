//! Type names, in all forms of the SQL standard.

use pyql_base::error::Result;

use super::Parser;
use super::keywords::KeywordCategory;
use super::lexer::Token;
use crate::syntax::{Expr, Location, Node, TypeName};

impl Parser<'_> {
    pub(super) fn type_name(&mut self) -> Result<TypeName> {
        let location = self.location();
        if self.is_keyword("setof") {
            return self.unsupported("SETOF");
        }
        let mut ty = TypeName {
            location,
            path: Vec::new(),
            modifiers: Vec::new(),
            words: Vec::new(),
            dimensions: 0,
            fields: None,
        };
        match self.word(0) {
            Some("double") if self.word(1) != Some("precision") => self.generic(&mut ty)?,
            Some(word) if is_builtin(word) => {
                self.advance();
                self.builtin(&mut ty, word)?;
            }
            _ => self.generic(&mut ty)?,
        }
        while self.is_mark("[") {
            self.advance();
            if let Token::Integer(_) = self.token(0) {
                self.advance();
            }
            self.expect_mark("]")?;
            ty.dimensions += 1;
        }
        if ty.dimensions == 0 && self.take_keyword("array") {
            ty.dimensions = 1;
            if self.take_mark("[") {
                self.signed_integer()?;
                self.expect_mark("]")?;
            }
        }
        Ok(ty)
    }

    /// Parses a type, and adds `pg_catalog` if its name is a keyword, as PostgreSQL does.
    pub(super) fn qualified_type_name(&mut self) -> Result<TypeName> {
        let is_keyword = self.word(0).is_some_and(is_builtin);
        let mut ty = self.type_name()?;
        if is_keyword {
            ty.path.insert(0, "pg_catalog".to_owned());
        }
        Ok(ty)
    }

    fn generic(&mut self, ty: &mut TypeName) -> Result<()> {
        let name = self.name_of(&[KeywordCategory::Unreserved, KeywordCategory::TypeOrFunction])?;
        ty.path.push(name.text);
        while self.take_mark(".") {
            ty.path.push(self.label()?.text);
        }
        if self.is_mark("(") && self.word(1).is_some() {
            ty.words = self.parenthesized(Self::modifier_word)?;
            return Ok(());
        }
        self.modifiers(ty)
    }

    /// Parses an item of a modifier such as `(Point,4326)`, and keeps its case.
    fn modifier_word(&mut self) -> Result<String> {
        if self.word(0).is_none() {
            return Ok(self.signed_integer()?.to_string());
        }
        let start = self.location().0 as usize;
        self.advance();
        Ok(self.text[start..self.end()].to_owned())
    }

    fn modifiers(&mut self, ty: &mut TypeName) -> Result<()> {
        if self.is_mark("(") {
            ty.modifiers = self.parenthesized(Self::signed_integer)?;
        }
        Ok(())
    }

    /// Parses a type whose name is a keyword. Such types are always in
    /// `pg_catalog`, whatever the search path.
    fn builtin(&mut self, ty: &mut TypeName, word: &str) -> Result<()> {
        let varying = |parser: &mut Self| {
            if parser.take_keyword("varying") {
                "varchar"
            } else {
                "bpchar"
            }
        };
        let name = match word {
            "int" | "integer" => "int4",
            "smallint" => "int2",
            "bigint" => "int8",
            "real" => "float4",
            "boolean" => "bool",
            "dec" | "decimal" | "numeric" => "numeric",
            "varchar" => "varchar",
            "char" | "character" | "nchar" => varying(self),
            "national" => {
                if self.take_one_of(&["char", "character"]).is_none() {
                    return self.unexpected();
                }
                varying(self)
            }
            "double" => {
                self.expect_keyword("precision")?;
                "float8"
            }
            "float" => return self.float(ty),
            "bit" if self.take_keyword("varying") => "varbit",
            "bit" => "bit",
            "time" | "timestamp" => return self.time(ty, word),
            _ => {
                ty.path = vec!["interval".to_owned()];
                self.modifiers(ty)?;
                return self.interval_fields(ty);
            }
        };
        ty.path = vec![name.to_owned()];
        self.modifiers(ty)?;
        if matches!(name, "bpchar" | "bit") && ty.modifiers.is_empty() {
            ty.modifiers.push(1);
        }
        Ok(())
    }

    fn float(&mut self, ty: &mut TypeName) -> Result<()> {
        let location = self.location();
        self.modifiers(ty)?;
        let name = match ty.modifiers.first() {
            None | Some(25..=53) => "float8",
            Some(1..=24) => "float4",
            Some(bits) if *bits < 1 => {
                return Err(
                    self.failure(location, "precision for type float must be at least 1 bit")
                );
            }
            Some(_) => {
                return Err(self.failure(
                    location,
                    "precision for type float must be less than 54 bits",
                ));
            }
        };
        ty.modifiers.clear();
        ty.path = vec![name.to_owned()];
        Ok(())
    }

    fn time(&mut self, ty: &mut TypeName, word: &str) -> Result<()> {
        self.modifiers(ty)?;
        let zoned = self.take_keywords(&["with", "time", "zone"]);
        if !zoned {
            self.take_keywords(&["without", "time", "zone"]);
        }
        ty.path = vec![format!("{word}{}", if zoned { "tz" } else { "" })];
        Ok(())
    }
}

/// Whether a type name is a keyword with its own syntax.
fn is_builtin(word: &str) -> bool {
    matches!(
        word,
        "int"
            | "integer"
            | "smallint"
            | "bigint"
            | "real"
            | "float"
            | "double"
            | "decimal"
            | "dec"
            | "numeric"
            | "boolean"
            | "bit"
            | "char"
            | "character"
            | "varchar"
            | "national"
            | "nchar"
            | "time"
            | "timestamp"
            | "interval"
    )
}

/// A literal such as `B'101'`, as a cast whose type has the same location as its operand.
pub(super) fn bit_string(digits: &str, location: Location) -> Node {
    let node = Node::String(digits.to_owned());
    Node::Cast {
        operand: Box::new(Expr { location, node }),
        ty: TypeName {
            path: vec!["bit".to_owned()],
            modifiers: Vec::new(),
            words: Vec::new(),
            dimensions: 0,
            fields: None,
            location,
        },
    }
}
