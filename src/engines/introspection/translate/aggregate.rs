//! Takes calls apart, and translates aggregates and window functions.

use pyql_types::name::joined;
use sqlparser::ast::{
    DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArgumentClause as Clause, FunctionArguments, Ident, NamedWindowExpr, OrderByExpr,
    WindowFrameBound, WindowSpec, WindowType,
};

use super::number::decimal_arithmetic;
use super::query::direction;
use super::scope::Scope;
use super::term::{Kind, Rule, Term, Whole, listed};
use super::{Translated, differs, refuse_clauses};

/// A call with its translated arguments and clauses. Each clause is empty if it is absent.
#[derive(Default)]
struct Call {
    arguments: Vec<Term>,
    distinct: &'static str,
    order: String,
    separator: Option<Term>,
    filter: Option<Term>,
    over: String,
}

impl Call {
    /// Writes a call of an aggregate with the same clauses.
    fn of(&self, name: &str, arguments: &str) -> String {
        let filter = self
            .filter
            .as_ref()
            .map(|filter| format!(" FILTER (WHERE {filter})"));
        format!(
            "{name}({}{arguments}{}){}{}",
            self.distinct,
            self.order,
            filter.unwrap_or_default(),
            self.over
        )
    }
}

impl Scope<'_> {
    pub(super) fn function(self, function: &Function) -> Translated<Term> {
        // The name of a stored function keeps its quotes, and so is never taken for a built-in one.
        let name = function.name.to_string().to_ascii_lowercase();
        let unknown = || differs(format!("the function {name}"));
        refuse_clauses(&[
            (!function.within_group.is_empty(), "WITHIN GROUP"),
            (function.null_treatment.is_some(), "IGNORE NULLS"),
        ])?;
        let list = match &function.args {
            FunctionArguments::None => return self.call(&name, &[]),
            FunctionArguments::List(list) => list,
            FunctionArguments::Subquery(_) => return unknown(),
        };
        let mut arguments: Vec<&Expr> = Vec::new();
        for argument in &list.args {
            match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => arguments.push(expr),
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard) if name == "count" => {}
                _ => return unknown(),
            }
        }
        match (name.as_str(), &arguments[..]) {
            ("date_add", [time, Expr::Interval(interval)]) => {
                return self.shifted(time, "+", interval);
            }
            ("date_sub", [time, Expr::Interval(interval)]) => {
                return self.shifted(time, "-", interval);
            }
            _ => {}
        }
        let mut call = Call {
            arguments: self.terms(arguments)?,
            filter: function
                .filter
                .as_ref()
                .map(|filter| self.condition(filter))
                .transpose()?,
            ..Call::default()
        };
        if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
            call.distinct = "DISTINCT ";
            call.arguments = call
                .arguments
                .iter()
                .map(|argument| self.settled(argument))
                .collect();
        }
        for clause in &list.clauses {
            match clause {
                Clause::OrderBy(keys) => call.order = self.inner_order(keys)?,
                Clause::Separator(text) => call.separator = Some(self.literal(&text.value)?),
                _ => return differs(format!("{clause} in {name}")),
            }
        }
        call.over = match &function.over {
            Some(WindowType::WindowSpec(window)) => format!(" OVER ({})", self.window(window)?),
            Some(WindowType::NamedWindow(window)) => {
                format!(" OVER ({})", self.named_window(window)?)
            }
            None => String::new(),
        };
        self.aggregate(&name, call)
    }

    fn aggregate(self, name: &str, call: Call) -> Translated<Term> {
        let integer = |arguments: &str| Term::simple(call.of(name, arguments), Kind::Integer);
        Ok(match (name, &call.arguments[..]) {
            ("count", []) => integer("*"),
            ("count", [value]) => integer(&value.sql),
            ("row_number" | "rank" | "dense_rank", []) => integer(""),
            ("ntile", [count]) => integer(&self.count(count)?.sql),
            ("sum" | "avg" | "total", [value]) => self.summed(name, &self.number(value)?, &call)?,
            ("min" | "max", [value]) => self.extreme(name, value, &call)?,
            ("first_value" | "last_value", [value]) => {
                self.picked(value, call.of(name, &self.settled(value).sql))
            }
            ("lag" | "lead", [value, rest @ ..]) if rest.len() < 3 => {
                let choices: Vec<_> = std::iter::once(value)
                    .chain(rest.get(1))
                    .map(Term::rounded)
                    .collect();
                let (choices, result) = self.common(&choices)?;
                let mut arguments: Vec<_> = choices
                    .iter()
                    .map(|choice| choice.derived(format!("{choice}::{}", result.type_name())))
                    .collect();
                if let Some(offset) = rest.first() {
                    arguments.insert(1, self.count(offset)?);
                }
                result.derived(call.of(name, &listed(&arguments)))
            }
            ("group_concat" | "string_agg", [_, ..]) => self.group_concat(call)?,
            (_, arguments) => self.call(name, arguments)?,
        })
    }

    /// The result of `sql`, which is the settled value in one of several rows.
    pub(super) fn picked(self, value: &Term, sql: String) -> Term {
        let mut term = self.settled(value).renamed(sql);
        term.has_affinity = false;
        if term.kind == Kind::Null {
            term.kind = Kind::Text;
        }
        if !self.is_mysql() {
            term.letters.rule = Rule::Unset;
        }
        term
    }

    /// Translates `min` or `max`, which compare the labels of an enum as texts.
    fn extreme(self, name: &str, value: &Term, call: &Call) -> Translated<Term> {
        let mut value = if value.kind.is_temporal() {
            value.clone()
        } else {
            self.plain(value)?
        };
        value.letters.has_labels = false;
        let settled = self.settled(&value);
        let key = self.sort_key(&value)?;
        let sql = if key.sql == settled.sql {
            call.of(name, &key.sql)
        } else {
            // The value travels behind its key.
            let pair = format!("{key} || chr(1) || {settled}");
            format!("split_part({}, chr(1), 2)", call.of(name, &pair))
        };
        Ok(self.picked(&value, sql))
    }

    /// Translates `sum`, `avg` or `total`.
    fn summed(self, name: &str, value: &Term, call: &Call) -> Translated<Term> {
        let wide = value.widened(value.kind);
        let mut sum = wide.renamed(call.of("sum", &wide.sql));
        (sum.kind, sum.has_affinity) = (value.kind.max(Kind::Decimal), false);
        sum.digits.is_unprintable = !self.is_mysql() || value.kind == Kind::Float;
        let float = |sql: String| {
            let mut term = Term::simple(sql, Kind::Float);
            term.digits.is_unprintable = true;
            term
        };
        let count = Term::simple(call.of("count", &wide.sql), Kind::Integer);
        match (name, self.is_mysql()) {
            ("sum", true) => Ok(sum),
            ("sum", false) if value.kind == Kind::Integer => Ok(sum.cast(Kind::Integer)),
            ("sum", false) => {
                if let Some(test) = value.integer_test()
                    && value.digits.whole != Whole::Never
                {
                    let test = format!("{value} IS NULL OR {test}");
                    sum.digits.whole = Whole::When(call.of("bool_and", &test));
                }
                Ok(sum)
            }
            // No server rounds this quotient at once.
            ("avg", true) if sum.kind == Kind::Decimal => decimal_arithmetic(&sum, "/", &count),
            ("avg", true) => self.arithmetic(&sum, "/", &count),
            ("avg", false) => self.arithmetic(&float(format!("{sum}::float8")), "/", &count),
            (_, false) => Ok(float(format!("coalesce({sum}, 0)::float8"))),
            (_, true) => differs(format!("the function {name}")),
        }
    }

    fn group_concat(self, mut call: Call) -> Translated<Term> {
        let (value, separator) = match &call.arguments[..] {
            [value] => (value.clone(), call.separator.clone()),
            [value, separator] if !self.is_mysql() => (value.clone(), Some(self.text(separator)?)),
            parts if call.distinct.is_empty() => {
                (self.concatenated(parts)?, call.separator.clone())
            }
            _ => return differs("group_concat with DISTINCT and several values"),
        };
        let text = self.text(&value)?;
        let separator = separator.unwrap_or_else(|| Term::text(","));
        let keeps_type =
            matches!(value.kind, Kind::Integer | Kind::Enum) || value.letters.is_citext;
        let sql = if call.distinct.is_empty() || !keeps_type {
            call.of("string_agg", &format!("{text}, {separator}"))
        } else {
            // DISTINCT and ORDER BY need the values in their own type.
            let filter = call
                .filter
                .take()
                .map(|filter| format!(" AND {filter}"))
                .unwrap_or_default();
            call.filter = Some(Term::condition(format!("{value} IS NOT NULL{filter}")));
            format!(
                "array_to_string({}, {separator})",
                call.of("array_agg", &value.sql)
            )
        };
        Ok(self.text_from(sql, &[text]))
    }

    /// Translates the ORDER BY of an aggregate or a window.
    fn inner_order(self, keys: &[OrderByExpr]) -> Translated<String> {
        let mut parts = Vec::new();
        for key in keys {
            let term = self.operand(&key.expr)?;
            refuse_clauses(&[(term.integer().is_some(), "ORDER BY a position in a call")])?;
            parts.push(format!("{}{}", self.sort_key(&term)?, direction(key)));
        }
        Ok(if parts.is_empty() {
            String::new()
        } else {
            format!(" ORDER BY {}", joined(parts))
        })
    }

    fn named_window(self, name: &Ident) -> Translated<String> {
        let found = self
            .windows
            .iter()
            .find(|window| window.0.value.eq_ignore_ascii_case(&name.value));
        match found.map(|window| &window.1) {
            Some(NamedWindowExpr::WindowSpec(window)) => self.deeper()?.window(window),
            _ => differs(format!("the window {name}")),
        }
    }

    fn window(self, window: &WindowSpec) -> Translated<String> {
        let mut sql = match &window.window_name {
            Some(name) => self.named_window(name)?,
            None => String::new(),
        };
        if !window.partition_by.is_empty() {
            let keys = self.terms(&window.partition_by)?;
            sql += &format!(
                "PARTITION BY {}",
                joined(keys.iter().map(|key| self.settled(key).sql))
            );
        }
        sql += &self.inner_order(&window.order_by)?;
        let bound = |bound: &WindowFrameBound| -> Translated<String> {
            Ok(match bound {
                WindowFrameBound::Preceding(Some(offset)) => {
                    format!("{} PRECEDING", self.count(&self.term(offset)?)?)
                }
                WindowFrameBound::Following(Some(offset)) => {
                    format!("{} FOLLOWING", self.count(&self.term(offset)?)?)
                }
                words => words.to_string(),
            })
        };
        if let Some(frame) = &window.window_frame {
            let end = frame
                .end_bound
                .as_ref()
                .map_or_else(|| Ok("CURRENT ROW".to_owned()), bound)?;
            sql += &format!(
                " {} BETWEEN {} AND {end}",
                frame.units,
                bound(&frame.start_bound)?
            );
        }
        Ok(sql)
    }
}
