//! The keywords of PostgreSQL 17 and where each of them can be used as a name.

use std::collections::HashMap;
use std::sync::LazyLock;

/// The names for which a keyword can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeywordCategory {
    /// Any name.
    Unreserved,
    /// A column or table, but not a function or type.
    ColumnName,
    /// A function or type, but not a column or table.
    TypeOrFunction,
    /// Only a label after AS.
    Reserved,
}

const COLUMN_NAME: &str = " between bigint bit boolean char character coalesce dec decimal exists \
extract float greatest grouping inout int integer interval least national nchar none normalize \
nullif numeric out overlay position precision real row setof smallint substring time timestamp \
treat trim values varchar xmlattributes xmlconcat xmlelement xmlexists xmlforest xmlnamespaces \
xmlparse xmlpi xmlroot xmlserialize xmltable ";

const TYPE_OR_FUNCTION: &str = " authorization binary collation concurrently cross current_schema \
freeze full ilike inner is isnull join left like natural notnull outer overlaps right similar \
tablesample verbose ";

const RESERVED: &str = " all analyse analyze and any array as asc asymmetric both case cast check \
collate column constraint create current_catalog current_date current_role current_time \
current_timestamp current_user default deferrable desc distinct do else end except false fetch \
for foreign from grant group having in initially intersect into lateral leading limit localtime \
localtimestamp not null offset on only or order placing primary references returning select \
session_user some symmetric table then to trailing true union unique user using variadic when \
where window with ";

/// Keywords that are column labels only after AS.
const AS_LABEL: &str = " array as char character create day except fetch filter for from grant \
group having hour intersect into isnull limit minute month notnull offset on order over overlaps \
precision returning second to union varying where window with within without year ";

static CLASSES: LazyLock<HashMap<&'static str, KeywordCategory>> = LazyLock::new(|| {
    let lists = [
        (COLUMN_NAME, KeywordCategory::ColumnName),
        (TYPE_OR_FUNCTION, KeywordCategory::TypeOrFunction),
        (RESERVED, KeywordCategory::Reserved),
    ];
    let words = lists
        .into_iter()
        .flat_map(|(list, class)| list.split_ascii_whitespace().map(move |word| (word, class)));
    words.collect()
});

/// Returns the class of a lower-case word. Words that are not keywords count as
/// unreserved.
pub(super) fn class(word: &str) -> KeywordCategory {
    CLASSES
        .get(word)
        .copied()
        .unwrap_or(KeywordCategory::Unreserved)
}

/// Whether a word can be the label of an expression without AS.
pub(super) fn is_bare_label(word: &str) -> bool {
    !AS_LABEL.split_ascii_whitespace().any(|entry| entry == word)
}

/// Returns a string literal. Backslashes have no special meaning in it.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Whether a name needs quotes in SQL.
pub fn needs_quotes(name: &str) -> bool {
    let mut bytes = name.bytes();
    let plain = bytes
        .next()
        .is_some_and(|byte| byte.is_ascii_lowercase() || byte == b'_')
        && bytes.all(|byte| {
            byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_' || byte == b'$'
        });
    !plain || class(name) != KeywordCategory::Unreserved
}
