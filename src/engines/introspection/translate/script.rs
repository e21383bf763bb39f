//! Translates the body of a trigger to PL/pgSQL: writes, conditions, assignments to NEW, and errors.

use pyql_types::name::quote;
use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query, SelectItem, SetExpr, Statement,
    TableFactor, Value,
};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::compare::name_of;
use super::parse::{bare, is_word, take_word, unparsed};
use super::scope::{Relation, Scope, identifiers, last_name, missing_column};
use super::term::Term;
use super::{Translated, differs, refuse_clauses};

/// The SQLSTATE for SQLite's RAISE: `integrity_constraint_violation`.
const RAISED: &str = "23000";

pub(super) struct Script<'a> {
    /// The trigger's table.
    pub(super) table: &'a Relation,
    /// The statements between BEGIN and END.
    pub(super) body: String,
    /// A statement of SQL for each write and expression in the body.
    pub(super) statements: Vec<String>,
    /// Whether an UPDATE names the trigger's table.
    pub(super) updates_own_table: bool,
}

fn expect_word(parser: &mut Parser<'_>, word: &str) -> Translated<()> {
    if take_word(parser, word) {
        return Ok(());
    }
    Err(format!(
        "its syntax at {} is not translated",
        parser.peek_token().token
    ))
}

/// Skips what precedes the body in a CREATE TRIGGER of MySQL.
pub(super) fn skip_head(parser: &mut Parser<'_>) {
    if !take_word(parser, "create") {
        return;
    }
    while !parser.parse_keywords(&[Keyword::FOR, Keyword::EACH, Keyword::ROW])
        && parser.next_token().token != Token::EOF
    {}
    if take_word(parser, "follows") || take_word(parser, "precedes") {
        parser.next_token();
    }
}

fn is_at_end(parser: &Parser<'_>) -> bool {
    let next = &parser.peek_token_ref().token;
    *next == Token::EOF
        || ["end", "else", "elseif"]
            .iter()
            .any(|keyword| is_word(next, keyword))
}

/// Parses `= value`.
fn assigned_value(parser: &mut Parser<'_>) -> Translated<Expr> {
    if !parser.consume_token(&Token::Assignment) {
        parser.expect_token(&Token::Eq).map_err(unparsed)?;
    }
    parser.parse_expr().map_err(unparsed)
}

