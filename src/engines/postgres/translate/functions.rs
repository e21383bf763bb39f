//! The list of the functions and operators that give pyql's results on a server.
//!
//! Comparisons, the arithmetic of numbers, window functions and the aggregates that have an
//! [`Intrinsic`] are recognised by their kind. All others are listed by their `sql_id`.

use std::collections::HashMap;
use std::sync::LazyLock;

use pyql_expression::function::{Function, Intrinsic, Parameter};

/// The condition under which a function is sent, or the form in which it is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rule {
    /// Its arguments and result are of plain types.
    Plain,
    /// It does not look at its arguments, which may have any stored type.
    AnyType,
    /// It tests for equality.
    Equality,
    /// It depends on the order of its arguments' type.
    Order,
    /// Earlier major versions lack it, or give other results.
    Since(i32),
    /// This major version and later ones give other results.
    Before(i32),
    /// It prints its arguments.
    Prints,
    /// Like `Prints`, and every other argument is a constant key.
    Object,
    /// The first argument is a constant among [`FIELDS`]. Versions before 14 lack `extract`, and
    /// round `date_part` differently.
    Field,
    /// The first argument is a constant name of UTC.
    Utc,
    /// The second argument is a constant whose absolute value is at most [`COUNT_MAX`].
    SmallCount,
    /// The second argument is a constant template of [`PATTERNS`] with separators between them.
    Template,
    /// The arguments after the first are short constants. Its time or its
    /// result grows with the product of their sizes, and the server does not interrupt it.
    ShortTexts,
    /// The server's function depends on its locale, so this one of the replica is called.
    Replaced(&'static str),
    /// ILIKE, which becomes this operator over texts in lower case. Its pattern is a short constant.
    IgnoresCase(&'static str),
}

/// The fields of dates and times that all versions treat alike.
pub(super) const FIELDS: [&str; 15] = [
    "epoch",
    "year",
    "month",
    "day",
    "hour",
    "minute",
    "second",
    "milliseconds",
    "microseconds",
    "quarter",
    "week",
    "dow",
    "doy",
    "isodow",
    "isoyear",
];

/// The fields of intervals that all versions treat alike.
pub(super) const INTERVAL_FIELDS: &[&str] = FIELDS.split_at(9).0;

/// The number of digits or characters up to which all versions round and cut alike.
pub(super) const COUNT_MAX: u64 = 1000;

/// The patterns of `to_char` that depend on neither the locale nor the version.
pub(super) const PATTERNS: [&str; 11] = [
    "YYYY", "IYYY", "Q", "MM", "Mon", "IW", "DD", "Dy", "HH24", "MI", "SS",
];

/// Each rule with the ids of its functions.
pub(super) const LISTED: &[(Rule, &str)] = &[
    (
        Rule::Plain,
        "abs_int2 abs_int4 abs_int8 abs_float4 abs_float8 abs_numeric
         mod_int2_int2 mod_int4_int4 mod_int8_int8 mod_numeric_numeric div_numeric_numeric
         int4and_int4_int4 int8and_int8_int8 int4or_int4_int4 int8or_int8_int8
         ceil_numeric ceiling_numeric floor_numeric round_numeric trunc_numeric sign_numeric
         ceil_float8 ceiling_float8 floor_float8 round_float8 trunc_float8 sqrt_float8",
    ),
    (
        Rule::SmallCount,
        "round_numeric_int4 trunc_numeric_int4 right_text_int4",
    ),
    (
        Rule::Plain,
        "length_text length_bpchar length_bytea char_length_text char_length_bpchar
         character_length_text character_length_bpchar octet_length_text octet_length_bytea
         substring_text_int4 substring_text_int4_int4 substr_text_int4 substr_text_int4_int4
         left_text_int4 strpos_text_text position_text_text starts_with_text_text
         btrim_text ltrim_text rtrim_text reverse_text textcat_text_text like_escape_text_text",
    ),
    (
        Rule::ShortTexts,
        "btrim_text_text ltrim_text_text rtrim_text_text replace_text_text_text
         textlike_text_text textnlike_text_text bpcharlike_bpchar_text bpcharnlike_bpchar_text",
    ),
    (
        Rule::Template,
        "to_char_timestamp_text to_char_timestamptz_text",
    ),
    (Rule::Since(14), "split_part_text_text_int4"),
    (Rule::Replaced("pyql.fold_case"), "lower_text"),
    (Rule::Replaced("pyql.upper_case"), "upper_text"),
    (Rule::IgnoresCase("~~"), "texticlike_text_text"),
    (Rule::IgnoresCase("!~~"), "texticnlike_text_text"),
    (
        Rule::Plain,
        "date_pli_date_int4 date_mii_date_int4 date_mi_date_date
         date_pl_interval_date_interval date_mi_interval_date_interval
         timestamp_pl_interval_timestamp_interval timestamp_mi_interval_timestamp_interval
         timestamptz_pl_interval_timestamptz_interval timestamptz_mi_interval_timestamptz_interval
         interval_pl_interval_interval interval_mi_interval_interval interval_um_interval",
    ),
    // From version 17 on, these return infinite intervals.
    (
        Rule::Before(17),
        "timestamp_mi_timestamp_timestamp timestamptz_mi_timestamptz_timestamptz
         interval_mul_interval_float8 mul_d_interval_float8_interval",
    ),
    (
        Rule::Field,
        "extract_text_date extract_text_timestamp extract_text_timestamptz extract_text_interval
         date_part_text_date date_part_text_timestamp date_part_text_timestamptz
         date_part_text_interval date_trunc_text_timestamp date_trunc_text_timestamptz",
    ),
    (
        Rule::Utc,
        "timezone_text_timestamp timezone_text_timestamptz",
    ),
    (
        Rule::Plain,
        "jsonb_object_field_jsonb_text jsonb_object_field_text_jsonb_text
         jsonb_array_element_jsonb_int4 jsonb_array_element_text_jsonb_int4
         jsonb_extract_path_jsonb__text jsonb_extract_path_text_jsonb__text
         jsonb_contains_jsonb_jsonb jsonb_contained_jsonb_jsonb jsonb_exists_jsonb_text
         jsonb_exists_any_jsonb__text jsonb_exists_all_jsonb__text
         jsonb_typeof_jsonb jsonb_array_length_jsonb",
    ),
    (
        Rule::Prints,
        "concat_any concat_ws_text_any textanycat_text_anynonarray anytextcat_anynonarray_text
         to_json_anyelement to_jsonb_anyelement json_build_array_any jsonb_build_array_any
         json_agg_anyelement jsonb_agg_anyelement",
    ),
    (Rule::Object, "json_build_object_any jsonb_build_object_any"),
    (
        Rule::Plain,
        "arraycontains_anyarray_anyarray arraycontained_anyarray_anyarray
         arrayoverlap_anyarray_anyarray array_length_anyarray_int4 cardinality_anyarray
         unnest_anyarray array_agg_anynonarray string_agg_text_text",
    ),
];

static RULES: LazyLock<HashMap<&str, Rule>> = LazyLock::new(|| {
    let each = |(rule, ids): &(Rule, &'static str)| {
        let rule = *rule;
        ids.split_whitespace().map(move |id| (id, rule))
    };
    LISTED.iter().flat_map(each).collect()
});

/// The rule for a function; `None` if it is never sent.
pub(super) fn rule(function: &Function) -> Option<Rule> {
    use Intrinsic::{Avg, BoolAnd, BoolOr, Count, Max, Min, Sum};
    let is_number =
        |parameter: &Parameter| matches!(parameter, Parameter::Of(ty) if ty.is_number());
    match (function.operator, function.intrinsic) {
        (Some("=" | "<>"), _) => Some(Rule::Equality),
        (Some("<" | "<=" | ">" | ">="), _) | (_, Some(Min | Max)) => Some(Rule::Order),
        (Some("+" | "-" | "*" | "/" | "%"), _) if function.arguments.iter().all(is_number) => {
            Some(Rule::Plain)
        }
        (_, Some(Sum | Avg | BoolAnd | BoolOr)) => Some(Rule::Plain),
        (_, Some(Count)) => Some(Rule::AnyType),
        _ if function.is_window() => Some(Rule::AnyType),
        _ => RULES.get(function.sql_id.as_str()).copied(),
    }
}
