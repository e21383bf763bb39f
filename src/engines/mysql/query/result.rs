//! Divides the outermost select list between the server and the agent, and completes the
//! statement.

use pyql_db_server::query::{PushdownQuery, QueryFailure, Untranslatable};
use pyql_expression::collated::as_call;
use pyql_expression::context::Context;
use pyql_expression::evaluate::walk::each_child;
use pyql_expression::evaluate::{RowScope, evaluate_all};
use pyql_expression::expression::{Aggregate, Expression, ExpressionKind as Kind};
use pyql_expression::function::resolve::{self, Resolved};
use pyql_expression::function::{CollationCall, Intrinsic};
use pyql_expression::query::RelationId;
use pyql_source::layout::StoredColumn;
use pyql_types::{Numeric, Row, Type, Value};
use pyql_unparser::aggregation::Aggregation;
use pyql_unparser::{Result, refuse, simplify, walk};

use super::exact::Class;
use super::exactness_check;
use super::local::{is_fixed, is_local};
use super::translator::{Term, Translator};
use crate::column_types::{self, DECIMAL_MAX};
use crate::source::values;

/// The relation whose columns are those that the server returns.
const RECEIVED: RelationId = RelationId(0);

/// The `group_concat_max_len` of a reader, at which the server cuts off the rows of a group.
const GROUP_BYTES_MAX: usize = 1 << 20;

pub(super) struct Translated {
    pub(super) query: PushdownQuery,
    pub(super) reception: Reception,
}

/// How the rows of a statement are received, and made into those of its query.
pub(crate) struct Reception {
    /// The text of the statement with placeholders, as EXPLAIN shows it.
    pub(super) text: String,
    /// The text that the server gets.
    pub(super) with_literals: String,
    /// The statements that must succeed before it, in the same snapshot.
    pub(super) checks: Vec<String>,
    /// The statement's first columns. Any others only serve the server.
    pub(super) columns: Vec<Received>,
    /// The columns of the query, over those of [`RECEIVED`].
    outputs: Vec<Expression>,
    pub(super) context: Context,
    /// Whether the statement may fail after its first row.
    pub(super) can_fail: bool,
}

/// The form in which the server returns a column.
pub(super) enum Received {
    Plain(Type),
    /// See [`Term::converted`].
    Converted(Box<StoredColumn>),
    /// The rows of a group, for an aggregate that the server lacks. Semicolons separate the rows. Each
    /// field follows a comma, and is in hexadecimal, or `N` for NULL.
    Group(Vec<Received>, Box<Aggregation>),
}

/// The select list of the statement.
#[derive(Default)]
struct Selected {
    /// The SQL of each column, and its type.
    list: Vec<(String, Type)>,
    columns: Vec<Received>,
}

impl Reception {
    pub(super) fn output(&self, received: &[Value]) -> pyql_base::error::Result<Row> {
        evaluate_all(&self.outputs, &scope(received), &self.context)
    }
}

fn scope(received: &[Value]) -> RowScope<'_> {
    RowScope {
        relation: RECEIVED,
        row: received,
        parameters: &[],
    }
}

impl Received {
    /// Reads a value that is not NULL, as the server prints it.
    pub(super) fn read(
        &self,
        bytes: &[u8],
        context: &Context,
    ) -> std::result::Result<Value, QueryFailure> {
        let unexpected = || Untranslatable("an unexpected value of the server".to_owned());
        let value = match self {
            Received::Plain(ty) => read(bytes, ty),
            Received::Converted(column) => values::decode(bytes, column).ok(),
            Received::Group(..) if bytes.len() >= GROUP_BYTES_MAX => {
                return Err(Untranslatable("a large group".to_owned()).into());
            }
            Received::Group(fields, aggregation) => {
                let mut group = aggregation.start(context);
                for line in bytes.split(|byte| *byte == b';') {
                    let mut texts = line.split(|byte| *byte == b',').skip(1);
                    let row =
                        fields
                            .iter()
                            .map(|field| match texts.next().ok_or_else(unexpected)? {
                                b"N" => Ok(Value::Null),
                                digits => field.read(
                                    &from_hexadecimal(digits).ok_or_else(unexpected)?,
                                    context,
                                ),
                            });
                    let row = row.collect::<std::result::Result<Row, _>>()?;
                    let input = aggregation.input(&scope(&row), context)?;
                    aggregation.step(&mut group, &input, context)?;
                }
                Some(group.finish()?)
            }
        };
        Ok(value.ok_or_else(unexpected)?)
    }
}

