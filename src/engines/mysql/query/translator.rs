//! The state of a translation, and its values and columns.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use pyql_db_server::query::QueryCall;
use pyql_expression::coerce::is_relabel;
use pyql_expression::evaluate::evaluate;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::RelationId;
use pyql_source::layout::StoredColumn;
use pyql_types::{Type, Value, row_bytes};
use pyql_unparser::walk::{self, Walk};
use pyql_unparser::{Result, refuse};

use super::digits::Digits;
use super::exact::{Class, EQUATED, fill};
use crate::column_types::Native;
use crate::layout::{Layout, Layouts};
use crate::names::backquoted;

/// The maximum size of a statement's text, and of its values, in bytes. Together they are below
/// any `max_allowed_packet` with which a replica works.
const STATEMENT_BYTES_MAX: usize = 1 << 20;

/// The maximum number of placeholders in a statement.
const PARAMETERS_MAX: usize = 10_000;

/// The number of characters that the server compares when it sorts or groups, with the
/// `max_sort_length` of the session.
pub(super) const SORTED_CHARACTERS_MAX: u32 = 2000;

/// Encloses the number of a value until the statement is complete. No name contains it.
const MARK: char = '\0';

pub(super) struct Translator<'a> {
    pub(super) call: QueryCall<'a>,
    pub(super) layouts: &'a mut Layouts,
    pub(super) is_mariadb: bool,
    pub(super) collation: &'static str,
    values: Vec<(Type, Value)>,
    pub(super) relations: HashMap<RelationId, Relation>,
    /// The pairs of tables that are joined by equal columns, and whether an index serves the join.
    pub(super) joins: BTreeMap<(RelationId, RelationId), bool>,
    pub(super) walk: Walk<Term>,
    /// The grouping keys, while HAVING is translated outside of its aggregates and subqueries.
    pub(super) having_keys: Option<Vec<Expression>>,
    /// The operands of the enclosing simple CASE expressions.
    pub(super) case_operands: Vec<Term>,
    /// The quoted names of the tables in which a used column may have only the nearest value.
    pub(super) approximating: BTreeSet<String>,
    /// Whether the statement may fail after its first row.
    pub(super) can_fail: bool,
    /// Whether a column was compared with something that its type may be unable to hold.
    pub(super) has_wider_bound: bool,
}

pub(super) enum Relation {
    /// The layout, and the position in it of each column that the query knows.
    Table(Arc<Layout>, Vec<usize>),
    Derived(Vec<Term>),
}

/// An expression in the server's language.
#[derive(Clone)]
pub(super) struct Term {
    /// It can be the operand of any operator without more parentheses.
    pub(super) sql: String,
    pub(super) class: Class,
    pub(super) digits: Digits,
    /// For a decimal whose scale depends on the row, the SQL of that scale, if it is known. It is NULL
    /// where the value is.
    pub(super) scale: Option<String>,
    /// Whether a value may be longer than [`SORTED_CHARACTERS_MAX`].
    pub(super) is_long: bool,
    pub(super) is_nullable: bool,
    pub(super) source: Source,
    /// The adopted column whose text this is, if only the agent can convert its values.
    pub(super) converted: Option<Box<StoredColumn>>,
    /// The collation of an adopted column that a subquery in FROM passes on as it is stored, so that
    /// the outer query can search its indexes.
    pub(super) stored_collation: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Source {
    Column(Native),
    /// The value with this number.
    Value(usize),
    Computed,
}

impl Term {
    pub(super) fn new(sql: String, class: Class) -> Term {
        Term {
            sql,
            class,
            digits: Digits::INTEGER,
            scale: None,
            is_long: matches!(
                class,
                Class::Text | Class::Citext | Class::Key | Class::Bytes
            ),
            is_nullable: true,
            source: Source::Computed,
            converted: None,
            stored_collation: None,
        }
    }

    /// A term that is NULL only if this one is, and no longer.
    pub(super) fn mapped(&self, sql: String, class: Class) -> Term {
        let term = Term::new(sql, class);
        Term {
            is_long: term.is_long && self.is_long,
            is_nullable: self.is_nullable,
            ..term
        }
    }

