//! Quotes identifiers and literals as PostgreSQL does.

/// Words that `quote_ident` quotes although they look like plain names:
/// PostgreSQL's keywords, except for the unreserved ones.
const QUOTED_KEYWORDS: &str = " all analyse analyze and any array as asc asymmetric authorization \
between bigint binary bit boolean both case cast char character check coalesce collate collation \
column concurrently constraint create cross current_catalog current_date current_role \
current_schema current_time current_timestamp current_user dec decimal default deferrable desc \
distinct do else end except exists extract false fetch float for foreign freeze from full grant \
greatest group grouping having ilike in initially inner inout int integer intersect interval into \
is isnull join lateral leading least left like limit localtime localtimestamp national natural \
nchar none normalize not notnull null nullif numeric offset on only or order out outer overlaps \
overlay placing position precision primary real references returning right row select session_user \
setof similar smallint some substring symmetric table tablesample then time timestamp to trailing \
treat trim true union unique user using values varchar variadic verbose when where window with \
xmlattributes xmlconcat xmlelement xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot \
xmlserialize xmltable json json_array json_arrayagg json_exists json_object json_objectagg json_query \
json_scalar json_serialize json_table json_value merge_action system_user ";

/// Returns a name as SQL, with quotes if it is a keyword or contains special
/// characters.
pub fn quote_identifier(name: &str) -> String {
    let mut characters = name.chars();
    let plain = matches!(characters.next(), Some('a'..='z' | '_'))
        && characters.all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
        && !QUOTED_KEYWORDS.contains(&format!(" {name} "));
    if plain {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// Returns a string as an SQL literal, with the prefix `E` if it contains a
/// backslash.
pub fn quote_literal(text: &str) -> String {
    let mark = if text.contains('\\') { "E" } else { "" };
    let body = text.replace('\'', "''").replace('\\', "\\\\");
    format!("{mark}'{body}'")
}