/// Reads a value as the server prints it. `None` if it is not of this type.
fn read(bytes: &[u8], ty: &Type) -> Option<Value> {
    let text = || std::str::from_utf8(bytes).ok();
    match ty {
        Type::Bool => Some(Value::Bool(text()?.parse::<i64>().ok()? != 0)),
        Type::Numeric(Some((precision, scale))) => {
            let number = Numeric::parse(text()?).ok()?;
            number.fit(*precision, *scale).ok().map(Value::Numeric)
        }
        _ => column_types::read(bytes, ty),
    }
}

fn from_hexadecimal(digits: &[u8]) -> Option<Vec<u8>> {
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    digits.chunks(2).map(byte).collect()
}

impl Translator<'_> {
    pub(super) fn statement(mut self) -> Result<Translated> {
        let query = &simplify(self.call.query)?;
        let context = self.call.context;
        let clauses = walk::outermost(&mut self, query)?;
        let (select, columns) = walk::select_of(query)?;
        let mut selected = Selected::default();
        let mut outputs = columns.to_vec();
        for output in &mut outputs {
            self.divide(output, &mut selected)?;
        }
        let mut list: Vec<String> = selected.list.into_iter().map(|(sql, _)| sql).collect();
        if walk::lacks_aggregate(select, columns) {
            list.push("COUNT(*)".to_owned());
        }
        // MariaDB would compare all pairs of rows, where pyql's executor has a hash join.
        if self.is_mariadb && self.joins.values().any(|is_served| !is_served) {
            return refuse("a join without an index");
        }
        let sql = clauses.statement(&mut self, &list);
        let (text, parameters) = self.bind(&sql)?;
        Ok(Translated {
            reception: Reception {
                text: text.clone(),
                columns: selected.columns,
                outputs,
                context: context.over(&context.schema),
                can_fail: self.can_fail,
                with_literals: self.with_literals(&sql),
                checks: self
                    .approximating
                    .iter()
                    .map(|term| exactness_check(term))
                    .collect(),
            },
            query: PushdownQuery {
                text,
                parameters,
                columns: query
                    .columns
                    .iter()
                    .map(|column| column.ty.clone())
                    .collect(),
            },
        })
    }

    /// Replaces the parts of an expression that need the server by columns of [`RECEIVED`].
    fn divide(&mut self, expression: &mut Expression, selected: &mut Selected) -> Result<()> {
        let ty = expression.ty.clone();
        let is_column = matches!(expression.kind, Kind::Column { .. });
        // The server's keys are of no use here.
        let is_of_key = matches!(as_call(expression), Some((CollationCall::FromSortKey, _)));
        if is_of_key && let Ok(term) = self.attempt(|translator| translator.term(expression)) {
            *expression = selected.add(term, &ty)?;
            return Ok(());
        }
        *expression = match &expression.kind {
            _ if is_fixed(expression) => Expression::constant(self.evaluate(expression)?, ty),
            Kind::Aggregate(call) => self
                .attempt(|translator| translator.in_server(call, &ty, selected))
                .or_else(|reason| self.in_agent(call, &ty, selected).or(Err(reason)))?,
            _ if is_column || !is_local(expression) => selected.add(self.term(expression)?, &ty)?,
            _ => {
                let mut outcome = Ok(());
                each_child(expression, &mut |part| {
                    if outcome.is_ok() {
                        outcome = self.divide(part, selected);
                    }
                });
                return outcome;
            }
        };
        Ok(())
    }

    /// Translates a part for which there is another way if this one is refused.
    fn attempt<T>(&mut self, part: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        part(self).inspect_err(|_| {
            self.case_operands.clear();
            self.having_keys = None;
        })
    }

    /// Lets the server compute an aggregate. An average is divided here, which has no limits.
    fn in_server(
        &mut self,
        call: &Aggregate,
        ty: &Type,
        selected: &mut Selected,
    ) -> Result<Expression> {
        if !call.function.is(Intrinsic::Avg) {
            return selected.add(self.aggregate(call, call.function.intrinsic, ty, "")?, ty);
        }
        let mut arguments = Vec::new();
        for intrinsic in [Intrinsic::Sum, Intrinsic::Count] {
            let term = self.aggregate(call, Some(intrinsic), ty, "")?;
            arguments.push(selected.add(term, ty)?);
        }
        called(resolve::operator("/", &[ty.clone(), ty.clone()]), arguments)
    }

    /// Lets the server list the rows of each group.
    fn in_agent(
        &mut self,
        call: &Aggregate,
        ty: &Type,
        selected: &mut Selected,
    ) -> Result<Expression> {
        let mut fields = Selected::default();
        let aggregation = Aggregation::new(call, ty, |input| self.divide(input, &mut fields))?;
        let each = fields
            .list
            .iter()
            .map(|(sql, _)| format!("IFNULL(HEX(CAST({sql} AS BINARY)), 'N')"));
        let each: Vec<String> = each.collect();
        let mut row = format!(
            "CONCAT_WS(',', '', {})",
            if each.is_empty() {
                "''".to_owned()
            } else {
                each.join(", ")
            }
        );
        if let Some(filter) = &call.filter {
            row = format!("IF({}, {row}, NULL)", self.term(filter)?.sql);
        }
        self.can_fail = true;
        let sql = format!("GROUP_CONCAT({row} SEPARATOR ';')");
        // No other column may take this one's place, since it has another aggregation.
        selected.list.push((sql, Type::Unknown));
        (selected.columns).push(Received::Group(fields.columns, Box::new(aggregation)));
        Ok(Expression::column(
            RECEIVED,
            selected.list.len() - 1,
            ty.clone(),
        ))
    }
}

