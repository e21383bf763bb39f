//! Builds the nodes of sqlparser's tree. Its leaves are the SQL that a dialect has written.

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{self, Expr, Ident, SetExpr};

use crate::Dialect;

/// All of a SELECT but its select list.
#[derive(Clone, Default)]
pub struct Clauses {
    pub(crate) from: Vec<ast::TableWithJoins>,
    pub(crate) filter: Option<String>,
    pub(crate) groups: Vec<String>,
    pub(crate) having: Option<String>,
    pub(crate) order: Vec<SortTerm>,
    pub(crate) limit: Option<i64>,
    pub(crate) offset: i64,
    /// Whether each row of the result depends on only one row of FROM.
    pub(crate) is_row_by_row: bool,
}

/// A key of ORDER BY.
#[derive(Clone)]
pub struct SortTerm {
    pub(crate) sql: String,
    pub(crate) descending: bool,
    pub(crate) nulls_first: bool,
    /// Whether the key may be NULL.
    pub is_nullable: bool,
    /// Whether an index has the rows in the order of this key.
    pub is_indexed: bool,
}

impl SortTerm {
    /// A key that may be NULL, and has no index.
    pub fn new(sql: String) -> SortTerm {
        SortTerm {
            sql,
            descending: false,
            nulls_first: false,
            is_nullable: true,
            is_indexed: false,
        }
    }

    /// Whether an engine that takes NULL for the least value would put it at the wrong end.
    fn misplaces_nulls(&self) -> bool {
        self.is_nullable && self.nulls_first == self.descending
    }
}

impl Clauses {
    /// Whether the query has LIMIT or OFFSET.
    pub fn is_limited(&self) -> bool {
        self.limit.is_some() || self.offset > 0
    }

    /// Whether LIMIT allows at most one row.
    pub fn is_limited_to_one(&self) -> bool {
        matches!(self.limit, Some(0 | 1))
    }

    /// The query in parentheses. Its columns are named `c0`, `c1` and so on.
    pub fn subquery<D: Dialect>(&self, dialect: &mut D, list: &[String]) -> String {
        Expr::Subquery(self.query(dialect, items(list))).to_string()
    }

    /// The text of a whole statement, with its WITH clause. It may have more columns than `list`.
    pub fn statement<D: Dialect>(&self, dialect: &mut D, list: &[String]) -> String {
        let is_split = !D::PLACES_NULLS
            && self.is_row_by_row
            && (self.order.first()).is_some_and(|key| key.is_indexed && key.misplaces_nulls());
        let mut query = match self.limit {
            Some(limit) if is_split => self.split_at_null(dialect, list, limit),
            _ => self.query(dialect, items(list)),
        };
        let walk = dialect.walk();
        query.with = (!walk.with.is_empty()).then(|| ast::With {
            with_token: AttachedToken::empty(),
            recursive: walk.has_recursion,
            cte_tables: std::mem::take(&mut walk.with),
        });
        query.to_string()
    }

    /// Sorting by `IS NULL` first would read all rows, so the first rows with and without NULL are
    /// each taken from the index.
    fn split_at_null<D: Dialect>(
        &self,
        dialect: &mut D,
        list: &[String],
        limit: i64,
    ) -> Box<ast::Query> {
        let mut outer = self.clone();
        let mut list = list.to_vec();
        for key in &mut outer.order {
            let alias = format!("c{}", list.len());
            list.push(std::mem::replace(&mut key.sql, alias));
        }
        let halves = ["NULL", "NOT NULL"].map(|test| {
            let mut half = self.clone();
            let filter = self.filter.as_ref().map(|filter| format!("{filter} AND "));
            let first = &self.order[0].sql;
            half.filter = Some(format!("{}{first} IS {test}", filter.unwrap_or_default()));
            half.order[0].is_nullable = false;
            if test == "NULL" {
                half.order.remove(0);
            }
            half.limit = Some(limit.saturating_add(self.offset));
            half.offset = 0;
            SetExpr::Query(half.query(dialect, items(&list)))
        });
        let [nulls, others] = halves;
        outer.sorted(dialect, union(nulls, others, true))
    }

    pub(crate) fn query<D: Dialect>(
        &self,
        dialect: &mut D,
        list: Vec<ast::SelectItem>,
    ) -> Box<ast::Query> {
        self.sorted(dialect, self.select(list))
    }

