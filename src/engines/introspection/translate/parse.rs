//! Parses SQL of limited size. sqlparser ranks operators alike in all dialects, so [`Grammar`]
//! gives it the precedence of the source.

use std::any::TypeId;
use std::cell::Cell;

use sqlparser::ast::{BinaryOperator, Expr, Ident, ObjectName, UnaryOperator, Value};
use sqlparser::dialect::{Dialect as Rules, MySqlDialect, Precedence, SQLiteDialect};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, Tokenizer};

use super::{Translated, differs};

/// The maximum size of a text. A chain of operators is parsed in a loop but dropped recursively, so
/// their number also limits the depth of the tree.
const BYTES_MAX: usize = 256 << 10;
const OPERATORS_MAX: usize = 2000;

/// The maximum depth of parentheses and calls. MySQL prints a pair of parentheses for each join.
const NESTING_MAX: usize = 64;

/// The parts of MySQL's `sql_mode` that change the meaning of a text and are not reproduced.
const FOREIGN_MODES: [&str; 4] = [
    "EMPTY_STRING_IS_NULL",
    "HIGH_NOT_PRECEDENCE",
    "ORACLE",
    "PAD_CHAR_TO_FULL_LENGTH",
];

/// The ranks of operators, on sqlparser's scale.
const XOR: u8 = 7;
const NOT: u8 = 15;
const EQUALITY: u8 = 18;
/// `<` and the like in SQLite; IN, BETWEEN and LIKE in MySQL.
const ABOVE_EQUALITY: u8 = 19;
/// NOT IN, NOT BETWEEN and NOT LIKE. MariaDB reads `a LIKE b NOT IN (c)` as `a LIKE (b NOT IN (c))`,
/// and MySQL rejects it.
const NEGATED_PREDICATE: u8 = 20;
const CONCATENATION: u8 = 45;
const SIGN: u8 = 48;

/// The SQL dialect that a source prints its definitions in.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Dialect {
    /// The SQL of MariaDB and MySQL.
    Mysql,
    /// SQL as it is stored in `sqlite_schema`.
    Sqlite,
}

/// A dialect, with MySQL's `sql_mode`.
#[derive(Clone, Copy)]
pub(super) struct Language<'a> {
    pub(super) dialect: Dialect,
    pub(super) mode: &'a str,
}

impl Language<'_> {
    /// The language in which a source's catalog prints everything but triggers.
    pub(super) fn of_catalog(dialect: Dialect) -> Language<'static> {
        Language {
            dialect,
            mode: "ANSI_QUOTES",
        }
    }

    pub(super) fn has_mode(self, name: &str) -> bool {
        self.mode.split(',').any(|mode| mode == name)
    }

    /// Lets `read` parse a text, which it must use up.
    pub(super) fn parse<T>(
        self,
        sql: &str,
        read: impl FnOnce(&mut Parser<'_>) -> Translated<T>,
    ) -> Translated<T> {
        if sql.len() > BYTES_MAX {
            return Err(format!("it has more than {BYTES_MAX} bytes"));
        }
        let tokens = match self.dialect {
            Dialect::Mysql => self.mysql_tokens(sql)?,
            Dialect::Sqlite => sqlite_tokens(sql)?,
        };
        let grammar = Grammar {
            is_mysql: self.dialect == Dialect::Mysql,
            operators: Cell::new(0),
        };
        let mut parser = Parser::new(&grammar)
            .with_recursion_limit(NESTING_MAX)
            .with_tokens(tokens);
        let parsed = read(&mut parser)?;
        match parser.peek_token().token {
            Token::EOF => Ok(parsed),
            other => Err(format!("its syntax at {other} is not translated")),
        }
    }

    pub(super) fn expression(self, sql: &str) -> Translated<Expr> {
        self.parse(sql, |parser| parser.parse_expr().map_err(unparsed))
    }

    fn mysql_tokens(self, sql: &str) -> Translated<Vec<Token>> {
        if let Some(mode) = FOREIGN_MODES.iter().find(|mode| self.has_mode(mode)) {
            return differs(format!("SQL in the sql_mode {mode}"));
        }
        if self.has_mode("NO_BACKSLASH_ESCAPES") && sql.contains('\\') {
            return differs("a backslash in the sql_mode NO_BACKSLASH_ESCAPES");
        }
        let mut tokenizer = Tokenizer::new(&MySqlDialect {}, sql).with_unescape(false);
        let mut tokens: Vec<Token> = Vec::new();
        for token in tokenizer.tokenize().map_err(unparsed)? {
            let follows = |word: &str| tokens.last().is_some_and(|token| is_word(token, word));
            let token = match token {
                Token::Whitespace(_) => continue,
                Token::DoubleQuotedString(name) if self.has_mode("ANSI_QUOTES") => {
                    Token::make_word(&name.replace("\"\"", "\""), Some('`'))
                }
                Token::DoubleQuotedString(text) => Token::SingleQuotedString(unescaped(&text, '"')),
                Token::SingleQuotedString(text) => {
                    Token::SingleQuotedString(unescaped(&text, '\''))
                }
                Token::Word(word)
                    if word.quote_style.is_some() || tokens.last() == Some(&Token::Period) =>
                {
                    Token::make_word(&word.value.replace("``", "`"), Some('`'))
                }
                // The servers print `cast(x as char charset utf8mb4)`.
                Token::Word(word) if follows("charset") && word.value.starts_with("utf8") => {
                    tokens.pop();
                    continue;
                }
                Token::StringConcat if !self.has_mode("PIPES_AS_CONCAT") => {
                    Token::make_keyword("OR")
                }
                Token::Overlap => Token::make_keyword("AND"),
                other if is_word(&other, "mod") => Token::Mod,
                other => other,
            };
            tokens.push(token);
        }
        Ok(tokens)
    }
}