impl Selected {
    /// Selects a term, and returns the expression that has its value.
    fn add(&mut self, term: Term, ty: &Type) -> Result<Expression> {
        let received = match term.class {
            Class::Key => return refuse("the key of a collation"),
            Class::Decimal if !term.digits.has_one_scale() && term.scale.is_none() => {
                return refuse("numbers whose scale depends on the row");
            }
            Class::Decimal => Type::Numeric(Some((DECIMAL_MAX.0, term.digits.scale as i16))),
            _ => ty.clone(),
        };
        let entry = (term.sql, received);
        let position = self.list.iter().position(|known| *known == entry);
        let position = position.unwrap_or_else(|| {
            self.columns.push(match term.converted {
                Some(column) => Received::Converted(column),
                None => Received::Plain(entry.1.clone()),
            });
            self.list.push(entry);
            self.list.len() - 1
        });
        let value = Expression::column(RECEIVED, position, ty.clone());
        let Some(scale) = term.scale else {
            return Ok(value);
        };
        let scale = self.add(Term::new(scale, Class::Integer), &Type::Int4)?;
        called(
            resolve::function("round", &[ty.clone(), Type::Int4]),
            vec![value, scale],
        )
    }
}

fn called(
    resolved: pyql_base::error::Result<Resolved>,
    arguments: Vec<Expression>,
) -> Result<Expression> {
    let Ok(Resolved {
        function, result, ..
    }) = resolved
    else {
        return refuse("a number of this type");
    };
    let kind = Kind::Call {
        function,
        arguments,
    };
    Ok(Expression { kind, ty: result })
}