    /// Applies ORDER BY, LIMIT and OFFSET to a body.
    pub(crate) fn sorted<D: Dialect>(&self, dialect: &mut D, body: SetExpr) -> Box<ast::Query> {
        let mut count = |count| leaf(&dialect.row_count(count));
        let limit_clause = self.is_limited().then(|| ast::LimitClause::LimitOffset {
            limit: Some(count(self.limit.unwrap_or(i64::MAX))),
            offset: (self.offset > 0).then(|| ast::Offset {
                value: count(self.offset),
                rows: ast::OffsetRows::None,
            }),
            limit_by: Vec::new(),
        });
        Box::new(ast::Query {
            with: None,
            body: Box::new(body),
            order_by: (!self.order.is_empty()).then(|| ast::OrderBy {
                kind: ast::OrderByKind::Expressions(order_by::<D>(&self.order)),
                interpolate: None,
            }),
            limit_clause,
            fetch: None,
            locks: Vec::new(),
            for_clause: None,
            settings: None,
            format_clause: None,
            pipe_operators: Vec::new(),
        })
    }

    pub(crate) fn select(&self, mut projection: Vec<ast::SelectItem>) -> SetExpr {
        if projection.is_empty() {
            projection.push(ast::SelectItem::UnnamedExpr(leaf("1")));
        }
        let groups = self.groups.iter().map(|key| leaf(key));
        SetExpr::Select(Box::new(ast::Select {
            projection,
            from: self.from.clone(),
            selection: self.filter.as_deref().map(leaf),
            group_by: ast::GroupByExpr::Expressions(groups.collect(), Vec::new()),
            having: self.having.as_deref().map(leaf),
            select_token: AttachedToken::empty(),
            optimizer_hints: Vec::new(),
            distinct: None,
            select_modifiers: None,
            top: None,
            top_before_distinct: false,
            exclude: None,
            into: None,
            lateral_views: Vec::new(),
            prewhere: None,
            connect_by: Vec::new(),
            cluster_by: Vec::new(),
            distribute_by: Vec::new(),
            sort_by: Vec::new(),
            named_window: Vec::new(),
            qualify: None,
            window_before_qualify: false,
            value_table_mode: None,
            flavor: ast::SelectFlavor::Standard,
        }))
    }
}

/// A node for SQL of a dialect. sqlparser prints an unquoted identifier as it is.
pub(crate) fn leaf(sql: &str) -> Expr {
    Expr::Identifier(Ident::new(sql))
}

pub(crate) fn item(sql: &str, alias: String) -> ast::SelectItem {
    ast::SelectItem::ExprWithAlias {
        expr: leaf(sql),
        alias: Ident::new(alias),
    }
}

fn items(list: &[String]) -> Vec<ast::SelectItem> {
    let list = list.iter().enumerate();
    list.map(|(at, sql)| item(sql, format!("c{at}"))).collect()
}

pub(crate) fn union(left: SetExpr, right: SetExpr, all: bool) -> SetExpr {
    SetExpr::SetOperation {
        left: Box::new(left),
        op: ast::SetOperator::Union,
        set_quantifier: if all {
            ast::SetQuantifier::All
        } else {
            ast::SetQuantifier::None
        },
        right: Box::new(right),
    }
}

pub(crate) fn alias(name: String, explicit: bool) -> ast::TableAlias {
    ast::TableAlias {
        explicit,
        name: Ident::new(name),
        columns: Vec::new(),
        at: None,
    }
}

/// An item of FROM, whose name is already quoted.
pub(crate) fn table(name: &str, alias: Option<ast::TableAlias>) -> ast::TableFactor {
    ast::TableFactor::Table {
        name: ast::ObjectName::from(vec![Ident::new(name)]),
        alias,
        args: None,
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_directives: Vec::new(),
        inheritance: None,
    }
}

pub(crate) fn order_by<D: Dialect>(keys: &[SortTerm]) -> Vec<ast::OrderByExpr> {
    let mut all = Vec::new();
    for key in keys {
        let mut add = |expr| {
            let options = ast::OrderByOptions {
                sort: key.descending.then_some(ast::OrderBySort::Desc),
                nulls_first: D::PLACES_NULLS.then_some(key.nulls_first),
            };
            all.push(ast::OrderByExpr {
                expr,
                options,
                with_fill: None,
            });
        };
        if !D::PLACES_NULLS && key.misplaces_nulls() {
            add(Expr::IsNull(Box::new(leaf(&key.sql))));
        }
        add(leaf(&key.sql));
    }
    all
}