/// The reason for a text that the parser does not understand.
pub(super) fn unparsed(error: impl std::fmt::Display) -> String {
    format!("its syntax is not translated ({error})")
}

/// Whether a token is this word without quotes.
pub(super) fn is_word(token: &Token, word: &str) -> bool {
    matches!(token, Token::Word(found) if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
}

/// Skips a word if it comes next.
pub(super) fn take_word(parser: &mut Parser<'_>, word: &str) -> bool {
    let is_next = is_word(&parser.peek_token_ref().token, word);
    if is_next {
        parser.next_token();
    }
    is_next
}

/// An expression without its outer parentheses.
pub(super) fn bare(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// Decodes a text of MySQL. sqlparser would also decode `\a` and `\f`, which MySQL does not have.
fn unescaped(written: &str, quote: char) -> String {
    let mut text = String::new();
    let mut rest = written.chars();
    while let Some(next) = rest.next() {
        if next != '\\' && next != quote {
            text.push(next);
            continue;
        }
        match rest.next().unwrap_or(next) {
            '0' => text.push('\0'),
            'b' => text.push('\x08'),
            'n' => text.push('\n'),
            'r' => text.push('\r'),
            't' => text.push('\t'),
            'Z' => text.push('\x1a'),
            wildcard @ ('%' | '_') => text.extend(['\\', wildcard]),
            other => text.push(other),
        }
    }
    text
}

fn sqlite_tokens(sql: &str) -> Translated<Vec<Token>> {
    let mut tokens = Vec::new();
    for token in Tokenizer::new(&SQLiteDialect {}, sql)
        .tokenize()
        .map_err(unparsed)?
    {
        let follows_zero = matches!(tokens.last(), Some(Token::Number(digits, _)) if digits == "0");
        match token {
            Token::Whitespace(_) => {}
            // The parser reserves these words, and SQLite does not.
            Token::Word(word)
                if matches!(
                    word.keyword,
                    Keyword::INTERVAL | Keyword::STRUCT | Keyword::TOP
                ) =>
            {
                tokens.push(Token::make_word(&word.value, Some('`')));
            }
            // The tokenizer reads 0x10 as it reads x'10', and 0X10 as 0 with an alias.
            Token::HexStringLiteral(_) if sql.contains("0x") => {
                return differs("a hexadecimal number");
            }
            Token::Word(word) if follows_zero && sql.contains(&format!("0{}", word.value)) => {
                return differs("a hexadecimal number");
            }
            other => tokens.push(other),
        }
    }
    Ok(tokens)
}

#[derive(Debug)]
struct Grammar {
    is_mysql: bool,
    /// The number of operators so far.
    operators: Cell<usize>,
}

impl Grammar {
    fn stock(&self) -> &'static dyn Rules {
        if self.is_mysql {
            &MySqlDialect {}
        } else {
            &SQLiteDialect {}
        }
    }
}

/// Takes answers from sqlparser's own dialect.
macro_rules! as_in_stock {
    ($($name:ident),*) => {
        $(fn $name(&self) -> bool {
            self.stock().$name()
        })*
    };
}

impl Rules for Grammar {
    as_in_stock!(
        require_interval_qualifier,
        supports_binary_kw_as_cast,
        supports_bitwise_shift_operators,
        supports_comma_separated_trim,
        supports_filter_during_aggregation,
        supports_group_by_with_modifier,
        supports_insert_set,
        supports_limit_comma,
        supports_match_against,
        supports_notnull_operator,
        supports_select_modifiers,
        supports_singular_value_keyword,
        supports_string_literal_concatenation,
        supports_table_hints,
        supports_table_partitions,
        supports_update_order_by
    );

    fn dialect(&self) -> TypeId {
        self.stock().dialect()
    }

    fn is_identifier_start(&self, character: char) -> bool {
        self.stock().is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        self.stock().is_identifier_part(character)
    }

    fn is_table_factor_alias(&self, explicit: bool, word: &Keyword, parser: &mut Parser) -> bool {
        self.stock().is_table_factor_alias(explicit, word, parser)
    }

    /// Otherwise a CASE that cannot be parsed would be read as a column with an alias.
    fn is_reserved_for_identifier(&self, word: Keyword) -> bool {
        word == Keyword::CASE || self.stock().is_reserved_for_identifier(word)
    }

    fn supports_cross_join_constraint(&self) -> bool {
        true
    }

    /// The parser asks for these ranks when it reads the operands after BETWEEN and LIKE.
    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            Precedence::Like if self.is_mysql => ABOVE_EQUALITY,
            Precedence::Between | Precedence::Eq | Precedence::Is | Precedence::Like => EQUALITY,
            Precedence::Xor => XOR,
            other => self.stock().prec_value(other),
        }
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        let next = &parser.peek_token_ref().token;
        let is_negated = is_word(next, "not");
        let operator = &parser.peek_nth_token_ref(usize::from(is_negated)).token;
        let is_predicate = ["in", "between", "like"]
            .iter()
            .any(|word| is_word(operator, word));
        Some(Ok(match next {
            Token::StringConcat => CONCATENATION,
            Token::Lt | Token::LtEq | Token::Gt | Token::GtEq if !self.is_mysql => ABOVE_EQUALITY,
            _ if self.is_mysql && is_predicate && is_negated => NEGATED_PREDICATE,
            _ if self.is_mysql && is_predicate => ABOVE_EQUALITY,
            _ if !self.is_mysql && is_word(next, "isnull") => EQUALITY,
            _ => return None,
        }))
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        if parser.consume_token(&Token::Mod) {
            return Some(parser.parse_function(ObjectName::from(vec![Ident::new("mod")])));
        }
        let (op, rank) = match &parser.peek_token_ref().token {
            Token::Minus => (UnaryOperator::Minus, SIGN),
            Token::Plus => (UnaryOperator::Plus, SIGN),
            Token::ExclamationMark => (UnaryOperator::Not, SIGN),
            other if is_word(other, "not") => (UnaryOperator::Not, NOT),
            _ => return None,
        };
        parser.next_token();
        let operand = parser.parse_subexpr(rank).map(Box::new);
        Some(operand.map(|expr| Expr::UnaryOp { op, expr }))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        left: &Expr,
        rank: u8,
    ) -> Option<Result<Expr, ParserError>> {
        self.operators.set(self.operators.get() + 1);
        if self.operators.get() > OPERATORS_MAX {
            return Some(Err(ParserError::RecursionLimitExceeded));
        }
        if !self.is_mysql && take_word(parser, "isnull") {
            return Some(Ok(Expr::IsNull(Box::new(left.clone()))));
        }
        if !self.is_mysql && take_word(parser, "is") {
            return Some(sqlite_is(parser, Box::new(left.clone())));
        }
        self.stock().parse_infix(parser, left, rank)
    }
}

/// Parses what follows SQLite's IS, which takes any expression.
fn sqlite_is(parser: &mut Parser<'_>, left: Box<Expr>) -> Result<Expr, ParserError> {
    let is_negated = parser.parse_keyword(Keyword::NOT)
        != parser.parse_keywords(&[Keyword::DISTINCT, Keyword::FROM]);
    let right = Box::new(parser.parse_subexpr(EQUALITY)?);
    let constant = match bare(&right) {
        Expr::Value(literal) => Some(literal.value.clone()),
        _ => None,
    };
    let test = match constant {
        Some(Value::Null) if is_negated => return Ok(Expr::IsNotNull(left)),
        Some(Value::Null) => Expr::IsNull(left),
        Some(Value::Boolean(true)) => Expr::IsTrue(left),
        Some(Value::Boolean(false)) => Expr::IsFalse(left),
        _ => Expr::BinaryOp {
            left,
            op: BinaryOperator::Spaceship,
            right,
        },
    };
    Ok(if is_negated {
        Expr::UnaryOp {
            op: UnaryOperator::Not,
            expr: Box::new(test),
        }
    } else {
        test
    })
}
