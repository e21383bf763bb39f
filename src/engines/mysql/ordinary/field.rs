//! Chooses the type of a column: the usual one if it holds all values, otherwise text.

use pyql_catalog::schema::{Column, Schema, Table};
use pyql_types::id::ColumnId;
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Numeric, Type, Value, label, text};

use super::contents::ColumnProfile;
use crate::column_types::{DECIMAL_MAX, Literal, Native};
use crate::layout::{KEY_BYTES_MAX, StoredColumn};
use crate::names::unreserved;

/// The length that a text without a limit gets in a key, unless it has longer values.
const KEY_CHARACTERS: usize = 255;

/// The maximum length of the type CHAR.
const CHAR_MAX: u32 = 255;

/// The maximum number of digits in a BIGINT.
const BIGINT_DIGITS: u16 = 19;

/// A column on the server.
#[derive(Clone)]
pub(crate) struct OrdinaryColumn {
    pub(crate) column: Column,
    /// The column's position in a row of the data cluster.
    pub(crate) position: usize,
    pub(crate) name: String,
    /// The column's type in SQL.
    pub(crate) declared: String,
    /// Why the type is not the obvious one.
    pub(crate) reason: Option<&'static str>,
    /// The type whose literals the column accepts.
    pub(super) native: Native,
    /// The most bytes that a value takes; `None` if there is no limit.
    pub(super) bytes: Option<usize>,
    seen: ColumnProfile,
}

impl OrdinaryColumn {
    pub(super) fn of(
        table: &Table,
        position: usize,
        stored: &StoredColumn,
        seen: ColumnProfile,
    ) -> OrdinaryColumn {
        let column = &table.columns[position];
        let mut field = OrdinaryColumn {
            column: column.clone(),
            position,
            name: unreserved(&stored.name),
            declared: stored.native.to_string(),
            reason: None,
            native: stored.native,
            bytes: stored.native.bytes(),
            seen,
        };
        field.refine(&column.ty);
        if let Some(room) = room_in_keys(table, column.id) {
            field.limit(room);
        }
        field
    }

    /// Makes a `citext` ignore case, and also accents if it has done that in its source.
    pub(super) fn collate(&mut self, schema: &Schema, is_mariadb: bool) {
        if self.column.ty.is_citext() {
            let family = if is_mariadb { "uca1400_nopad" } else { "0900" };
            let accents = if schema.has_caseless_mysql_collation(&self.column) {
                "ai"
            } else {
                "as"
            };
            self.declared += &format!(" COLLATE utf8mb4_{family}_{accents}_ci");
        }
    }

    /// Gives the column the type that it has in a source. The default of a long column is an expression.
    pub(crate) fn declare(&mut self, declared: &str, is_long: bool) {
        self.declared = declared.to_uppercase();
        self.bytes = (!is_long).then_some(self.bytes.unwrap_or(KEY_BYTES_MAX));
    }

    fn change(&mut self, native: Native, reason: &'static str) {
        (self.native, self.declared, self.bytes) = (native, native.to_string(), native.bytes());
        self.reason = self.reason.or(Some(reason));
    }

    /// Replaces the type that the column has in a replica, if there is a better one.
    fn refine(&mut self, ty: &Type) {
        const UNFIT: &str = "MySQL's type cannot hold all of its values";
        match (ty, self.native) {
            _ if self.seen.needs_text => self.change(Native::Text, UNFIT),
            (Type::Numeric(_), Native::Text) => {
                match widest_decimal(self.seen.digits.unwrap_or_default(), DECIMAL_MAX.1) {
                    Some(decimal) => self.change(decimal, "DECIMAL has a fixed scale"),
                    None => self.change(Native::Text, UNFIT),
                }
            }
            (Type::Timestamptz(_), Native::Datetime(digits)) => {
                if self.seen.exceeds_timestamp {
                    self.reason = Some("it has times before 1970 or after 2037; all are in UTC")
                } else {
                    self.declared = format!("TIMESTAMP({digits})");
                }
            }
            (Type::Float4, _) => self.declared = "FLOAT".to_owned(),
            (Type::Json | Type::Jsonb, _) => self.declared = "JSON".to_owned(),
            // In this collation trailing blanks do not count.
            (Type::Char(_), Native::Varchar(length @ ..=CHAR_MAX)) => {
                self.declared = format!("CHAR({length}) COLLATE utf8mb4_bin")
            }
            (Type::Defined(defined), _) if ty.is_enum() => {
                let labels: Vec<&str> = defined
                    .labels()
                    .iter()
                    .map(|label| label::text(&label.value))
                    .collect();
                let is_kept = |label: &&str| {
                    !label.ends_with(' ') && label.chars().all(|character| character.len_utf8() < 4)
                };
                if !labels.is_empty() && labels.iter().all(is_kept) {
                    self.declared = format!(
                        "ENUM({})",
                        joined(labels.iter().map(|label| Literal::text(label).to_string()))
                    );
                    self.bytes = Some(2);
                } else {
                    self.reason = Some("ENUM cannot have its labels");
                }
            }
            (_, Native::Text) if !ty.is_string() && !ty.is_citext() => {
                self.reason = Some("MySQL has no such type")
            }
            _ => {}
        }
    }