impl Script<'_> {
    /// Adds the statements up to the end of a block or a branch.
    pub(super) fn block(&mut self, parser: &mut Parser<'_>, scope: Scope<'_>) -> Translated<()> {
        while !is_at_end(parser) {
            self.statement(parser, scope.deeper()?)?;
            scope.limit_size(self.body.len())?;
            if !parser.consume_token(&Token::SemiColon) {
                break;
            }
        }
        Ok(())
    }

    fn statement(&mut self, parser: &mut Parser<'_>, scope: Scope<'_>) -> Translated<()> {
        let language = scope.job.language;
        let is_strict =
            language.has_mode("STRICT_TRANS_TABLES") || language.has_mode("STRICT_ALL_TABLES");
        let storing = Scope {
            is_strict: is_strict && language.has_mode("ERROR_FOR_DIVISION_BY_ZERO"),
            ..scope
        };
        let word = parser.peek_token().token.to_string().to_uppercase();
        if ["INSERT", "UPDATE", "DELETE", "SELECT"].contains(&word.as_str()) {
            return self.sql(parser.parse_statement().map_err(unparsed)?, storing);
        }
        parser.next_token();
        match word.as_str() {
            "BEGIN" => {
                self.block(parser, scope)?;
                expect_word(parser, "end")
            }
            "IF" => self.branches(parser, scope),
            "SET" => loop {
                self.assignment(parser, storing)?;
                if !parser.consume_token(&Token::Comma) {
                    return Ok(());
                }
            },
            "SIGNAL" => self.signal(parser, scope),
            _ => Err(format!("the statement {word} is not translated")),
        }
    }

    fn sql(&mut self, statement: Statement, scope: Scope<'_>) -> Translated<()> {
        let sql = match statement {
            Statement::Insert(insert) => scope.insert(&insert)?,
            Statement::Update(update) => {
                if let TableFactor::Table { name, .. } = &update.table.relation {
                    self.updates_own_table |= scope.relation(name)?.name == self.table.name;
                }
                scope.update(&update)?
            }
            Statement::Delete(delete) => Scope {
                is_strict: false,
                ..scope
            }
            .delete(&delete)?,
            Statement::Query(query) if !scope.is_mysql() => {
                return self.conditional_error(*query, scope);
            }
            _ => return Err("the statement SELECT is not translated".to_owned()),
        };
        self.body += &format!("{sql}; ");
        self.statements.push(sql);
        Ok(())
    }

    /// Records an expression for the planner, and returns it in parentheses.
    pub(super) fn checked(&mut self, term: &Term) -> String {
        self.statements.push(format!("SELECT {term}"));
        format!("({})", term.sql)
    }

    fn branches(&mut self, parser: &mut Parser<'_>, scope: Scope<'_>) -> Translated<()> {
        let mut keyword = "IF";
        while keyword == "IF" || take_word(parser, "elseif") {
            let condition =
                self.checked(&scope.condition(&parser.parse_expr().map_err(unparsed)?)?);
            expect_word(parser, "then")?;
            self.body += &format!("{keyword} {condition} THEN ");
            self.block(parser, scope)?;
            keyword = "ELSIF";
        }
        if take_word(parser, "else") {
            self.body += "ELSE ";
            self.block(parser, scope)?;
        }
        self.body += "END IF; ";
        expect_word(parser, "end")?;
        expect_word(parser, "if")
    }

    fn assignment(&mut self, parser: &mut Parser<'_>, scope: Scope<'_>) -> Translated<()> {
        let target = parser
            .parse_object_name(false)
            .map(|name| identifiers(&name))
            .unwrap_or_default();
        let field = match &target[..] {
            [row, name] if row.value.eq_ignore_ascii_case("new") => {
                self.table
                    .field(&name.value)
                    .ok_or_else(|| missing_column(&name.value))?
            }
            _ => return Err("it sets a variable".to_owned()),
        };
        let value = scope.assigned(&scope.term(&assigned_value(parser)?)?, &field.term.clone()?)?;
        self.statements.push(format!("SELECT {value}"));
        self.body += &format!("NEW.{} := {}; ", quote(&field.name), value.sql);
        Ok(())
    }

    fn signal(&mut self, parser: &mut Parser<'_>, scope: Scope<'_>) -> Translated<()> {
        expect_word(parser, "sqlstate")?;
        take_word(parser, "value");
        let state = parser.parse_literal_string().map_err(unparsed)?;
        let is_error = state
            .chars()
            .all(|character| character.is_ascii_alphanumeric())
            && !state.starts_with("01");
        refuse_clauses(&[(!is_error, "SIGNAL of a warning")])?;
        let mut message = Term::text("Unhandled user-defined exception condition");
        let mut has_more = take_word(parser, "set");
        while has_more {
            if take_word(parser, "message_text") {
                message = scope.text(&scope.term(&assigned_value(parser)?)?)?;
            } else {
                // PostgreSQL's clients get no error number.
                expect_word(parser, "mysql_errno")?;
                assigned_value(parser)?;
            }
            has_more = parser.consume_token(&Token::Comma);
        }
        let message = self.checked(&message);
        self.body += &format!("RAISE '%', {message} USING ERRCODE = '{state}'; ");
        Ok(())
    }

    /// Translates the SELECT with which a trigger of SQLite refuses a write. The query is changed
    /// to return the message in place of raising it.
    fn conditional_error(&mut self, mut query: Query, scope: Scope<'_>) -> Translated<()> {
        let raises = match &mut *query.body {
            SetExpr::Select(select) => match &mut select.projection[..] {
                [SelectItem::UnnamedExpr(expr)] => to_message(expr)?,
                _ => false,
            },
            _ => false,
        };
        refuse_clauses(&[(!raises, "the statement SELECT")])?;
        let messages = scope.query(&query)?.selected("q.c0") + " WHERE q.c0 IS NOT NULL";
        self.body += &format!(
            "IF EXISTS ({messages}) THEN RAISE '%', ({messages} LIMIT 1) USING ERRCODE = '{RAISED}'; END IF; "
        );
        self.statements.push(messages);
        Ok(())
    }
}

/// Replaces each RAISE among the results of an expression by its message, and each constant result
/// by NULL. Returns whether there was a RAISE.
fn to_message(expr: &mut Expr) -> Translated<bool> {
    let (replacement, raises) = match expr {
        Expr::Nested(inner) => return to_message(inner),
        Expr::Case {
            conditions,
            else_result,
            ..
        } => {
            let mut results = conditions
                .iter_mut()
                .map(|condition| &mut condition.result)
                .chain(else_result.as_deref_mut());
            return results.try_fold(false, |raises, result| Ok(to_message(result)? || raises));
        }
        Expr::Function(call) if last_name(&call.name).eq_ignore_ascii_case("raise") => {
            let FunctionArguments::List(list) = &call.args else {
                return differs("RAISE");
            };
            let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(message))] = &list.args[..] else {
                return Err("RAISE (IGNORE) is not translated".to_owned());
            };
            match (name_of(message), bare(message)) {
                ([word], _) => (Value::SingleQuotedString(word.value.clone()), true),
                (_, Expr::Value(text)) if text.value != Value::Null => (text.value.clone(), true),
                _ => return differs("RAISE with a computed message"),
            }
        }
        Expr::Value(_) => (Value::Null, false),
        _ => return Err("the statement SELECT is not translated".to_owned()),
    };
    *expr = Expr::Value(replacement.with_empty_span());
    Ok(raises)
}
