//! Transactions, cursors, prepared statements and settings.

use pyql_base::error::Result;

use super::Parser;
use super::lexer::Token;
use crate::command::{
    FetchCount, Isolation, LockMode, SessionStatement, SettingValue, TransactionModes,
    TransactionStatement,
};
use crate::keywords::ExplainFormat;
use crate::syntax::Statement;

impl Parser<'_> {
    /// Parses BEGIN, START TRANSACTION, COMMIT, END, ROLLBACK, ABORT, SAVEPOINT
    /// and RELEASE.
    pub(super) fn transaction(&mut self, word: &str) -> Result<Statement> {
        self.advance();
        let statement = match word {
            "begin" => {
                self.take_one_of(&["work", "transaction"]);
                TransactionStatement::Begin(self.transaction_modes()?)
            }
            "start" => {
                self.expect_keyword("transaction")?;
                TransactionStatement::Start(self.transaction_modes()?)
            }
            "commit" | "rollback" if self.take_keyword("prepared") => {
                TransactionStatement::Finish {
                    name: self.string()?,
                    commits: word == "commit",
                }
            }
            "commit" | "end" => TransactionStatement::Commit {
                and_chain: self.and_chain()?,
            },
            "rollback" | "abort" => {
                self.take_one_of(&["work", "transaction"]);
                if word == "rollback" && self.take_keyword("to") {
                    self.take_keyword("savepoint");
                    TransactionStatement::RollbackTo(self.name()?.text)
                } else {
                    TransactionStatement::Rollback {
                        and_chain: self.and_chain()?,
                    }
                }
            }
            "savepoint" => TransactionStatement::Savepoint(self.name()?.text),
            _ => {
                self.take_keyword("savepoint");
                TransactionStatement::Release(self.name()?.text)
            }
        };
        Ok(Statement::Transaction(statement))
    }

    fn and_chain(&mut self) -> Result<bool> {
        self.take_one_of(&["work", "transaction"]);
        if !self.take_keyword("and") {
            return Ok(false);
        }
        let chain = !self.take_keyword("no");
        self.expect_keyword("chain")?;
        Ok(chain)
    }

    fn transaction_modes(&mut self) -> Result<TransactionModes> {
        let mut modes = TransactionModes::default();
        loop {
            if self.take_keywords(&["isolation", "level"]) {
                modes.isolation = Some(self.isolation()?);
            } else if self.take_keywords(&["read", "only"]) {
                modes.read_only = Some(true);
            } else if self.take_keywords(&["read", "write"]) {
                modes.read_only = Some(false);
            } else if self.take_keywords(&["not", "deferrable"]) {
                modes.deferrable = Some(false);
            } else if self.take_keyword("deferrable") {
                modes.deferrable = Some(true);
            } else {
                return Ok(modes);
            }
            self.take_mark(",");
        }
    }

    fn isolation(&mut self) -> Result<Isolation> {
        if self.take_keyword("serializable") {
            Ok(Isolation::Serializable)
        } else if self.take_keywords(&["repeatable", "read"]) {
            Ok(Isolation::RepeatableRead)
        } else if self.take_keywords(&["read", "uncommitted"]) {
            Ok(Isolation::ReadUncommitted)
        } else if self.take_keywords(&["read", "committed"]) {
            Ok(Isolation::ReadCommitted)
        } else {
            self.unexpected()
        }
    }

    /// Parses all forms of SET.
    pub(super) fn set(&mut self) -> Result<Statement> {
        self.expect_keyword("set")?;
        if self.take_keyword("constraints") {
            return self.set_constraints();
        }
        if self.take_keyword("transaction") {
            if self.take_keyword("snapshot") {
                return Ok(Statement::Transaction(TransactionStatement::Snapshot(
                    self.string()?,
                )));
            }
            let modes = self.transaction_modes()?;
            return Ok(Statement::Transaction(TransactionStatement::Modes(modes)));
        }
        if self.take_keywords(&["session", "characteristics", "as", "transaction"]) {
            let modes = self.transaction_modes()?;
            return Ok(Statement::Transaction(TransactionStatement::SessionModes(
                modes,
            )));
        }
        let local = self.take_one_of(&["session", "local"]) == Some("local");
        let is_user =
            self.take_keyword("authorization") || self.take_keywords(&["session", "authorization"]);
        let (name, value) = if is_user {
            ("session_authorization".to_owned(), self.setting_value()?)
        } else if self.take_keywords(&["time", "zone"]) {
            ("timezone".to_owned(), self.time_zone()?)
        } else if !self.mark_ahead(1, ".") && self.take_keyword("schema") {
            ("search_path".to_owned(), self.setting_value()?)
        } else if self.take_keyword("names") {
            let value = match self.token(0) {
                Token::End => SettingValue::Default,
                _ => self.setting_value()?,
            };
            ("client_encoding".to_owned(), value)
        } else {
            let name = self.setting_name()?;
            if name != "role" || self.is_operator("=") || self.is_keyword("to") {
                let equals = self.take_operator("=");
                if !equals {
                    self.expect_keyword("to")?;
                }
            }
            (name, self.setting_value()?)
        };
        Ok(Statement::Session(SessionStatement::Set {
            name,
            value,
            local,
        }))
    }

    fn set_constraints(&mut self) -> Result<Statement> {
        let names = if self.take_keyword("all") {
            None
        } else {
            let paths = self.paths()?;
            let named = paths.into_iter().filter_map(|mut path| {
                let name = path.pop()?.text;
                Some((path.pop().map(|schema| schema.text), name))
            });
            Some(named.collect())
        };
        let deferred = match self.take_one_of(&["deferred", "immediate"]) {
            Some(mode) => mode == "deferred",
            None => return self.unexpected(),
        };
        Ok(Statement::Transaction(TransactionStatement::Constraints {
            names,
            deferred,
        }))
    }

    /// Parses the name of a setting, which can have a prefix with a dot.
    pub(super) fn setting_name(&mut self) -> Result<String> {
        let mut name = self.label()?.text;
        while self.take_mark(".") {
            name.push('.');
            name.push_str(&self.label()?.text);
        }
        Ok(name)
    }

    /// Parses one or more values, or DEFAULT.
    pub(super) fn setting_value(&mut self) -> Result<SettingValue> {
        if self.take_keyword("default") {
            return Ok(SettingValue::Default);
        }
        let values = self.list(|parser| match parser.token(0) {
            Token::String(_) => parser.string(),
            Token::Decimal(digits) => {
                parser.advance();
                Ok(digits.clone())
            }
            Token::Operator(sign)
                if matches!(sign.as_str(), "-" | "+")
                    && matches!(parser.token(1), Token::Decimal(_)) =>
            {
                parser.advance();
                let Token::Decimal(digits) = parser.token(0) else {
                    return parser.unexpected();
                };
                parser.advance();
                Ok(format!("{sign}{digits}"))
            }
            Token::Integer(_) | Token::Operator(_) => Ok(parser.signed_integer()?.to_string()),
            _ => Ok(parser.label()?.text),
        })?;
        Ok(SettingValue::Values(values))
    }

    /// Parses TIME ZONE 'x' | n | INTERVAL '…' | LOCAL | DEFAULT.
    fn time_zone(&mut self) -> Result<SettingValue> {
        if self.take_one_of(&["local", "default"]).is_some() {
            return Ok(SettingValue::Default);
        }
        if self.is_keyword("interval") {
            let start = self.location().0 as usize;
            self.expression()?;
            let literal = self.text[start..self.end()].to_owned();
            return Ok(SettingValue::Interval(literal));
        }
        self.setting_value()
    }

    pub(super) fn show(&mut self) -> Result<Statement> {
        self.expect_keyword("show")?;
        let statement = if self.take_keyword("all") {
            SessionStatement::ShowAll
        } else {
            SessionStatement::Show {
                name: self.multiword_setting()?,
            }
        };
        Ok(Statement::Session(statement))
    }

    /// Parses the name of a setting as in SHOW and RESET, where some consist of
    /// several words.
    fn multiword_setting(&mut self) -> Result<String> {
        if self.take_keywords(&["time", "zone"]) {
            return Ok("timezone".to_owned());
        }
        if self.take_keywords(&["transaction", "isolation", "level"]) {
            return Ok("transaction_isolation".to_owned());
        }
        if self.take_keywords(&["session", "authorization"]) {
            return Ok("session_authorization".to_owned());
        }
        self.setting_name()
    }

    pub(super) fn reset(&mut self) -> Result<Statement> {
        self.expect_keyword("reset")?;
        let statement = if self.take_keyword("all") {
            SessionStatement::ResetAll
        } else {
            SessionStatement::Reset {
                name: self.multiword_setting()?,
            }
        };
        Ok(Statement::Session(statement))
    }

    pub(super) fn discard(&mut self) -> Result<Statement> {
        self.expect_keyword("discard")?;
        let what = match self.take_one_of(&["all", "plans", "sequences", "temp", "temporary"]) {
            Some("all") => "ALL",
            Some("plans") => "PLANS",
            Some("sequences") => "SEQUENCES",
            Some(_) => "TEMP",
            None => return self.unexpected(),
        };
        Ok(Statement::Session(SessionStatement::Discard(what)))
    }

    pub(super) fn prepare(&mut self) -> Result<Statement> {
        self.expect_keyword("prepare")?;
        if self.is_keyword("transaction") && matches!(self.token(1), Token::String(_)) {
            self.advance();
            return Ok(Statement::Transaction(TransactionStatement::Prepare(
                self.string()?,
            )));
        }
        let name = self.name()?.text;
        let types = if self.is_mark("(") {
            self.parenthesized(Self::type_name)?
        } else {
            Vec::new()
        };
        self.expect_keyword("as")?;
        let text = self.preparable()?;
        Ok(Statement::Prepare {
            name,
            types,
            text,
            source: self.whole_text(),
        })
    }

    /// The text of the statement, with its semicolon if it has one.
    fn whole_text(&self) -> String {
        let end = if self.semicolon.is_some() { ";" } else { "" };
        format!("{}{end}", self.text)
    }

    /// Returns the text of the remaining statement. Fails if it cannot be
    /// prepared.
    fn preparable(&mut self) -> Result<String> {
        let text = self.rest_of_text().to_owned();
        if !self.starts_preparable() {
            return self.unexpected();
        }
        self.nested(Self::statement)?;
        Ok(text)
    }

    pub(super) fn execute(&mut self) -> Result<Statement> {
        let (name, arguments) = self.executed()?;
        Ok(Statement::Session(SessionStatement::Execute {
            name,
            arguments,
        }))
    }

    /// Parses the rest of CREATE TABLE AS or of EXPLAIN, from EXECUTE on.
    pub(super) fn execute_within(&mut self, explained: Option<ExplainFormat>) -> Result<Statement> {
        let before = self.text[..self.location().0 as usize].to_owned();
        let (name, arguments) = self.executed()?;
        let around = Box::new([before, self.rest_of_text().to_owned()]);
        if explained.is_none() {
            self.with_data();
        }
        Ok(Statement::Session(SessionStatement::ExecuteWithin {
            name,
            arguments,
            around,
            explained,
        }))
    }

    /// Parses EXECUTE. Returns the name and the texts of the arguments.
    fn executed(&mut self) -> Result<(String, Vec<String>)> {
        self.expect_keyword("execute")?;
        let name = self.name()?.text;
        let arguments = if self.is_mark("(") {
            self.parenthesized(|parser| {
                let start = parser.location().0 as usize;
                parser.expression()?;
                Ok(parser.text[start..parser.end()].to_owned())
            })?
        } else {
            Vec::new()
        };
        Ok((name, arguments))
    }

    pub(super) fn deallocate(&mut self) -> Result<Statement> {
        self.expect_keyword("deallocate")?;
        self.take_keyword("prepare");
        let name = if self.take_keyword("all") {
            None
        } else {
            Some(self.name()?.text)
        };
        Ok(Statement::Session(SessionStatement::Deallocate(name)))
    }

    pub(super) fn declare(&mut self) -> Result<Statement> {
        self.expect_keyword("declare")?;
        let name = self.name()?.text;
        let mut binary = false;
        let mut scroll = None;
        let mut hold = false;
        loop {
            if self.take_keyword("binary") {
                binary = true;
            } else if self.take_one_of(&["insensitive", "asensitive"]).is_some() {
            } else if self.take_keywords(&["no", "scroll"]) {
                scroll = Some(false);
            } else if self.take_keyword("scroll") {
                scroll = Some(true);
            } else {
                break;
            }
        }
        self.expect_keyword("cursor")?;
        if self.take_keywords(&["with", "hold"]) {
            hold = true;
        } else {
            self.take_keywords(&["without", "hold"]);
        }
        self.expect_keyword("for")?;
        let text = self.rest_of_text().to_owned();
        self.query()?;
        Ok(Statement::Session(SessionStatement::Declare {
            name,
            text,
            source: self.whole_text(),
            scroll,
            hold,
            binary,
        }))
    }

    /// Parses FETCH and MOVE.
    pub(super) fn fetch(&mut self, move_only: bool) -> Result<Statement> {
        self.advance();
        let count = self.fetch_count()?;
        self.take_one_of(&["from", "in"]);
        let name = self.name()?.text;
        Ok(Statement::Session(SessionStatement::Fetch {
            name,
            count,
            move_only,
        }))
    }

    fn fetch_count(&mut self) -> Result<FetchCount> {
        // A cursor can have the same name as a direction, as in FETCH next.
        let named = matches!(self.token(1), Token::End) || self.mark_ahead(1, ";");
        let direction = if named { None } else { self.word(0) };
        let fixed = match direction {
            Some("next") => FetchCount::Rows(1),
            Some("prior") => FetchCount::Rows(-1),
            Some("first") => FetchCount::Absolute(1),
            Some("last") => FetchCount::Absolute(-1),
            Some("all") => FetchCount::ALL,
            Some("forward") => return self.fetch_way(1, FetchCount::ALL),
            Some("backward") => return self.fetch_way(-1, FetchCount::BACKWARD_ALL),
            Some("absolute") => {
                self.advance();
                return Ok(FetchCount::Absolute(self.signed_integer()?));
            }
            Some("relative") => {
                self.advance();
                return Ok(FetchCount::Relative(self.signed_integer()?));
            }
            _ if self.is_integer() => return Ok(FetchCount::Rows(self.signed_integer()?)),
            _ => return Ok(FetchCount::Rows(1)),
        };
        self.advance();
        Ok(fixed)
    }

    /// Parses the count after FORWARD and BACKWARD: a number or ALL. The
    /// default is one row.
    fn fetch_way(&mut self, sign: i64, all: FetchCount) -> Result<FetchCount> {
        self.advance();
        if self.take_keyword("all") {
            return Ok(all);
        }
        let count = if self.is_integer() {
            self.signed_integer()?
        } else {
            1
        };
        Ok(FetchCount::Rows(count.saturating_mul(sign)))
    }

    fn is_integer(&self) -> bool {
        matches!(self.token(0), Token::Integer(_) | Token::Operator(_))
    }

    pub(super) fn close(&mut self) -> Result<Statement> {
        self.expect_keyword("close")?;
        let name = if self.take_keyword("all") {
            None
        } else {
            Some(self.name()?.text)
        };
        Ok(Statement::Session(SessionStatement::Close(name)))
    }

    pub(super) fn lock_table(&mut self) -> Result<Statement> {
        self.expect_keyword("lock")?;
        self.take_keyword("table");
        let tables = self
            .table_list()?
            .into_iter()
            .map(|table| table.0)
            .collect();
        let mut mode = LockMode::Exclusive;
        if self.take_keyword("in") {
            let start = self.at;
            while !self.is_keyword("mode") && !self.at_end() {
                self.advance();
            }
            let words: Vec<&str> = (start..self.at)
                .filter_map(|at| match &self.tokens[at].token {
                    Token::Word { text, .. } => Some(text.as_str()),
                    _ => None,
                })
                .collect();
            mode = match words.join(" ").as_str() {
                "access share" => LockMode::AccessShare,
                "row share" => LockMode::RowShare,
                "row exclusive" => LockMode::RowExclusive,
                "share" => LockMode::Share,
                "share update exclusive"
                | "share row exclusive"
                | "exclusive"
                | "access exclusive" => LockMode::Exclusive,
                _ => {
                    self.at = start;
                    return self.unexpected();
                }
            };
            self.expect_keyword("mode")?;
        }
        let no_wait = self.take_keyword("nowait");
        Ok(Statement::Lock {
            tables,
            mode,
            no_wait,
        })
    }
}
