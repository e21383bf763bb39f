//! Prints stored defaults, checks and index expressions as PostgreSQL's
//! `pg_get_expr` does.
//!
//! Stored text is independent of the session. What is shown depends on
//! `search_path` and on the settings for dates and intervals, and psql asks for
//! a form without redundant parentheses.

mod clause;
mod constant;
mod operator;
mod query;
mod statement;

use pyql_catalog::schema::Table;
use pyql_catalog::stored_sql::StoredSql;
use pyql_parser::parse;
use pyql_parser::parse::literal;
use pyql_parser::syntax::{Call, Expr, Name, Node, Quantified, TypeName};
use pyql_types::Type;
use pyql_types::interval::IntervalModifier;

use super::string::quote_identifier;
use super::{Parameter, registry};
use crate::context::Context;
use crate::stored;

pub use query::{policy_condition, stored_expression, stored_query, view_query};
pub use statement::{sql_body, stored_statement};

/// The indentation of the branches of CASE.
const INDENT: usize = 4;
/// The indentation at which lines begin at the left again, as in PostgreSQL.
const INDENT_MAX: usize = 40;

/// Begins the text in `pg_attrdef` of an expression that is converted to its column's type.
/// PostgreSQL prints it as the operand of an invisible cast. It is repeated for each cast.
pub const CONVERTED: &str = "/* converted */ ";

/// The printed form of a stored expression.
pub struct DeparsedExpression {
    /// The SQL, as `pg_get_expr` returns it.
    pub text: String,
    /// Whether the expression looks like a function call, which needs no parentheses as an
    /// index key.
    pub is_call: bool,
}

/// Like [`expression`], for the expression of a definition.
pub fn definition(
    sql: &StoredSql,
    table: Option<&Table>,
    context: &Context,
    pretty: bool,
) -> DeparsedExpression {
    expression(
        &stored::text(sql, table, &context.schema),
        table,
        context,
        pretty,
    )
}

/// Returns canonical text as the session's user sees it. `table` has the
/// columns to which it refers. With `pretty`, parentheses that precedence makes
/// redundant are omitted.
pub fn expression(
    stored: &str,
    table: Option<&Table>,
    context: &Context,
    pretty: bool,
) -> DeparsedExpression {
    let unchanged = || DeparsedExpression {
        text: stored.to_owned(),
        is_call: false,
    };
    let Ok(expr) = parse::parse_expression(stored) else {
        return unchanged();
    };
    let mut printer = Printer {
        table,
        pretty,
        ..Printer::of(Form::Expression, context)
    };
    let casts = (stored.len() - stored.trim_start_matches(CONVERTED).len()) / CONVERTED.len();
    let depth = casts * usize::from(pretty && !is_simple(&expr, Around::Other));
    printer.push(&"(".repeat(depth));
    printer.expression(&expr);
    printer.push(&")".repeat(depth));
    if printer.failed {
        unchanged()
    } else {
        DeparsedExpression {
            text: printer.out,
            is_call: is_call(&expr),
        }
    }
}

fn is_call(expr: &Expr) -> bool {
    match &expr.node {
        _ if expr.json_kind().is_some_and(|kind| kind.is_test()) => false,
        Node::Call(call) if call.stands_for().is_some() => false,
        Node::Call(call) => {
            !call.has_keywords || !matches!(call.registered_name(), "timezone" | "is_normalized")
        }
        Node::Coalesce(_) | Node::Extreme { .. } | Node::NullIf(..) | Node::Special { .. } => true,
        _ => false,
    }
}

/// What surrounds an operand, as far as its parentheses depend on it.
#[derive(Clone, Copy, PartialEq)]
enum Around<'a> {
    And,
    Or,
    Not,
    /// A binary operator, and whether this is its left operand.
    Operator(&'a str, bool),
    Other,
}

/// What is printed.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    Expression,
    /// The query of a view, for the session's user.
    Query,
    /// A query or an expression, for the schema.
    Stored,
}