    /// The SQL of the scale with which pyql prints a decimal. It is NULL where the value is.
    pub(super) fn scale_sql(&self) -> Option<String> {
        match self.class {
            Class::Decimal if self.digits.has_one_scale() => Some(format!(
                "IF({} IS NULL, NULL, {})",
                self.sql, self.digits.scale
            )),
            _ => self.scale.clone(),
        }
    }

    /// Derives [`Term::scale`] from the scales of operands, if the term needs it and all have one.
    pub(super) fn with_scale(
        mut self,
        operands: &[Term],
        of: impl FnOnce(&[String]) -> String,
    ) -> Term {
        if self.class == Class::Decimal && !self.digits.has_one_scale() {
            let scales: Option<Vec<_>> = operands.iter().map(Term::scale_sql).collect();
            let scale = scales.map(|scales| of(&scales));
            self.scale = scale.filter(|sql| expect_short(sql).is_ok());
        }
        self
    }
}

impl<'a> Translator<'a> {
    pub(super) fn new(
        call: QueryCall<'a>,
        layouts: &'a mut Layouts,
        is_mariadb: bool,
        collation: &'static str,
    ) -> Translator<'a> {
        Translator {
            call,
            layouts,
            is_mariadb,
            collation,
            values: Vec::new(),
            relations: HashMap::new(),
            joins: BTreeMap::new(),
            walk: Walk::default(),
            having_keys: None,
            case_operands: Vec::new(),
            approximating: BTreeSet::new(),
            can_fail: false,
            has_wider_bound: false,
        }
    }

    /// Translates the argument of an aggregate, or a subquery, to which HAVING does not apply.
    pub(super) fn apart<T>(&mut self, part: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let keys = self.having_keys.take();
        let translated = walk::nested(self, part);
        self.having_keys = keys;
        translated
    }

    /// Returns `sql`, but makes the statement fail in a row for which `condition` holds. The condition
    /// may be NULL only where the value is.
    pub(super) fn failing_if(&mut self, condition: &str, sql: &str) -> String {
        self.can_fail = true;
        fill("IF(({0}) + {max}, {1}, NULL)", &[condition, sql])
    }

    /// Computes an expression that is the same for all rows. An error is left to the executor,
    /// which knows whether the expression is reached.
    pub(super) fn evaluate(&self, fixed: &Expression) -> Result<Value> {
        evaluate(fixed, self.call.parameters, self.call.context)
            .or_else(|_| refuse("an expression that fails"))
    }

    /// Returns a placeholder, which may be used any number of times.
    pub(super) fn placeholder(&mut self, value: Value, ty: Type) -> String {
        self.values.push((ty, value));
        format!("{MARK}{}{MARK}", self.values.len() - 1)
    }

    pub(super) fn value(&mut self, value: Value, ty: &Type) -> Result<Term> {
        let ty = ty.without_modifier();
        let class = match (&value, &ty) {
            // Trailing blanks would count in the server.
            (Value::Text(text), Type::Char(_)) if text.ends_with(' ') => Class::Other,
            (_, Type::Char(_)) => Class::Text,
            _ => Class::of(&ty),
        };
        let form = if class == Class::Citext {
            Class::Text
        } else {
            class
        };
        let Some((_, sql)) = EQUATED.iter().find(|entry| entry.0 == form) else {
            return refuse(format!("a value of type {ty}"));
        };
        let digits = match &value {
            Value::Null => Some(Digits::NULL),
            Value::Numeric(number) => Digits::of(number),
            Value::Float(number) if *number == 0.0 && number.is_sign_negative() => None,
            _ if Native::of(&ty).nearest(&value, &ty).1 => Some(Digits::INTEGER),
            _ => None,
        };
        let Some(digits) = digits else {
            return refuse("a value that the server's types cannot hold");
        };
        let modifier = match class {
            Class::Decimal => digits.scale.to_string(),
            _ => self.collation.to_owned(),
        };
        let is_nullable = value.is_null();
        let sql = fill(sql, &[&self.placeholder(value, ty), &modifier]);
        Ok(Term {
            digits,
            is_nullable,
            source: Source::Value(self.values.len() - 1),
            ..Term::new(sql, class)
        })
    }

