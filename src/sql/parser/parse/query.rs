//! SELECT, VALUES, TABLE, WITH and set operations.

use pyql_base::error::{Error, Result, SqlState};

use super::build::expr;
use super::lexer::Token;
use super::{Parser, keywords};
use crate::keywords::{LockStrength, LockWait, SetOperator};
use crate::syntax::{
    CommonBody, CommonTable, Distinct, Expr, FromItem, GroupBy, GroupItem, Lock, Name, Node, Query,
    QueryBody, Select, SelectItem, SortItem, With,
};

impl Parser<'_> {
    /// Whether a query starts here, after an opening parenthesis that has been
    /// read.
    pub(super) fn starts_query(&self) -> bool {
        self.is_query(true)
    }

    /// Whether the next parenthesis opens a query rather than an expression, a
    /// list or a join.
    pub(super) fn starts_parenthesized_query(&self) -> bool {
        self.is_query(false)
    }

    /// Whether parentheses enclose a query. Looks at the token after the opening parentheses, and
    /// then at the token after each one that closes them: a keyword such as UNION continues a
    /// query, an operator or comma an expression.
    fn is_query(&self, enclosed: bool) -> bool {
        let mut opened = 0;
        while self.mark_ahead(opened, "(") {
            opened += 1;
        }
        if !matches!(
            self.word(opened),
            Some("select" | "values" | "with" | "table")
        ) {
            return false;
        }
        if opened == 0 {
            return enclosed;
        }
        let mut depth = opened;
        let mut ahead = opened;
        while opened > 0 {
            match self.token(ahead) {
                Token::Punctuation("(") => depth += 1,
                Token::Punctuation(")") => {
                    depth -= 1;
                    if depth < opened {
                        opened = depth;
                        let is_last = opened == 0 && !enclosed;
                        if !is_last && !self.continues_query(ahead + 1) {
                            return false;
                        }
                    }
                }
                Token::End => return true,
                _ => {}
            }
            ahead += 1;
        }
        true
    }

    /// Whether a query in parentheses can be followed by this token within a
    /// larger query.
    fn continues_query(&self, ahead: usize) -> bool {
        const WORDS: [&str; 8] = [
            "union",
            "intersect",
            "except",
            "order",
            "limit",
            "offset",
            "fetch",
            "for",
        ];
        let word = self.word(ahead);
        self.mark_ahead(ahead, ")") || word.is_some_and(|word| WORDS.contains(&word))
    }

    pub(super) fn query(&mut self) -> Result<Query> {
        self.nested(Self::query_here)
    }

    fn query_here(&mut self) -> Result<Query> {
        let with = self.with()?;
        self.query_after(with)
    }

    /// Parses a query whose WITH has been read.
    pub(super) fn query_after(&mut self, with: Option<With>) -> Result<Query> {
        let location = self.location();
        let mut query = self.set_operation(0)?;
        let plain = query.with.is_none()
            && query.order_by.is_empty()
            && query.limit.is_none()
            && query.offset.is_none()
            && query.locks.is_empty();
        if plain {
            query.with = with;
            self.query_tail(&mut query)?;
            return Ok(query);
        }
        // A query in parentheses has its own clauses. Those that follow apply
        // to its result.
        let start = self.at;
        let mut outer = Query::of(location, QueryBody::Values(Vec::new()));
        self.query_tail(&mut outer)?;
        let clash = |name: &str| {
            Err(Error::new(
                SqlState::SYNTAX_ERROR,
                format!("multiple {name} clauses not allowed"),
            ))
        };
        if with.is_some() {
            if query.with.is_some() {
                return clash("WITH");
            }
            query.with = with;
        }
        if self.at == start {
            return Ok(query);
        }
        if !outer.order_by.is_empty() {
            if !query.order_by.is_empty() {
                return clash("ORDER BY");
            }
            query.order_by = outer.order_by;
        }
        if outer.limit.is_some() {
            if query.limit.is_some() {
                return clash("LIMIT");
            }
            (query.limit, query.with_ties) = (outer.limit, outer.with_ties);
        }
        if outer.offset.is_some() {
            if query.offset.is_some() {
                return clash("OFFSET");
            }
            query.offset = outer.offset;
        }
        query.locks.extend(outer.locks);
        Ok(query)
    }

    pub(super) fn with(&mut self) -> Result<Option<With>> {
        if !self.take_keyword("with") {
            return Ok(None);
        }
        // `recursive` can also be the name of a CTE:
        // `WITH recursive AS (…)`.
        let is_name = self.word(1) == Some("as") || self.mark_ahead(1, "(");
        let recursive = !is_name && self.take_keyword("recursive");
        let tables = self.list(Self::common_table)?;
        Ok(Some(With { recursive, tables }))
    }

    fn common_table(&mut self) -> Result<CommonTable> {
        let name = self.name()?;
        let columns = if self.is_mark("(") {
            self.parenthesized(Self::name)?
        } else {
            Vec::new()
        };
        self.expect_keyword("as")?;
        let materialized = if self.take_keywords(&["not", "materialized"]) {
            Some(false)
        } else if self.take_keyword("materialized") {
            Some(true)
        } else {
            None
        };
        self.expect_mark("(")?;
        let body = self.nested(Self::common_body)?;
        self.expect_mark(")")?;
        Ok(CommonTable {
            name,
            columns,
            materialized,
            body,
            search: self.search()?,
            cycle: self.cycle()?,
        })
    }

    /// Parses a query or a writing statement, either of which can have its own
    /// WITH.
    pub(super) fn common_body(&mut self) -> Result<CommonBody> {
        let with = self.with()?;
        let statement = match self.word(0) {
            Some("insert") => self.insert(with)?,
            Some("update") => self.update(with)?,
            Some("delete") => self.delete(with)?,
            Some("merge") => self.merge(with)?,
            _ => return Ok(CommonBody::Query(Box::new(self.query_after(with)?))),
        };
        Ok(CommonBody::Writes(Box::new(statement)))
    }

    /// Parses set operations. INTERSECT has a higher precedence than UNION and
    /// EXCEPT; all are left-associative.
    fn set_operation(&mut self, least: u8) -> Result<Query> {
        let mut left = self.query_primary()?;
        loop {
            let (operator, level) = match self.word(0) {
                Some("union") => (SetOperator::Union, 0),
                Some("except") => (SetOperator::Except, 0),
                Some("intersect") => (SetOperator::Intersect, 1),
                _ => return Ok(left),
            };
            if level < least {
                return Ok(left);
            }
            self.grow()?;
            let location = self.location();
            self.advance();
            let all = self.take_keyword("all");
            if !all {
                self.take_keyword("distinct");
            }
            let right = self.nested(|parser| parser.set_operation(level + 1))?;
            left = Query::of(
                location,
                QueryBody::SetOperation {
                    operator,
                    all,
                    left: Box::new(left),
                    right: Box::new(right),
                },
            );
        }
    }

    fn query_primary(&mut self) -> Result<Query> {
        let location = self.location();
        if self.take_mark("(") {
            let query = self.query()?;
            self.expect_mark(")")?;
            return Ok(query);
        }
        let body = match self.word(0) {
            Some("select") => QueryBody::Select(Box::new(self.select()?)),
            Some("values") => {
                self.advance();
                QueryBody::Values(self.list(|parser| parser.parenthesized(Self::expression))?)
            }
            Some("table") => {
                self.advance();
                QueryBody::Select(Box::new(self.whole_table()?))
            }
            _ => return self.unexpected(),
        };
        Ok(Query::of(location, body))
    }

    /// Parses TABLE name, which means SELECT * FROM name.
    fn whole_table(&mut self) -> Result<Select> {
        let location = self.location();
        let only = self.take_keyword("only");
        let path = self.path()?;
        Ok(Select {
            distinct: Distinct::No,
            targets: vec![SelectItem {
                expr: expr(location, Node::Star(Vec::new())),
                alias: None,
            }],
            from: vec![FromItem::Table {
                path,
                only,
                alias: None,
                sample: None,
            }],
            filter: None,
            group_by: GroupBy::default(),
            having: None,
            windows: Vec::new(),
        })
    }

    fn select(&mut self) -> Result<Select> {
        self.expect_keyword("select")?;
        let distinct = if self.take_keyword("distinct") {
            if self.take_keyword("on") {
                Distinct::On(self.parenthesized(Self::expression)?)
            } else {
                Distinct::Rows
            }
        } else {
            self.take_keyword("all");
            Distinct::No
        };
        let may_be_empty = matches!(distinct, Distinct::No);
        let is_empty = self.at_end() || self.is_mark(")") || self.ends_targets();
        let targets = if may_be_empty && is_empty {
            Vec::new()
        } else {
            self.list(Self::target)?
        };
        if self.take_keyword("into") {
            self.select_into()?;
        }
        let from = if self.take_keyword("from") {
            self.list(Self::relation_item)?
        } else {
            Vec::new()
        };
        let filter = self.where_clause()?;
        let group_by = if self.take_keyword("group") {
            self.expect_keyword("by")?;
            self.group_by()?
        } else {
            GroupBy::default()
        };
        let having = if self.take_keyword("having") {
            Some(self.expression()?)
        } else {
            None
        };
        let windows = if self.take_keyword("window") {
            self.list(Self::named_window)?
        } else {
            Vec::new()
        };
        Ok(Select {
            distinct,
            targets,
            from,
            filter,
            group_by,
            having,
            windows,
        })
    }

    /// Whether the select list is empty, which PostgreSQL allows: the next
    /// clause or the end follows immediately.
    fn ends_targets(&self) -> bool {
        matches!(
            self.word(0),
            Some(
                "from"
                    | "where"
                    | "group"
                    | "having"
                    | "window"
                    | "union"
                    | "intersect"
                    | "except"
                    | "order"
                    | "limit"
                    | "offset"
                    | "fetch"
                    | "for"
                    | "into"
            )
        )
    }

    pub(super) fn where_clause(&mut self) -> Result<Option<Expr>> {
        if !self.take_keyword("where") {
            return Ok(None);
        }
        self.expression().map(Some)
    }

    fn group_by(&mut self) -> Result<GroupBy> {
        let distinct = self.take_keyword("distinct");
        if !distinct {
            self.take_keyword("all");
        }
        let items = self.list(Self::group_item)?;
        Ok(GroupBy { distinct, items })
    }

    fn group_item(&mut self) -> Result<GroupItem> {
        let spreads = self.mark_ahead(1, "(");
        Ok(match self.word(0) {
            Some("rollup") if spreads => {
                self.advance();
                GroupItem::Rollup(self.parenthesized(Self::group_keys)?)
            }
            Some("cube") if spreads => {
                self.advance();
                GroupItem::Cube(self.parenthesized(Self::group_keys)?)
            }
            _ if self.take_keywords(&["grouping", "sets"]) => {
                GroupItem::Sets(self.parenthesized(|parser| parser.nested(Self::group_item))?)
            }
            _ => GroupItem::Keys(self.group_keys()?),
        })
    }

    /// Parses `a`, `(a, b)` or `()`.
    fn group_keys(&mut self) -> Result<Vec<Expr>> {
        if self.is_mark("(") && self.mark_ahead(1, ")") {
            self.advance();
            self.advance();
            return Ok(Vec::new());
        }
        let key = self.expression()?;
        Ok(match key.node {
            Node::Row(items) => items,
            _ => vec![key],
        })
    }

    fn named_window(&mut self) -> Result<(Name, crate::syntax::WindowSpec)> {
        let name = self.name()?;
        self.expect_keyword("as")?;
        Ok((name, self.window_spec()?))
    }

    /// Parses an item of a select list or RETURNING list.
    pub(super) fn target(&mut self) -> Result<SelectItem> {
        if self.is_operator("*") {
            let location = self.location();
            self.advance();
            return Ok(SelectItem {
                expr: expr(location, Node::Star(Vec::new())),
                alias: None,
            });
        }
        let expr = self.expression()?;
        let bare = match self.token(0) {
            Token::Word {
                text,
                class: Some(_),
            } => keywords::is_bare_label(text),
            Token::Word { class: None, .. } => true,
            _ => false,
        };
        let alias = if self.take_keyword("as") || bare {
            Some(self.label()?)
        } else {
            None
        };
        Ok(SelectItem { expr, alias })
    }

    pub(super) fn sort_item(&mut self) -> Result<SortItem> {
        let by = self.expression()?;
        if self.is_keyword("using") {
            return self.using_operator(by);
        }
        let descending = self.take_one_of(&["asc", "desc"]) == Some("desc");
        let nulls_first = self.nulls_order()?;
        Ok(SortItem {
            by,
            using: None,
            descending,
            nulls_first,
        })
    }

    pub(super) fn nulls_order(&mut self) -> Result<Option<bool>> {
        if self.take_keywords(&["nulls", "first"]) {
            return Ok(Some(true));
        }
        Ok(self.take_keywords(&["nulls", "last"]).then_some(false))
    }

    fn using_operator(&mut self, by: Expr) -> Result<SortItem> {
        self.advance();
        let Some(symbol) = self.operator_symbol()? else {
            return self.unsupported("ORDER BY USING without an operator");
        };
        let descending = matches!(symbol.as_str(), ">" | "~>~");
        let using = Some(symbol).filter(|symbol| !matches!(symbol.as_str(), "<" | ">"));
        let nulls_first = self.nulls_order()?;
        Ok(SortItem {
            by,
            using,
            descending,
            nulls_first,
        })
    }

    /// Parses ORDER BY, LIMIT, OFFSET, FETCH and FOR, in every order that
    /// PostgreSQL accepts.
    fn query_tail(&mut self, query: &mut Query) -> Result<()> {
        if self.take_keyword("order") {
            self.expect_keyword("by")?;
            query.order_by = self.list(Self::sort_item)?;
        }
        let mut limited = false;
        loop {
            if self.is_keyword("limit") && !limited {
                let at = self.position();
                self.advance();
                limited = true;
                if !self.take_keyword("all") {
                    query.limit = Some(self.expression()?);
                }
                if self.is_mark(",") {
                    return Err(Error::new(
                        SqlState::SYNTAX_ERROR,
                        "LIMIT #,# syntax is not supported",
                    )
                    .hint("Use separate LIMIT and OFFSET clauses.")
                    .with_position(Some(at)));
                }
            } else if self.is_keyword("offset") && query.offset.is_none() {
                self.advance();
                query.offset = Some(self.expression()?);
                self.take_one_of(&["row", "rows"]);
            } else if self.is_keyword("fetch") && !limited {
                limited = true;
                self.fetch_first(query)?;
            } else if self.is_keyword("for") {
                if !self.lock(query)? {
                    return Ok(());
                }
            } else {
                return Ok(());
            }
        }
    }

    /// Parses FETCH { FIRST | NEXT } \[n\] { ROW | ROWS } { ONLY | WITH TIES }.
    fn fetch_first(&mut self, query: &mut Query) -> Result<()> {
        self.expect_keyword("fetch")?;
        if self.take_one_of(&["first", "next"]).is_none() {
            return self.unexpected();
        }
        let location = self.location();
        let count = if matches!(self.word(0), Some("row" | "rows")) {
            expr(location, Node::Integer("1".to_owned()))
        } else {
            self.primary()?
        };
        if self.take_one_of(&["row", "rows"]).is_none() {
            return self.unexpected();
        }
        query.limit = Some(count);
        query.with_ties = self.take_keywords(&["with", "ties"]);
        if query.with_ties {
            return Ok(());
        }
        self.expect_keyword("only")
    }

    /// Parses FOR UPDATE and its weaker forms, or FOR READ ONLY, which locks
    /// nothing. Always returns true.
    fn lock(&mut self, query: &mut Query) -> Result<bool> {
        let location = self.location();
        self.expect_keyword("for")?;
        if self.take_keywords(&["read", "only"]) {
            return Ok(true);
        }
        let strength = if self.take_keyword("update") {
            LockStrength::Update
        } else if self.take_keywords(&["no", "key", "update"]) {
            LockStrength::NoKeyUpdate
        } else if self.take_keyword("share") {
            LockStrength::Share
        } else if self.take_keywords(&["key", "share"]) {
            LockStrength::KeyShare
        } else {
            return self.unexpected();
        };
        let of = if self.take_keyword("of") {
            self.paths()?
        } else {
            Vec::new()
        };
        let wait = if self.take_keyword("nowait") {
            LockWait::NoWait
        } else if self.take_keywords(&["skip", "locked"]) {
            LockWait::SkipLocked
        } else {
            LockWait::Wait
        };
        query.locks.push(Lock {
            strength,
            of,
            wait,
            location,
        });
        Ok(true)
    }
}