struct Printer<'a> {
    table: Option<&'a Table>,
    context: &'a Context,
    pretty: bool,
    out: String,
    indent: usize,
    /// Whether the expression contains something that is not handled.
    failed: bool,
    form: Form,
    /// The names of the visible common tables.
    commons: Vec<String>,
    /// The tables and views of the current query and of those around it, with their aliases.
    sources: Vec<(String, &'a Table)>,
    /// Set in an outermost query over one relation, whose columns need no qualifier. It has the
    /// aliases in the select list, which hide columns in ORDER BY.
    outputs: Option<Vec<String>>,
    /// The length of a line up to which it gets more items of a list.
    width: usize,
    /// How the body of a routine refers to each input.
    parameters: Vec<String>,
}

impl Printer<'_> {
    fn push(&mut self, text: &str) {
        self.out.push_str(text);
    }

    /// Prints parentheses that only the complete form has.
    fn mark(&mut self, mark: &str) {
        if !self.pretty {
            self.push(mark);
        }
    }

    fn list(&mut self, opening: &str, items: &[Expr], closing: &str) {
        self.push(opening);
        for (at, item) in items.iter().enumerate() {
            self.push(if at > 0 { ", " } else { "" });
            self.expression(item);
        }
        self.push(closing);
    }

    /// Prints an operand, in parentheses if the pretty form needs them.
    fn operand(&mut self, expr: &Expr, around: Around<'_>) {
        let enclosed = self.pretty && !is_simple(expr, around);
        self.push(if enclosed { "(" } else { "" });
        self.expression(expr);
        self.push(if enclosed { ")" } else { "" });
    }

    fn expression(&mut self, expr: &Expr) {
        match &expr.node {
            Node::Null => self.push("NULL"),
            Node::Bool(value) => self.push(if *value { "true" } else { "false" }),
            Node::Integer(digits) | Node::Decimal(digits) => self.push(digits),
            Node::String(value) => self.push(&literal(value)),
            // The check of a domain.
            Node::Column(_) if self.table.is_some_and(|table| table.name.is_empty()) => {
                self.push("VALUE")
            }
            Node::Column(path) => {
                // A policy names its columns without their table, except in subqueries.
                let is_bare =
                    self.form == Form::Query && self.table.is_some() || self.outputs.is_some();
                let names: Vec<_> = path
                    .iter()
                    .skip(usize::from(is_bare && path.len() > 1))
                    .map(|name| quote_identifier(&name.text))
                    .collect();
                self.push(&names.join("."));
            }
            Node::Operator {
                symbol,
                left,
                right,
                ..
            } => self.operator(symbol, left.as_deref(), right),
            Node::And(operands) => self.junction(operands, " AND ", Around::And),
            Node::Or(operands) => self.junction(operands, " OR ", Around::Or),
            Node::Not(operand) => self.not(|printer| printer.operand(operand, Around::Not)),
            Node::Quantified {
                left,
                symbol,
                all,
                right: Quantified::Array(right),
                ..
            } => self.quantified(left, symbol, *all, right),
            Node::Cast { operand, ty } if self.form == Form::Stored => {
                self.stored_cast(operand, ty)
            }
            Node::Cast { operand, ty } => self.cast(operand, ty),
            Node::Call(call) => self.call(call),
            Node::Case {
                operand,
                branches,
                otherwise,
            } => self.case(operand.as_deref(), branches, otherwise.as_deref()),
            Node::Special { name, precision } => {
                self.push(&name.to_uppercase());
                if let Some(digits) = precision {
                    self.push(&format!("({digits})"));
                }
            }
            Node::Coalesce(items) => self.list("COALESCE(", items, ")"),
            Node::Extreme {
                greatest,
                arguments,
            } => self.list(
                if *greatest { "GREATEST(" } else { "LEAST(" },
                arguments,
                ")",
            ),
            Node::Array(items) => self.list("ARRAY[", items, "]"),
            Node::Row(items) => self.list("ROW(", items, ")"),
            _ => self.test(expr),
        }
    }

    fn test(&mut self, expr: &Expr) {
        match &expr.node {
            Node::IsNull { operand, negated } => {
                let test = if *negated { "IS NOT NULL" } else { "IS NULL" };
                self.suffixed(operand, test);
            }
            Node::IsTruth {
                operand,
                value,
                negated,
            } => {
                let value = match value {
                    Some(true) => "TRUE",
                    Some(false) => "FALSE",
                    None => "UNKNOWN",
                };
                let not = if *negated { "NOT " } else { "" };
                self.suffixed(operand, &format!("IS {not}{value}"));
            }
            Node::IsDistinct {
                left,
                right,
                negated,
            } => {
                let distinct = |printer: &mut Self| {
                    printer.mark("(");
                    printer.converted(left, printer.common_type(left, right), Around::Other);
                    printer.push(" IS DISTINCT FROM ");
                    printer.converted(right, printer.common_type(right, left), Around::Other);
                    printer.mark(")");
                };
                if *negated {
                    self.not(distinct)
                } else {
                    distinct(self)
                }
            }
            Node::Default => self.push("DEFAULT"),
            Node::Parameter(number) => {
                let name = self.parameters.get((*number as usize).wrapping_sub(1));
                self.push(&name.cloned().unwrap_or_else(|| format!("${number}")));
            }
            Node::NullIf(left, right) => {
                self.push("NULLIF(");
                self.expression(left);
                self.push(", ");
                self.expression(right);
                self.push(")");
            }
            _ => self.part_or_subquery(expr),
        }
    }

    fn suffixed(&mut self, operand: &Expr, test: &str) {
        self.mark("(");
        self.operand(operand, Around::Other);
        self.push(" ");
        self.push(test);
        self.mark(")");
    }

    fn not(&mut self, operand: impl FnOnce(&mut Self)) {
        self.mark("(");
        self.push("NOT ");
        operand(self);
        self.mark(")");
    }

    fn junction(&mut self, operands: &[Expr], word: &str, around: Around<'_>) {
        self.mark("(");
        for (at, operand) in operands.iter().enumerate() {
            self.push(if at > 0 { word } else { "" });
            self.operand(operand, around);
        }
        self.mark(")");
    }

    fn operator(&mut self, symbol: &str, left: Option<&Expr>, right: &Expr) {
        let name = self.operator_name(
            symbol,
            left.into_iter()
                .chain([right])
                .map(|operand| self.operand_type(operand)),
        );
        self.mark("(");
        match left {
            Some(left) => {
                self.converted(
                    left,
                    self.common_type(left, right),
                    Around::Operator(symbol, true),
                );
                self.push(&format!(" {name} "));
                let common = self.common_type(right, left);
                self.converted(right, common, Around::Operator(symbol, false));
            }
            None => {
                self.push(&format!("{name} "));
                self.operand(right, Around::Other);
            }
        }
        self.mark(")");
    }

    /// Prints an operand with the implicit cast that stored text omits.
    fn converted(&mut self, expr: &Expr, to: Option<&str>, around: Around<'_>) {
        let base = match &expr.node {
            Node::Column(path) => self.domain_base(path),
            _ => None,
        };
        let to = to.or(base.as_deref());
        let Some(ty) = to else {
            return self.operand(expr, around);
        };
        self.mark("(");
        self.operand(expr, Around::Other);
        self.mark(")");
        self.push(&format!("::{ty}"));
    }

    /// Returns the type to which an operand is cast because of the other one.
    /// Constants already have their cast.
    fn common_type(&self, expr: &Expr, other: &Expr) -> Option<&'static str> {
        match (self.type_of(expr)?, self.type_of(other)) {
            (Type::Varchar(_), _) => Some("text"),
            (ty, Some(Type::Numeric(_))) if ty.is_integer() => Some("numeric"),
            (ty, Some(Type::Float8)) if ty.is_integer() || matches!(ty, Type::Numeric(_)) => {
                Some("double precision")
            }
            _ => None,
        }
    }

    /// Returns the name of the base type, if a column has a domain.
    fn domain_base(&self, path: &[Name]) -> Option<String> {
        let (_, column) = self.table?.column_named(&path.last()?.text)?;
        column
            .declared()
            .is_domain()
            .then(|| super::type_names::display(&column.ty.without_modifier(), self.context))
    }

    /// Returns the type of a column or cast.
    fn type_of(&self, expr: &Expr) -> Option<Type> {
        // The text of a view has all its casts.
        if self.form != Form::Expression {
            return None;
        }
        match &expr.node {
            Node::Column(path) => {
                let (_, column) = self.table?.column_named(&path.last()?.text)?;
                Some(column.ty.clone())
            }
            Node::Field {
                operand,
                field: Some(name),
            } => Some(
                self.type_of(operand)?
                    .fields()?
                    .iter()
                    .find(|field| field.0 == name.text)?
                    .1
                    .clone(),
            ),
            Node::Subscript { operand, .. } => {
                Some(self.type_of(operand)?.element().by_itself().clone())
            }
            Node::Cast { ty, .. } => type_named(ty),
            Node::Decimal(_) => Some(Type::NUMERIC),
            _ => None,
        }
    }

    fn quantified(&mut self, left: &Expr, symbol: &str, all: bool, right: &Expr) {
        let quantifier = if all { "ALL" } else { "ANY" };
        let is_varchar = matches!(self.type_of(left), Some(Type::Varchar(_)));
        self.mark("(");
        self.converted(left, is_varchar.then_some("text"), Around::Other);
        let element = self.operand_type(right).map(|ty| ty.element().clone());
        let name = self.operator_name(symbol, [self.operand_type(left), element]);
        self.push(&format!(" {name} {quantifier} ("));
        match (&right.node, is_varchar) {
            // The elements have the type of the left operand.
            (Node::Array(items), true) => {
                self.mark("(");
                self.push("ARRAY[");
                for (at, item) in items.iter().enumerate() {
                    self.push(if at > 0 { ", " } else { "" });
                    match &item.node {
                        Node::Cast { operand, .. } => self.expression(operand),
                        _ => self.expression(item),
                    }
                    self.push("::character varying");
                }
                self.push("]");
                self.mark(")");
                self.push("::text[]");
            }
            _ => self.operand(right, Around::Other),
        }
        self.push(")");
        self.mark(")");
    }

    fn cast(&mut self, operand: &Expr, ty: &TypeName) {
        let defined = self
            .context
            .schema
            .stored_type(&ty.path)
            .map(|stored| {
                super::names::with_modifier(stored, ty.modifiers.first().map_or(-1, |n| *n as i32))
            })
            .map(|stored| stored.with_opaque_modifier(ty.modifier_text().as_deref()))
            .map(|element| match ty.dimensions {
                0 => element,
                _ => Type::Array(Box::new(element)),
            });
        let Some(named) = defined.or_else(|| type_named(ty)) else {
            self.failed = true;
            return;
        };
        match &operand.node {
            Node::String(value) => {
                let value = self.constant(value, &named);
                self.push(&literal(&value));
            }
            Node::Null => self.push("NULL"),
            Node::Row(_) => self.expression(operand),
            Node::Array(items) if items.is_empty() => self.push("ARRAY[]"),
            Node::Array(items)
                if self.form != Form::Stored
                    && matches!(named.element().by_itself(), Type::Array(_)) =>
            {
                let items: Vec<_> = items.iter().map(|item| as_element(item, ty)).collect();
                self.list("ARRAY[", &items, "]");
            }
            _ => {
                self.mark("(");
                self.operand(operand, Around::Other);
                // This is what IN becomes. Without the inner cast, the server would move the outer
                // cast to the elements, and print another text.
                let is_varchar = |item: &Expr| matches!(&item.node, Node::Cast { ty, .. } if type_named(ty) == Some(Type::Varchar(None)));
                if self.context.prints_for_server
                    && self.form != Form::Stored
                    && matches!(&operand.node, Node::Array(items) if items.iter().all(is_varchar))
                {
                    self.push("::character varying[]");
                }
                self.mark(")");
            }
        }
        let named = match self.form {
            Form::Stored => named.to_string(),
            _ => super::type_names::display(&named, self.context),
        };
        self.push(&format!("::{named}"));
    }

    fn call(&mut self, call: &Call) {
        if let Some(json) = &call.json {
            return self.json_call(call, json);
        }
        if let Some(id) = call.stands_for() {
            return self.operator_or_cast(id, call);
        }
        if !call.has_keywords {
            return self.plain_call(call);
        }
        let name = call.registered_name();
        match (name, call.arguments.as_slice()) {
            ("timezone", [zone, time]) => {
                self.push("(");
                self.operand(time, Around::Other);
                self.push(" AT TIME ZONE ");
                self.operand(zone, Around::Other);
                self.push(")");
            }
            ("extract", [field, value]) => {
                self.push("EXTRACT(");
                match &field.node {
                    Node::String(field) => self.push(&quote_identifier(field)),
                    _ => self.failed = true,
                }
                self.prefixed(" FROM ", [value]);
                self.push(")");
            }
            ("position", [text, part]) => {
                self.prefixed("POSITION((", [part]);
                self.prefixed(") IN (", [text]);
                self.push("))");
            }
            ("btrim" | "ltrim" | "rtrim", [text, characters @ ..]) => {
                self.push(match name {
                    "ltrim" => "TRIM(LEADING",
                    "rtrim" => "TRIM(TRAILING",
                    _ => "TRIM(BOTH",
                });
                self.prefixed(" ", characters);
                self.prefixed(" FROM ", [text]);
                self.push(")");
            }
            ("overlay", [text, by, from, length @ ..]) => {
                self.prefixed("OVERLAY(", [text]);
                self.prefixed(" PLACING ", [by]);
                self.prefixed(" FROM ", [from]);
                self.prefixed(" FOR ", length);
                self.push(")");
            }
            ("normalize", [text, form @ ..]) => {
                self.prefixed("NORMALIZE(", [text]);
                self.normal_form(", ", form);
                self.push(")");
            }
            ("is_normalized", [text, form @ ..]) => {
                self.push("(");
                self.operand(text, Around::Other);
                self.push(" IS");
                self.normal_form(" ", form);
                self.push(" NORMALIZED)");
            }
            ("substring", [text, from, length @ ..]) => {
                self.prefixed("SUBSTRING(", [text]);
                self.prefixed(" FROM ", [from]);
                self.prefixed(" FOR ", length);
                self.push(")");
            }
            _ => self.plain_call(call),
        }
    }

    /// Prints an argument. A varchar column is cast if the function takes only
    /// text there.
    fn argument(&mut self, function: &str, at: usize, argument: &Expr) {
        let takes = |wanted: &Parameter| {
            registry::named(function).any(|function| function.arguments.get(at) == Some(wanted))
        };
        let is_varchar = matches!(self.type_of(argument), Some(Type::Varchar(_)))
            && matches!(argument.node, Node::Column(_));
        if is_varchar && takes(&Parameter::Of(Type::Text)) {
            self.converted(argument, Some("text"), Around::Other)
        } else {
            self.expression(argument)
        }
    }

    fn case(&mut self, operand: Option<&Expr>, branches: &[(Expr, Expr)], other: Option<&Expr>) {
        self.line("CASE");
        self.indent += INDENT;
        if let Some(operand) = operand {
            self.push(" ");
            self.expression(operand);
        }
        for (condition, result) in branches {
            self.line("WHEN ");
            self.expression(condition);
            self.push(" THEN ");
            self.expression(result);
        }
        if let Some(other) = other {
            self.line("ELSE ");
            self.expression(other);
        }
        self.indent -= INDENT;
        self.line("END");
    }

    /// Begins a line, after removing blanks at the end of the previous one.
    fn line(&mut self, word: &str) {
        let kept = self.out.trim_end_matches(' ').len();
        self.out.truncate(kept);
        self.push("\n");
        let blanks = match self.indent.checked_sub(INDENT_MAX) {
            Some(more) => more / INDENT % INDENT_MAX,
            None => self.indent,
        };
        self.push(&" ".repeat(blanks));
        self.push(word);
    }
}