    pub(super) fn column(&mut self, relation: RelationId, column: usize) -> Result<Term> {
        let mut term = match self.relations.get(&relation) {
            Some(Relation::Table(layout, positions)) if column < positions.len() => {
                let declared = &layout.table.columns[positions[column]];
                let Some(stored) = &layout.columns[positions[column]] else {
                    return refuse("a column for which the server has no room");
                };
                let adopted = self
                    .layouts
                    .adopted_column(layout.table.id, positions[column]);
                if adopted.is_none() && !stored.native.holds_all(&declared.ty) {
                    self.approximating.insert(backquoted(&layout.name));
                }
                let sql = format!("r{}.{}", relation.0, backquoted(&stored.name));
                let mut term = Term::new(sql, Class::of(&declared.ty));
                match (stored.native, &declared.ty) {
                    (Native::Decimal(precision, scale), _) => {
                        term.digits = Digits::new(precision - scale as u16, scale as u16);
                    }
                    (_, Type::Numeric(_)) => term.class = Class::Other,
                    (_, Type::Varchar(Some(length)) | Type::Char(Some(length))) => {
                        term.is_long = *length > SORTED_CHARACTERS_MAX;
                    }
                    _ => {}
                }
                term.is_nullable = !declared.not_null;
                term.source = Source::Column(stored.native);
                match adopted {
                    Some(adopted) => self.as_stored(term, adopted),
                    None => term,
                }
            }
            // MySQL overlooks that an outer join makes a parameter NULL.
            Some(Relation::Derived(columns))
                if !self.is_mariadb
                    && self.walk.optional.contains(&relation)
                    && columns.iter().any(|column| column.sql.contains(MARK)) =>
            {
                return refuse("a constant in the subquery of an outer join");
            }
            Some(Relation::Derived(columns)) if column < columns.len() => {
                let mut term = columns[column].clone();
                term.sql = format!("r{}.c{column}", relation.0);
                term.scale = term.scale.map(|_| format!("r{}.s{column}", relation.0));
                self.in_own_collation(term)
            }
            _ => return refuse("a column of an unknown relation"),
        };
        term.is_nullable |= self.walk.optional.contains(&relation);
        Ok(term)
    }

    /// The relation, its layout and the position, if the expression is a column of a table.
    pub(super) fn stored(&self, expression: &Expression) -> Option<(RelationId, &Layout, usize)> {
        let (relation, column) = as_column(expression)?;
        match self.relations.get(&relation)? {
            Relation::Table(layout, positions) => Some((relation, layout, *positions.get(column)?)),
            Relation::Derived(_) => None,
        }
    }

    /// Prepares two terms for being compared. In some searches of an index, MariaDB rounds the
    /// other operand to the type of the column, and does not check the rows that it finds.
    pub(super) fn meet(&mut self, left: &mut Term, right: &Term) {
        // An adopted column may be narrower than its type, as `tinyint` is.
        self.has_wider_bound |= self.layouts.is_source();
        for (one, other) in [(left.source, right.source), (right.source, left.source)] {
            self.has_wider_bound |= match (one, other) {
                (Source::Column(native), Source::Value(at)) => !holds(native, &self.values[at]),
                (Source::Column(_), _) => one != other,
                _ => false,
            };
        }
        // It would pass a value from one of two equal columns to the other.
        if let (Source::Column(one @ Native::Decimal(..)), Source::Column(other)) =
            (left.source, right.source)
            && one != other
        {
            (left.sql, left.source) = (format!("COALESCE({})", left.sql), Source::Computed);
        }
    }

