//! Parses a path.

use pyql_base::error::{Error, Result, SqlState};

use super::token::{Token, tokens, unexpected};
use super::tree::{Condition, LAST_LEVEL, Method, Path, SIGN, Step, Term, priority};
use crate::json::Json;
use crate::regex::{Flags, translate};

/// The maximum depth of parentheses, filters and signs.
const DEPTH_MAX: usize = 64;

struct Parser<'a> {
    tokens: Vec<(Token, &'a str)>,
    at: usize,
    depth: usize,
    /// The number of filters that enclose the current token.
    filters: usize,
    subscripts: usize,
}

/// Parses a path such as `$.a ? (@ > 1)`. Fails if it is malformed or nested too deeply.
pub fn parse(text: &str) -> Result<Path> {
    let mut parser = Parser {
        tokens: tokens(text)?,
        at: 0,
        depth: 0,
        filters: 0,
        subscripts: 0,
    };
    if parser.tokens.is_empty() {
        let message = format!("invalid input syntax for type jsonpath: \"{text}\"");
        return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
    }
    let is_strict = !parser.take("lax") && parser.take("strict");
    let term = parser.term(0)?;
    match parser.token() {
        None => Ok(Path { is_strict, term }),
        Some(_) => Err(parser.unexpected()),
    }
}

