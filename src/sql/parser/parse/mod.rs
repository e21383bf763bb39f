//! Parses SQL text into syntax trees, following the grammar of PostgreSQL 17.
//!
//! This is a recursive-descent parser. It gives every error a position, uses
//! PostgreSQL's operator precedence and accepts nothing that PostgreSQL
//! rejects. It limits the nesting depth, so that no text can exhaust the stack.
//!
//! Not handled: some constructs, such as XML functions, which fail with
//! SQLSTATE 0A000 and their name.

mod aggregate;
mod alter;
mod build;

mod comment;
mod create;
mod expression;
mod extension;
mod from;
mod index;
mod json;
mod keywords;
mod lexer;
mod maintenance;
mod merge;
mod named;
mod namespace;
mod normal_form;
mod operator;
mod parameterize;
mod partition;
mod policy;
mod privileges;
mod query;
mod recursion;
mod redact;
mod role;
mod routine;
mod script;
mod sequence;
mod special;
mod storage;
mod temporary;
mod transaction;
mod trigger;
mod typename;
mod user_type;
pub mod uses;
mod utility;
mod view;
mod write;

use pyql_base::error::{Error, ErrorCause, Result, SqlState};
use pyql_base::limits::spend;

use crate::syntax::{Expr, Location, Name, Path, Query, Statement, TypeName};

use keywords::KeywordCategory;
pub use keywords::{literal, needs_quotes};
use lexer::{Spanned, Token};
pub use lexer::{position, refuse_escaped_quotes, token_bytes};
pub use parameterize::{Literal, Parameterized};
pub use policy::parse_condition;
pub use redact::without_constants;
pub use script::{parse_body, validate as validate_script};

/// The maximum length of the text of one request.
pub(crate) const MAX_STATEMENT_BYTES: usize = 64 << 20;

/// The maximum height of a syntax tree. Chains of operators count, since they
/// nest to the left. The limit allows all later passes over trees and plans to
/// recurse on the stack of a worker thread.
const MAX_HEIGHT: usize = 1000;

/// The maximum height of the syntax tree of stored text. It exceeds [`MAX_HEIGHT`] because
/// canonical text has parentheses around every operator, which also count.
const MAX_STORED_HEIGHT: usize = 3 * MAX_HEIGHT;

/// The maximum recursion depth of the parser.
const MAX_DEPTH: usize = 1000;

/// The work units charged for parsing one node.
const LEVEL_UNITS: usize = 32;

/// One statement of a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Parsed {
    /// The SQL of this statement alone.
    pub text: String,
    /// The syntax tree.
    pub statement: Statement,
}

/// Splits a request into its statements and parses them. Empty statements are
/// omitted.
pub fn parse(sql: &str) -> Result<Vec<Parsed>> {
    let mut parsed = Vec::new();
    for (base, tokens, semicolon) in split(sql)? {
        let end = tokens.last().map_or(base, |token| token.end);
        let text = sql[base..end].to_owned();
        let mut parser = Parser::new(&text, &tokens, base);
        parser.semicolon = semicolon.map(|at| sql[end..at].chars().count() as u32);
        let statement = parser
            .whole_statement()
            .map_err(|error| error.shift_position(&sql[..base]))?;
        parsed.push(Parsed { text, statement });
    }
    Ok(parsed)
}

/// What takes the place of RETURN in the text of the statements after BEGIN ATOMIC.
pub const RETURN_AS_SELECT: &str = "SELECT /* RETURN */ ";

/// Returns the text of each statement, whether or not it can be parsed. Fails if a quote or a comment has
/// no end.
pub fn statement_texts(sql: &str) -> Result<Vec<&str>> {
    let text = |(base, tokens, _): StatementTokens| {
        &sql[base..tokens.last().map_or(base, |token| token.end)]
    };
    Ok(split(sql)?.into_iter().map(text).collect())
}

/// Parses a single expression, such as a stored default, check or index key.
pub fn parse_expression(text: &str) -> Result<Expr> {
    alone(text, |parser| parser.expression())
}

/// Parses a query that the binder substitutes for a relation.
pub fn parse_query(text: &str) -> Result<Query> {
    alone(text, |parser| parser.query())
}

/// Parses a statement in the stored body of a routine.
pub fn parse_statement(text: &str) -> Result<Statement> {
    alone(text, |parser| parser.statement())
}