/// Whether an operand needs no parentheses in the pretty form (PostgreSQL's
/// `isSimpleNode`).
fn is_simple(expr: &Expr, around: Around<'_>) -> bool {
    let in_junction = matches!(around, Around::And | Around::Or);
    let in_condition = in_junction || around == Around::Not;
    match &expr.node {
        Node::Operator { symbol, left, .. } => match around {
            Around::Operator(parent, is_left) => {
                let own = priority(symbol);
                let parent = priority(parent);
                left.is_some()
                    && matches!((own, parent), (Some(own), Some(parent))
                        if own > parent || own == parent && is_left)
            }
            _ => in_condition,
        },
        Node::IsNull { .. } | Node::IsTruth { .. } => in_condition,
        Node::Call(call) if call.stands_for().is_some() => in_condition,
        _ if expr.json_kind().is_some_and(|kind| kind.is_test()) => in_condition,
        Node::IsDistinct { negated: false, .. } => in_condition,
        Node::And(_) | Node::Not(_) | Node::IsDistinct { .. } => in_junction,
        Node::Or(_) => around == Around::Or,
        Node::Exists(_)
        | Node::Scalar(_)
        | Node::ArrayQuery(_)
        | Node::InQuery { .. }
        | Node::Quantified {
            right: Quantified::Query(_),
            ..
        } => in_condition,
        Node::Quantified { .. } | Node::InList { .. } | Node::Collate { .. } => false,
        // A cast of other types than numbers goes through their text, and needs
        // the parentheses that its operand needs.
        Node::Cast { operand, .. } => match &operand.node {
            Node::Operator { symbol, .. } => priority(symbol).is_some(),
            Node::IsNull { .. } | Node::IsTruth { .. } => true,
            _ => is_simple(operand, Around::Other),
        },
        _ => true,
    }
}

