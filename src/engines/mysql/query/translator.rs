//! The state of a translation, and its values and columns.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use pyql_db_server::query::{QueryCall, Untranslatable};
use pyql_expression::coerce::is_relabel;
use pyql_expression::evaluate::evaluate;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::RelationId;
use pyql_source::layout::StoredColumn;
use pyql_types::{Type, Value, row_bytes};

use super::digits::Digits;
use super::exact::{Class, EQUATED, fill};
use crate::column_types::Native;
use crate::layout::{Layout, Layouts};
use crate::names::backquoted;

/// The maximum nesting of expressions and queries. The server's stack is small.
const DEPTH_MAX: usize = 60;

/// The maximum size of a statement's text, and of its values, in bytes. Together they are below
/// any `max_allowed_packet` with which a replica works.
const STATEMENT_BYTES_MAX: usize = 1 << 20;

/// The maximum number of placeholders in a statement.
const PARAMETERS_MAX: usize = 10_000;

/// The number of characters that the server compares when it sorts or groups, with the
/// `max_sort_length` of the session.
const SORTED_CHARACTERS_MAX: u32 = 2000;

/// Encloses the number of a value until the statement is complete. No name contains it.
const MARK: char = '\0';

pub(super) type Result<T> = std::result::Result<T, Untranslatable>;

pub(super) struct Translator<'a> {
    pub(super) call: QueryCall<'a>,
    pub(super) layouts: &'a mut Layouts,
    pub(super) is_mariadb: bool,
    pub(super) collation: &'static str,
    values: Vec<(Type, Value)>,
    pub(super) relations: HashMap<RelationId, Relation>,
    /// The relations that an outer join may fill with NULLs.
    pub(super) optional: BTreeSet<RelationId>,
    /// The pairs of tables that are joined by equal columns, and whether an index serves the join.
    pub(super) joins: BTreeMap<(RelationId, RelationId), bool>,
    pub(super) level: Level,
    /// The operands of the enclosing simple CASE expressions.
    pub(super) case_operands: Vec<Term>,
    depth: usize,
    /// The quoted names of the tables in which a used column may have only the nearest value.
    pub(super) approximating: BTreeSet<String>,
    /// Whether the statement may fail after its first row.
    pub(super) can_fail: bool,
    pub(super) has_subquery: bool,
    /// Whether a column was compared with something that its type may be unable to hold.
    pub(super) has_wider_bound: bool,
}

pub(super) enum Relation {
    /// The layout, and the position in it of each column that the query knows.
    Table(Arc<Layout>, Vec<usize>),
    Derived(Vec<Term>),
}

/// The SELECT that is being translated.
#[derive(Default)]
pub(super) struct Level {
    pub(super) relations: BTreeSet<RelationId>,
    /// The grouping keys, while HAVING is translated outside of its aggregates.
    pub(super) having_keys: Option<Vec<Expression>>,
}

/// An expression in the server's language.
#[derive(Clone)]
pub(super) struct Term {
    /// It can be the operand of any operator without more parentheses.
    pub(super) sql: String,
    pub(super) class: Class,
    pub(super) digits: Digits,
    /// Whether a value may be longer than [`SORTED_CHARACTERS_MAX`].
    pub(super) is_long: bool,
    pub(super) is_nullable: bool,
    pub(super) source: Source,
    /// The adopted column whose text this is, if only the agent can convert its values.
    pub(super) converted: Option<Box<StoredColumn>>,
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
            is_long: matches!(class, Class::Text | Class::Bytes),
            is_nullable: true,
            source: Source::Computed,
            converted: None,
        }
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
            optional: BTreeSet::new(),
            joins: BTreeMap::new(),
            level: Level::default(),
            case_operands: Vec::new(),
            depth: 0,
            approximating: BTreeSet::new(),
            can_fail: false,
            has_subquery: false,
            has_wider_bound: false,
        }
    }

    /// Translates a part that is one level deeper.
    pub(super) fn nested<T>(&mut self, part: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == DEPTH_MAX {
            return refuse("deep nesting");
        }
        self.depth += 1;
        let translated = part(self);
        self.depth -= 1;
        translated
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
        let Some((_, sql)) = EQUATED.iter().find(|entry| entry.0 == class) else {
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
                    && self.optional.contains(&relation)
                    && columns.iter().any(|column| column.sql.contains(MARK)) =>
            {
                return refuse("a constant in the subquery of an outer join");
            }
            Some(Relation::Derived(columns)) if column < columns.len() => Term {
                sql: format!("r{}.c{column}", relation.0),
                ..columns[column].clone()
            },
            _ => return refuse("a column of an unknown relation"),
        };
        term.is_nullable |= self.optional.contains(&relation);
        Ok(term)
    }

    /// The relation, its layout and the position, if the expression is a column of a table.
    pub(super) fn stored(&self, expression: &Expression) -> Option<(RelationId, &Layout, usize)> {
        match &expression.kind {
            ExpressionKind::Cast { operand, .. } if is_relabel(&operand.ty, &expression.ty) => {
                self.stored(operand)
            }
            ExpressionKind::Column { relation, column } => match self.relations.get(relation)? {
                Relation::Table(layout, positions) => {
                    Some((*relation, layout, *positions.get(*column)?))
                }
                Relation::Derived(_) => None,
            },
            _ => None,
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
        if std::mem::take(&mut term.is_long) {
            // The outermost query sorts and groups before it returns a row.
            self.can_fail |= self.depth > 0;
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

pub(super) fn refuse<T>(construct: impl Into<String>) -> Result<T> {
    Err(Untranslatable(construct.into()))
}