impl Parser<'_> {
    fn token(&self) -> Option<&Token> {
        self.tokens.get(self.at).map(|token| &token.0)
    }

    fn unexpected(&self) -> Error {
        unexpected(self.tokens.get(self.at).map(|token| token.1))
    }

    /// Takes this mark or keyword if it comes next.
    fn take(&mut self, text: &str) -> bool {
        let is_next = match self.token() {
            Some(Token::Mark(mark)) => *mark == text,
            Some(Token::Word(word)) => word.eq_ignore_ascii_case(text),
            _ => false,
        };
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, text: &str) -> Result<()> {
        if self.take(text) {
            Ok(())
        } else {
            Err(self.unexpected())
        }
    }

    fn string(&mut self) -> Result<String> {
        let Some(Token::String(text)) = self.token() else {
            return Err(self.unexpected());
        };
        let text = text.clone();
        self.at += 1;
        Ok(text)
    }

    fn as_condition(&self, term: Term) -> Result<Condition> {
        match term {
            Term::Condition(condition) => Ok(*condition),
            _ => Err(self.unexpected()),
        }
    }

    fn as_operand(&self, term: Term) -> Result<Term> {
        match term {
            Term::Condition(_) => Err(self.unexpected()),
            other => Ok(other),
        }
    }

    fn operand(&mut self, least: u8) -> Result<Term> {
        let term = self.term(least)?;
        self.as_operand(term)
    }

    /// Parses a term whose operators have at least this priority.
    fn term(&mut self, least: u8) -> Result<Term> {
        if self.depth >= DEPTH_MAX {
            let message = format!("a jsonpath nests at most {DEPTH_MAX} deep");
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        self.depth += 1;
        let mut left = self.signed()?;
        loop {
            let operator = match self.token() {
                Some(Token::Mark(mark)) => *mark,
                Some(Token::Word(word)) if word.eq_ignore_ascii_case("starts") => "starts with",
                Some(Token::Word(word)) if word.eq_ignore_ascii_case("like_regex") => "==",
                _ => "",
            };
            let Some(own) = priority(operator).filter(|priority| *priority >= least) else {
                self.depth -= 1;
                return Ok(left);
            };
            left = if self.take("like_regex") {
                Term::Condition(Box::new(self.like(left)?))
            } else {
                self.binary(left, operator, own + 1)?
            };
        }
    }

    fn binary(&mut self, left: Term, operator: &'static str, least: u8) -> Result<Term> {
        if let "&&" | "||" = operator {
            let left = self.as_condition(left)?;
            self.at += 1;
            let right = self.term(least)?;
            let both = Box::new([left, self.as_condition(right)?]);
            return Ok(Term::Condition(Box::new(Condition::Logic(operator, both))));
        }
        let left = self.as_operand(left)?;
        self.at += 1;
        if operator == "starts with" {
            self.expect("with")?;
        }
        let both = [left, self.operand(least)?];
        Ok(match operator {
            "+" | "-" | "*" | "/" | "%" => Term::Arithmetic(operator, Box::new(both)),
            _ => Term::Condition(Box::new(Condition::Compare(operator, both))),
        })
    }

    fn like(&mut self, left: Term) -> Result<Condition> {
        let left = self.as_operand(left)?;
        let pattern = self.string()?;
        let flags = self.take("flag").then(|| self.string()).transpose()?;
        let flags = flags.unwrap_or_default();
        if flags.contains('x') {
            return Err(Error::unsupported("the flag x of like_regex"));
        }
        if !flags.chars().all(|flag| "ismq".contains(flag)) {
            let message = "invalid input syntax for type jsonpath";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        // A pattern with an unsupported feature is valid, and fails only when it is used.
        if !flags.contains('q')
            && let Err(error) = translate(&pattern, &mut Flags::default(), false)
            && error.state() == SqlState::INVALID_REGULAR_EXPRESSION
        {
            return Err(error);
        }
        let flags = "ismq".chars().filter(|flag| flags.contains(*flag));
        Ok(Condition::Like(left, pattern, flags.collect()))
    }

    fn signed(&mut self) -> Result<Term> {
        if self.take("!") {
            let term = self.term(SIGN)?;
            let negated = Condition::Not(Box::new(self.as_condition(term)?));
            return Ok(Term::Condition(Box::new(negated)));
        }
        if let Some(sign) = ["+", "-"].into_iter().find(|sign| self.take(sign)) {
            return Ok(match (sign, self.operand(SIGN)?) {
                ("-", Term::Literal(Json::Number(number))) => {
                    Term::Literal(Json::Number(number.neg()))
                }
                (_, number @ Term::Literal(Json::Number(_))) => number,
                (_, other) => Term::Sign(sign, Box::new(other)),
            });
        }
        let (first, mut steps) = match self.primary()? {
            Term::Steps(first, steps) => (*first, steps),
            first => (first, Vec::new()),
        };
        while let Some(step) = self.step()? {
            steps.push(step);
        }
        Ok(if steps.is_empty() {
            first
        } else {
            Term::Steps(Box::new(first), steps)
        })
    }

    fn parenthesized(&mut self) -> Result<Term> {
        self.expect("(")?;
        let term = self.term(0)?;
        self.expect(")").map(|()| term)
    }

    fn primary(&mut self) -> Result<Term> {
        let misplaced = |message| Err(Error::new(SqlState::SYNTAX_ERROR, message));
        if self.take("exists") {
            let term = self.parenthesized()?;
            return Ok(Term::Condition(Box::new(Condition::Exists(
                self.as_operand(term)?,
            ))));
        }
        let term = match self.token() {
            Some(Token::Mark("(")) => {
                let term = self.parenthesized()?;
                if !self.take("is") {
                    return Ok(term);
                }
                self.expect("unknown")?;
                let condition = Condition::IsUnknown(Box::new(self.as_condition(term)?));
                return Ok(Term::Condition(Box::new(condition)));
            }
            Some(Token::Mark("$")) => Term::Root,
            Some(Token::Mark("@")) if self.filters > 0 => Term::Current,
            Some(Token::Mark("@")) => return misplaced("@ is not allowed in root expressions"),
            Some(Token::Variable(name)) => Term::Variable(name.clone()),
            Some(Token::String(text)) => Term::Literal(Json::String(text.clone())),
            Some(Token::Number(number)) => Term::Literal(Json::Number(number.clone())),
            Some(Token::Word(word)) => match word.to_ascii_lowercase().as_str() {
                "null" => Term::Literal(Json::Null),
                word @ ("true" | "false") => Term::Literal(Json::Bool(word == "true")),
                "last" if self.subscripts > 0 => Term::Last,
                "last" => return misplaced("LAST is allowed only in array subscripts"),
                _ => return Err(self.unexpected()),
            },
            _ => return Err(self.unexpected()),
        };
        self.at += 1;
        Ok(term)
    }

    fn step(&mut self) -> Result<Option<Step>> {
        Ok(Some(if self.take(".") {
            self.member()?
        } else if self.take("[") {
            let step = if self.take("*") {
                Step::AnyElement
            } else {
                self.elements()?
            };
            self.expect("]").map(|()| step)?
        } else if self.take("?") {
            self.filters += 1;
            self.expect("(")?;
            let term = self.term(0)?;
            let step = Step::Filter(self.as_condition(term)?);
            self.filters -= 1;
            self.expect(")").map(|()| step)?
        } else {
            return Ok(None);
        }))
    }

    fn elements(&mut self) -> Result<Step> {
        let mut ranges = Vec::new();
        self.subscripts += 1;
        while ranges.is_empty() || self.take(",") {
            let first = self.operand(0)?;
            ranges.push((first, self.take("to").then(|| self.operand(0)).transpose()?));
        }
        self.subscripts -= 1;
        Ok(Step::Elements(ranges))
    }

    /// Parses what follows a dot.
    fn member(&mut self) -> Result<Step> {
        if self.take("*") {
            return Ok(Step::AnyKey);
        }
        if self.take("**") {
            if !self.take("{") {
                return Ok(Step::Descendants(0, LAST_LEVEL));
            }
            let first = self.level()?;
            let last = if self.take("to") {
                self.level()?
            } else {
                first
            };
            return self.expect("}").map(|()| Step::Descendants(first, last));
        }
        let Some(Token::Word(name)) = self.token() else {
            return self.string().map(Step::Key);
        };
        let name = name.clone();
        self.at += 1;
        if !matches!(self.token(), Some(Token::Mark("("))) {
            return Ok(Step::Key(name));
        }
        if name.eq_ignore_ascii_case("datetime") {
            self.at += 1;
            if self.take(")") {
                return Ok(Step::DateTime(None));
            }
            let template = self.string()?;
            return self.expect(")").map(|()| Step::DateTime(Some(template)));
        }
        let method = Method::named(&name).ok_or_else(|| self.unexpected())?;
        self.at += 1;
        self.expect(")").map(|()| Step::Method(method))
    }

    fn level(&mut self) -> Result<u32> {
        if self.take("last") {
            return Ok(LAST_LEVEL);
        }
        let level = self
            .tokens
            .get(self.at)
            .and_then(|token| token.1.parse().ok());
        let level = level.ok_or_else(|| self.unexpected())?;
        self.at += 1;
        Ok(level)
    }
}