    /// Makes the column short enough for a key in which it has so many bytes, if its values allow.
    fn limit(&mut self, room: usize) {
        const REASON: &str = "a key needs a limited length";
        let least = if self.seen.needs_text {
            self.seen.length.max(2 * usize::from(DECIMAL_MAX.0))
        } else {
            self.seen.length
        };
        match self.native {
            _ if self.bytes.is_some_and(|bytes| bytes <= room) => {}
            Native::Blob if least <= KEY_BYTES_MAX => {
                let length = KEY_CHARACTERS.min(room).max(least);
                (self.declared, self.bytes, self.reason) =
                    (format!("VARBINARY({length})"), Some(length), Some(REASON));
            }
            Native::Text | Native::Varchar(_) if least <= KEY_BYTES_MAX / 4 => {
                let wanted = self.bytes.map_or(KEY_CHARACTERS, |bytes| bytes / 4);
                self.change(
                    Native::Varchar(wanted.min(room / 4).max(least) as u32),
                    REASON,
                );
            }
            _ => {}
        }
    }

    /// Widens the type towards that of the other side of a foreign key. Returns whether it changed.
    /// A column that `is_counted` stays an integer, which AUTO_INCREMENT needs.
    pub(crate) fn widen(&mut self, other: &OrdinaryColumn, is_counted: bool) -> bool {
        let wider = match (self.native, other.native) {
            (Native::Smallint, Native::Int) | (Native::Smallint | Native::Int, Native::Bigint) => {
                other.native
            }
            (
                Native::Smallint | Native::Int | Native::Bigint,
                Native::Decimal(precision, scale),
            ) if !is_counted => Native::Decimal(precision.max(BIGINT_DIGITS + scale as u16), scale),
            (Native::Decimal(_, own), Native::Decimal(_, scale)) if self.native != other.native => {
                // The digits are remembered, so that no other key undoes the choice.
                let [ours, theirs] =
                    [self.seen, other.seen].map(|seen| seen.digits.unwrap_or_default());
                let digits = (ours.0.max(theirs.0), ours.1.max(theirs.1));
                self.seen.digits = Some(digits);
                widest_decimal(digits, own.max(scale)).unwrap_or(self.native)
            }
            (Native::Varchar(own), Native::Varchar(length))
                if own < length && self.column.ty == Type::Text =>
            {
                other.native
            }
            _ => self.native,
        };
        let changes = wider != self.native;
        if changes {
            self.change(wider, "both sides of a foreign key need the same type");
        }
        changes
    }

    pub(super) fn is_string(&self) -> bool {
        ["VAR", "CHAR"]
            .iter()
            .any(|prefix| self.declared.starts_with(prefix))
    }

    /// The column's name, type and nullability in SQL.
    pub(crate) fn definition(&self) -> String {
        let nulls = if self.column.not_null {
            "NOT NULL"
        } else {
            "NULL"
        };
        format!("{} {} {nulls}", quote(&self.name), self.declared)
    }

    /// Formats a value as a literal; `None` if the column cannot hold it.
    pub(crate) fn literal<'a>(&self, value: &'a Value) -> Option<Literal<'a>> {
        let ty = &self.column.ty;
        if self.native.is_text() && !matches!(value, Value::Null | Value::Text(_)) {
            return Some(Literal::Text(text::to_text(value, ty, Io::stored()).into()));
        }
        let (literal, is_exact) = self.native.nearest(value, ty);
        let is_padded = || {
            matches!((value, self.native), (Value::Numeric(number), Native::Decimal(precision, scale))
            if matches!(number, Numeric::Finite { .. }) && number.fit(precision, scale).is_ok_and(|fitted| fitted.compare(number).is_eq()))
        };
        (is_exact || is_padded()).then_some(literal)
    }
}

/// The DECIMAL with the largest scale, up to `scale_max`, that holds so many digits before and
/// after the point.
fn widest_decimal((whole, fraction): (usize, u16), scale_max: i16) -> Option<Native> {
    let room = usize::from(DECIMAL_MAX.0).checked_sub(whole)?;
    let scale = scale_max.min(room as i16);
    (fraction <= scale as u16).then_some(Native::Decimal(DECIMAL_MAX.0, scale))
}

/// The bytes that a column can take in all its primary, unique and foreign keys; `None` if it is
/// in none. The columns of a key share evenly what the shorter ones leave.
fn room_in_keys(table: &Table, id: ColumnId) -> Option<usize> {
    let unique = table
        .indexes
        .iter()
        .filter(|index| index.unique && index.predicate.is_none())
        .filter_map(|index| index.plain_columns());
    let foreign = table.foreign_keys.iter().map(|key| key.columns.clone());
    let keys = unique
        .chain(foreign)
        .chain(table.primary_key())
        .filter(|key| key.contains(&id));
    let rooms = keys.map(|key| {
        let sizes = key
            .iter()
            .filter(|column| **column != id)
            .filter_map(|column| Native::of(&table.column(*column)?.ty).bytes());
        let short: Vec<usize> = sizes
            .filter(|bytes| *bytes <= KEY_BYTES_MAX / key.len())
            .collect();
        (KEY_BYTES_MAX - short.iter().sum::<usize>()) / (key.len() - short.len())
    });
    rooms.min()
}