/// The precedence of the arithmetic operators that the pretty form knows.
fn priority(symbol: &str) -> Option<u8> {
    match symbol {
        "+" | "-" => Some(1),
        "*" | "/" | "%" => Some(2),
        _ => None,
    }
}

/// Returns the type that stored text names.
fn type_named(name: &TypeName) -> Option<Type> {
    let modifier = |at: usize| name.modifiers.get(at).copied();
    let digits = || modifier(0).and_then(|digits| u8::try_from(digits).ok());
    let length = || modifier(0).and_then(|length| u32::try_from(length).ok());
    let element = match Type::named(name.path.last()?)? {
        Type::Varchar(_) => Type::Varchar(length()),
        Type::Char(_) => Type::Char(length()),
        Type::Packed(kind, _) => Type::Packed(kind, length()),
        Type::Time(_) => Type::Time(digits()),
        Type::Timetz(_) => Type::Timetz(digits()),
        Type::Timestamp(_) => Type::Timestamp(digits()),
        Type::Timestamptz(_) => Type::Timestamptz(digits()),
        Type::Interval(_) => {
            let fields = name.fields.as_deref().unwrap_or_default();
            Type::Interval(IntervalModifier::of_fields(fields, digits()))
        }
        Type::Numeric(_) => Type::Numeric(modifier(0).and_then(|precision| {
            let scale = modifier(1).unwrap_or(0);
            Some((u16::try_from(precision).ok()?, i16::try_from(scale).ok()?))
        })),
        other => other,
    };
    Some(match name.dimensions {
        0 => element,
        _ => Type::Array(Box::new(element)),
    })
}

/// An item for an array of a domain over arrays. PostgreSQL takes a plain array for another dimension.
fn as_element(item: &Expr, array: &TypeName) -> Expr {
    let mut element = item.clone();
    if matches!(&item.node, Node::Cast { ty, .. } if ty.path != array.path) {
        element.node = Node::Cast {
            operand: Box::new(item.clone()),
            ty: TypeName {
                dimensions: 0,
                ..array.clone()
            },
        };
    }
    element
}