/// Parses the name of a type, as in a `regtype` literal.
pub fn parse_type(text: &str) -> Result<TypeName> {
    alone(text, |parser| parser.type_name())
}

/// Parses a path such as `a.b.c`, as in a `regclass` literal.
pub fn parse_path(text: &str) -> Result<Path> {
    alone(text, |parser| {
        let mut path = vec![parser.label()?];
        while parser.take_mark(".") {
            path.push(parser.label()?);
        }
        Ok(path)
    })
}

/// Parses a text that must consist of one item only.
fn alone<T>(text: &str, read: impl FnOnce(&mut Parser<'_>) -> Result<T>) -> Result<T> {
    check_size(text)?;
    let mut tokens = lexer::tokens(text)?;
    tokens.pop();
    let mut parser = Parser::new(text, &tokens, 0);
    parser.max_height = MAX_STORED_HEIGHT;
    let read = read(&mut parser)?;
    parser.expect_end()?;
    Ok(read)
}

fn check_size(sql: &str) -> Result<()> {
    if sql.len() > MAX_STATEMENT_BYTES {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!(
                "the text of a request can have at most {} MiB",
                MAX_STATEMENT_BYTES >> 20
            ),
        ));
    }
    Ok(())
}

/// A statement of a request: the byte offset where it starts, its tokens, and the
/// byte offset of the semicolon after it.
type StatementTokens = (usize, Vec<Spanned>, Option<usize>);

fn split(sql: &str) -> Result<Vec<StatementTokens>> {
    check_size(sql)?;
    let mut statements = Vec::new();
    let mut current: Vec<Spanned> = Vec::new();
    // The number of ENDs that the body of a routine still needs.
    let mut open = 0;
    for token in lexer::tokens(sql)? {
        if open > 0 {
            open += i32::from(is_word(&token, "case")) - i32::from(is_word(&token, "end"));
        } else if let [first, .., last] = &current[..] {
            open = i32::from(
                is_word(&token, "atomic") && is_word(last, "begin") && is_word(first, "create"),
            );
        }
        if token.token != Token::End && (open > 0 || token.token != Token::Punctuation(";")) {
            current.push(token);
        } else if let Some(first) = current.first() {
            let semicolon = (token.token != Token::End).then_some(token.start);
            statements.push((first.start, std::mem::take(&mut current), semicolon));
        }
    }
    Ok(statements)
}

fn is_word(spanned: &Spanned, word: &str) -> bool {
    matches!(&spanned.token, Token::Word { text, class: Some(_) } if text == word)
}