    /// Fails if MySQL could round one term to find the other, a column of dates or times, in an
    /// index. It does not check the rows that it finds.
    pub(super) fn check_precision(&self, left: &Term, right: &Term) -> Result<()> {
        let is_rounded = |column: &Term, other: &Term| match (column.source, other.source) {
            (Source::Column(Native::Date), _) => other.class != Class::Date,
            (Source::Column(native @ (Native::Time(..6) | Native::Datetime(..6))), source) => {
                match source {
                    Source::Value(at) => {
                        !holds(native, &self.values[at]) && !self.values[at].1.is_null()
                    }
                    _ => source != column.source,
                }
            }
            _ => false,
        };
        if !self.is_mariadb && (is_rounded(left, right) || is_rounded(right, left)) {
            return refuse("a comparison of times with different precisions");
        }
        Ok(())
    }

    /// Makes a term a key for sorting or grouping. The server would compare only the beginnings of
    /// long values, so these make the statement fail.
    pub(super) fn key(&mut self, mut term: Term, ty: &Type) -> Result<Term> {
        if term.class == Class::Other {
            return refuse(format!("comparing values of type {ty}"));
        }
        if term.class == Class::Citext {
            term = self.in_case("LOWER", &term, false)?;
        }
        if std::mem::take(&mut term.is_long) {
            // The outermost query sorts and groups before it returns a row.
            self.can_fail |= self.walk.depth > 0;
            let limit = SORTED_CHARACTERS_MAX.to_string();
            let guarded = "IF((LENGTH({0}) > {1}) + {max}, {0}, NULL)";
            term.sql = fill(guarded, &[&term.sql, &limit]);
        }
        Ok(term)
    }

    /// Returns the final text of a statement, and the values of its placeholders in order.
    pub(super) fn bind(&self, sql: &str) -> Result<(String, Vec<(Type, Value)>)> {
        expect_short(sql)?;
        let mut text = String::new();
        let mut parameters = Vec::new();
        let mut bytes = 0;
        for (at, part) in sql.split(MARK).enumerate() {
            if at % 2 == 0 {
                text.push_str(part);
            } else if let Some(bound) = part
                .parse()
                .ok()
                .and_then(|position: usize| self.values.get(position))
            {
                text.push('?');
                bytes += row_bytes(std::slice::from_ref(&bound.1));
                parameters.push(bound.clone());
            }
        }
        if parameters.len() > PARAMETERS_MAX || bytes > STATEMENT_BYTES_MAX {
            return refuse("many or large values");
        }
        Ok((text, parameters))
    }

    /// Returns the text of a statement with its values, each of which it casts to its type.
    pub(super) fn with_literals(&self, sql: &str) -> String {
        let mut text = String::new();
        for (at, part) in sql.split(MARK).enumerate() {
            if at % 2 == 0 {
                text.push_str(part);
            } else if let Some((ty, value)) = part
                .parse()
                .ok()
                .and_then(|position: usize| self.values.get(position))
            {
                text.push_str(&Native::of(ty).nearest(value, ty).0.to_string());
            }
        }
        text
    }
}

/// The relation and the position of a column, also behind casts that keep its values.
pub(super) fn as_column(expression: &Expression) -> Option<(RelationId, usize)> {
    match &expression.kind {
        ExpressionKind::Cast { operand, .. } if is_relabel(&operand.ty, &expression.ty) => {
            as_column(operand)
        }
        ExpressionKind::Column { relation, column } => Some((*relation, *column)),
        _ => None,
    }
}

/// Whether a column can hold a value of its class, or of one that it is compared with.
fn holds(native: Native, (ty, value): &(Type, Value)) -> bool {
    match (native, value) {
        (Native::Smallint, Value::Int(integer)) => i16::try_from(*integer).is_ok(),
        (Native::Int, Value::Int(integer)) => i32::try_from(*integer).is_ok(),
        (Native::Varchar(length), Value::Text(text)) => text.len() <= length as usize,
        (Native::Date, Value::Timestamp(_)) => false,
        _ => native.nearest(value, ty).1,
    }
}

/// Fails for a text that is too long. Guards repeat their operands, so nesting can double it.
pub(super) fn expect_short(sql: &str) -> Result<()> {
    if sql.len() > STATEMENT_BYTES_MAX {
        return refuse("the length of the query");
    }
    Ok(())
}