/// A parser for the tokens of one statement.
struct Parser<'a> {
    text: &'a str,
    tokens: &'a [Spanned],
    at: usize,
    /// The byte offset of the statement in the text that the tokens were read
    /// from.
    base: usize,
    /// How many characters after the end of the text a semicolon follows.
    semicolon: Option<u32>,
    depth: usize,
    /// The height of the syntax read so far at this level.
    height: usize,
    max_height: usize,
    /// The table that SELECT INTO names.
    into: Option<Path>,
    /// In a script, the byte offset and the line of the last statement.
    last_line: (usize, usize),
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, tokens: &'a [Spanned], base: usize) -> Parser<'a> {
        Parser {
            text,
            tokens,
            at: 0,
            base,
            semicolon: None,
            depth: 0,
            height: 0,
            max_height: MAX_HEIGHT,
            into: None,
            last_line: (0, 1),
        }
    }

    fn whole_statement(&mut self) -> Result<Statement> {
        let statement = self.statement()?;
        self.expect_end()?;
        Ok(statement)
    }

    fn token(&self, ahead: usize) -> &'a Token {
        const END: &Token = &Token::End;
        self.tokens
            .get(self.at + ahead)
            .map_or(END, |spanned| &spanned.token)
    }

    /// The location where the next token starts.
    fn location(&self) -> Location {
        let start = self
            .tokens
            .get(self.at)
            .map(|token| token.start - self.base);
        Location(start.unwrap_or(self.text.len()) as u32)
    }

    /// The byte offset where the last token ended.
    fn end(&self) -> usize {
        match self.at.checked_sub(1).and_then(|at| self.tokens.get(at)) {
            Some(token) => token.end - self.base,
            None => 0,
        }
    }

    /// The text from the next token to the end of the statement.
    fn rest_of_text(&self) -> &'a str {
        &self.text[self.location().0 as usize..]
    }

    fn advance(&mut self) {
        self.at += 1;
    }

    fn at_end(&self) -> bool {
        *self.token(0) == Token::End
    }

    /// Returns PostgreSQL's syntax error for the next token.
    fn unexpected<T>(&self) -> Result<T> {
        Err(self.unexpected_error())
    }

    fn unexpected_error(&self) -> Error {
        let message = match self.tokens.get(self.at) {
            Some(token) => {
                let near = &self.text[token.start - self.base..token.end - self.base];
                let near = lexer::shortened(near);
                format!("syntax error at or near \"{near}\"")
            }
            None if self.semicolon.is_some() => "syntax error at or near \";\"".to_owned(),
            None => "syntax error at end of input".to_owned(),
        };
        let blanks = if self.at_end() {
            self.semicolon.unwrap_or(0)
        } else {
            0
        };
        let position = self.position() + blanks;
        Error::new(SqlState::SYNTAX_ERROR, message)
            .with_position(Some(position))
            .caused_by(ErrorCause::UnexpectedToken)
    }

    /// Creates a syntax error with a specific message at a location.
    fn failure(&self, location: Location, message: impl Into<String>) -> Error {
        Error::new(SqlState::SYNTAX_ERROR, message)
            .with_position(Some(position(self.text, location)))
    }

    fn unsupported<T>(&self, construct: &str) -> Result<T> {
        Err(Error::unsupported(construct).with_position(Some(self.position())))
    }

    fn position(&self) -> u32 {
        position(self.text, self.location())
    }

    fn expect_end(&self) -> Result<()> {
        if self.at_end() {
            Ok(())
        } else {
            self.unexpected()
        }
    }

    /// Runs `inner` one level deeper. Fails if the nesting is too deep.
    fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth >= MAX_DEPTH {
            return Err(too_complex());
        }
        spend(LEVEL_UNITS)?;
        let beside = std::mem::replace(&mut self.height, 0);
        self.depth += 1;
        let result = inner(self)?;
        self.depth -= 1;
        self.grow()?;
        self.height = self.height.max(beside);
        Ok(result)
    }

    /// Increases the height, since the syntax read at this level becomes part
    /// of a larger tree.
    fn grow(&mut self) -> Result<()> {
        self.height += 1;
        if self.height > self.max_height {
            return Err(too_complex());
        }
        Ok(())
    }

    /// Returns the token `ahead` positions from here if it is an unquoted word.
    fn word(&self, ahead: usize) -> Option<&'a str> {
        match self.token(ahead) {
            Token::Word {
                text,
                class: Some(_),
            } => Some(text),
            _ => None,
        }
    }

    fn is_keyword(&self, keyword: &str) -> bool {
        self.word(0) == Some(keyword)
    }

    /// Whether the next tokens are these keywords.
    fn are_keywords(&self, keywords: &[&str]) -> bool {
        keywords
            .iter()
            .enumerate()
            .all(|(ahead, keyword)| self.word(ahead) == Some(keyword))
    }

    fn take_keyword(&mut self, keyword: &str) -> bool {
        self.take_keywords(&[keyword])
    }

    /// Consumes these keywords if all of them come next.
    fn take_keywords(&mut self, keywords: &[&str]) -> bool {
        let there = self.are_keywords(keywords);
        if there {
            self.at += keywords.len();
        }
        there
    }

    fn expect_keyword(&mut self, keyword: &str) -> Result<()> {
        if self.take_keyword(keyword) {
            Ok(())
        } else {
            self.unexpected()
        }
    }

    fn expect_keywords(&mut self, keywords: &[&str]) -> Result<()> {
        keywords
            .iter()
            .try_for_each(|keyword| self.expect_keyword(keyword))
    }

    /// Consumes the next token if it is one of these keywords, and returns it.
    fn take_one_of(&mut self, keywords: &[&'static str]) -> Option<&'static str> {
        let found = keywords.iter().find(|keyword| self.is_keyword(keyword));
        if found.is_some() {
            self.advance();
        }
        found.copied()
    }

    fn is_mark(&self, mark: &str) -> bool {
        matches!(self.token(0), Token::Punctuation(found) if *found == mark)
    }

    fn mark_ahead(&self, ahead: usize, mark: &str) -> bool {
        matches!(self.token(ahead), Token::Punctuation(found) if *found == mark)
    }

    fn take_mark(&mut self, mark: &str) -> bool {
        let there = self.is_mark(mark);
        if there {
            self.advance();
        }
        there
    }

    fn expect_mark(&mut self, mark: &str) -> Result<()> {
        if self.take_mark(mark) {
            Ok(())
        } else {
            self.unexpected()
        }
    }

    fn is_operator(&self, symbol: &str) -> bool {
        matches!(self.token(0), Token::Operator(found) if found == symbol)
    }

    fn take_operator(&mut self, symbol: &str) -> bool {
        let there = self.is_operator(symbol);
        if there {
            self.advance();
        }
        there
    }

    /// Parses a name of one of these keyword classes. Quoted names always
    /// match.
    fn name_of(&mut self, classes: &[KeywordCategory]) -> Result<Name> {
        match self.token(0) {
            Token::Word { text, class } if class.is_none_or(|class| classes.contains(&class)) => {
                let name = Name {
                    text: text.clone(),
                    location: self.location(),
                };
                self.advance();
                Ok(name)
            }
            _ => self.unexpected(),
        }
    }

    /// Parses a `ColId`: the name of a column, table or similar object.
    fn name(&mut self) -> Result<Name> {
        self.name_of(&[KeywordCategory::Unreserved, KeywordCategory::ColumnName])
    }

    /// Parses a `ColLabel`, which can be any word.
    fn label(&mut self) -> Result<Name> {
        self.name_of(&[
            KeywordCategory::Unreserved,
            KeywordCategory::ColumnName,
            KeywordCategory::TypeOrFunction,
            KeywordCategory::Reserved,
        ])
    }

    fn is_name(&self) -> bool {
        matches!(
            self.token(0),
            Token::Word {
                class: None | Some(KeywordCategory::Unreserved | KeywordCategory::ColumnName),
                ..
            }
        )
    }

    /// Parses a path such as `a.b.c`.
    fn path(&mut self) -> Result<Path> {
        let mut path = vec![self.name()?];
        while self.take_mark(".") {
            path.push(self.label()?);
        }
        Ok(path)
    }

    /// Parses one or more items separated by commas.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take_mark(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses a list in parentheses.
    fn parenthesized<T>(&mut self, item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.expect_mark("(")?;
        let items = self.list(item)?;
        self.expect_mark(")")?;
        Ok(items)
    }

    /// Whether the parentheses that the last token has closed have a comma directly in them.
    fn closed_a_list(&self) -> bool {
        let mut depth = 0;
        for spanned in self.tokens.iter().take(self.at).rev() {
            match spanned.token {
                Token::Punctuation(mark @ ("," | "(")) if depth == 1 => return mark == ",",
                Token::Punctuation(")" | "]") => depth += 1,
                Token::Punctuation("(" | "[") => depth -= 1,
                _ => {}
            }
        }
        false
    }

    fn paths(&mut self) -> Result<Vec<Path>> {
        self.list(Self::path)
    }

    fn string(&mut self) -> Result<String> {
        match self.token(0) {
            Token::String(text) => {
                self.advance();
                Ok(text.clone())
            }
            _ => self.unexpected(),
        }
    }

    /// Parses an integer with an optional sign.
    fn signed_integer(&mut self) -> Result<i64> {
        let location = self.location();
        let negative = self.take_operator("-");
        if !negative {
            self.take_operator("+");
        }
        let Token::Integer(digits) = self.token(0) else {
            return self.unexpected();
        };
        self.advance();
        let sign = if negative { "-" } else { "" };
        format!("{sign}{digits}").parse().map_err(|_| {
            Error::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("value \"{sign}{digits}\" is out of range for type bigint"),
            )
            .with_position(Some(position(self.text, location)))
        })
    }
}

fn too_complex() -> Error {
    Error::new(
        SqlState::STATEMENT_TOO_COMPLEX,
        "stack depth limit exceeded",
    )
    .detail(format!("A statement can have at most {MAX_HEIGHT} levels. Each operator of a chain and each branch of a UNION is a level."))
    .hint("Nest the statement's expressions and queries less deeply.")
}

#[cfg(test)]
mod tests;
