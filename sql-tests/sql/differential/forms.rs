//! Parses the forms of expressions and queries in `forms.txt`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// PostgreSQL's short name of a type.
pub(super) type Ty = &'static str;

/// The types of generated expressions.
pub(super) const TYPES: [Ty; 30] = [
    "bool",
    "int2",
    "int4",
    "int8",
    "numeric",
    "float4",
    "float8",
    "text",
    "varchar",
    "bpchar",
    "bytea",
    "date",
    "time",
    "timestamp",
    "timestamptz",
    "interval",
    "uuid",
    "json",
    "jsonb",
    "int4[]",
    "text[]",
    "inet",
    "int4range",
    "int4multirange",
    "varbit",
    "money",
    "tsvector",
    "vector",
    "halfvec",
    "ltree",
];

static FORMS: LazyLock<BTreeMap<(String, String), Vec<Form>>> = LazyLock::new(read);

/// A line of the file.
#[derive(Debug)]
pub(super) struct Form {
    pub(super) segments: Vec<Segment>,
}

#[derive(Debug)]
pub(super) enum Segment {
    Text(String),
    /// One of several words. The name of a type stands for an expression of
    /// this type.
    Choice(Vec<String>),
    /// An expression of a type. All such placeholders in a form get the same
    /// expression.
    Same(Ty),
}

pub(super) fn type_named(name: &str) -> Option<Ty> {
    TYPES.into_iter().find(|ty| *ty == name)
}

/// Whether the type has the operators `=` and `<`.
pub(super) fn is_comparable(ty: Ty) -> bool {
    ty != "json"
}

/// Whether the aggregate `max` supports the type.
pub(super) fn has_least(ty: Ty) -> bool {
    let is_packed = matches!(
        ty,
        "int4range" | "int4multirange" | "varbit" | "tsvector" | "vector" | "halfvec" | "ltree"
    );
    !is_packed && !matches!(ty, "bool" | "bytea" | "uuid" | "json" | "jsonb")
}

/// Whether equal values of the type are printed identically.
pub(super) fn is_exact(ty: Ty) -> bool {
    !matches!(
        ty,
        "numeric" | "float4" | "float8" | "interval" | "json" | "jsonb" | "bpchar"
    )
}

/// Returns typical constants of a type.
pub(super) fn constants(ty: Ty) -> &'static [&'static str] {
    match ty {
        "bool" => &["true", "false"],
        "int2" => &["2::int2", "'-3'", "7::int2", "0::int2"],
        "int4" => &["0", "1", "2", "3", "10", "(-1)"],
        "int8" => &["1::int8", "3000000000", "'-7'", "0::int8"],
        "numeric" => &["1.5", "0.00", "12.345", "(-2.50)", "'1e3'", "100.0"],
        "float4" => &["0.5::float4", "'-2'", "1000000::float4"],
        "float8" => &["0.5::float8", "'1e10'", "(-2)::float8", "'0'"],
        "text" => &[
            "'a'", "'b'", "'abc'", "''", "'a,b'", "' Ab '", "'é'", "'10'",
        ],
        "varchar" => &["'a'", "'abc'", "''"],
        "bpchar" => &["'a'", "'ab '", "'abc'"],
        "bytea" => &[r"'\x61'", r"'\x'", r"'\x00ff10'"],
        "date" => &["'2021-01-01'", "'2020-02-29'", "'1999-12-31'"],
        "time" => &["'01:02:03'", "'23:59:59.5'", "'00:00'"],
        "timestamp" => &["'2021-01-01 10:00'", "'2020-02-29 23:59:59.123456'"],
        "timestamptz" => &["'2021-01-01 10:00+00'", "'2021-06-01 00:00+02'"],
        "interval" => &["'1 day'", "'02:30'", "'1 mon -2 days'", "'-1 year'"],
        "uuid" => &["'00000000-0000-0000-0000-000000000001'"],
        "json" => &[
            r#"'{"a": 1, "b": [1, "x"]}'"#,
            "'[1, null]'",
            "'1.50'",
            r#"'"s"'"#,
        ],
        "jsonb" => &[
            r#"'{"b": [1, "x"], "a": 1}'"#,
            "'[1, null]'",
            "'1.50'",
            "'{}'",
        ],
        "int4[]" => &["'{1,2,3}'", "'{}'", "'{1,NULL}'"],
        "inet" => &["'10.1.2.3'", "'10.1.0.0/16'", "'10.1.2.3/8'", "'::1'"],
        "int4range" => &["'[1,5)'", "'(2,3]'", "'empty'", "'[5,)'", "'(,2)'"],
        "int4multirange" => &["'{}'", "'{[1,3),[5,8)}'", "'{(,2),[10,)}'"],
        "varbit" => &["'101'", "''", "'0'", "'000011111'"],
        "vector" | "halfvec" => &["'[1,2,3]'", "'[0,0,0]'", "'[-1,0.5,2]'"],
        "ltree" => &["'a'", "'a.b'", "''", "'a_b.C.b'"],
        "money" => &["'1.50'", "'0'", "'-1234.56'"],
        "tsvector" => &["'a:1 b:2A'", "''", "'abc b'", "'b:1,3 c:2B'"],
        _ => &["'{a,b}'", "'{}'", r#"'{"x y",NULL}'"#],
    }
}

/// Returns extreme values of a type, for expressions that may raise errors.
pub(super) fn edges(ty: Ty) -> &'static [&'static str] {
    match ty {
        "int2" => &["'32767'", "'-32768'"],
        "int4" => &["2147483647", "(-2147483648)", "100", "(-7)"],
        "int8" => &["9223372036854775807", "'-9223372036854775808'", "'100'"],
        "numeric" => &[
            "'NaN'",
            "'Infinity'",
            "'-Infinity'",
            "'0.000000000000000000001'",
            "'99999999999999999999.5'",
            "'-1e-5'",
            "'1e30'",
            "0.5",
            "2.5",
            "'-0.0'",
        ],
        "float4" => &[
            "'NaN'",
            "'Infinity'",
            "'3.4e38'",
            "'1e-45'",
            "'-0'",
            "'0.1'",
        ],
        "float8" => &[
            "'NaN'",
            "'-Infinity'",
            "'1.7e308'",
            "'5e-324'",
            "'-0'",
            "'0.1'",
            "'2.5'",
            "'123456789.125'",
        ],
        _ => other_edges(ty),
    }
}

/// Returns extreme values of types that are not numeric.
fn other_edges(ty: Ty) -> &'static [&'static str] {
    match ty {
        "text" => &[
            r"'\'",
            "'%_'",
            "'it''s'",
            "'aé漢😀b'",
            "'  x  '",
            "'-12.5e2'",
            "'NaN'",
            "'true'",
            "'2021-03-04'",
            r#"'{"a": 1}'"#,
            "'A1b2'",
            "'1 day'",
            r"E'a\tb\nc'",
            "'\"q\"'",
        ],
        "varchar" => &["'it''s é'", "' 1 '"],
        "bpchar" => &["' x '", "''"],
        "date" => &[
            "'infinity'",
            "'-infinity'",
            "'0044-03-15 BC'",
            "'9999-12-31'",
            "'epoch'",
        ],
        "time" => &["'24:00'", "'23:59:59.999999'"],
        "timestamp" => &[
            "'infinity'",
            "'0001-12-31 23:59:59 BC'",
            "'1969-12-31 23:59:59.999999'",
        ],
        "timestamptz" => &["'-infinity'", "'1999-12-31 23:59:59.999999-12'"],
        "interval" => &[
            "'-1 mon +31 days -00:00:00.000001'",
            "'178000000 years'",
            "'1.5 months'",
        ],
        "json" => &[
            r#"'{"a":1, "a":{"b":[]}}'"#,
            r#"' [1.0 , "\u00e9\n"] '"#,
            "'null'",
            "'[]'",
        ],
        "jsonb" => &[
            r#"'{"a": 1.10, "a": {"b": []}, "": null}'"#,
            r#"'["\u00e9\n", -0, 1e5]'"#,
            "'null'",
            "'true'",
            r#"'"12"'"#,
        ],
        "int4[]" => &[
            "'{{1,2},{3,4}}'",
            "'[0:1]={7,8}'",
            "'{NULL,NULL}'",
            "'{3,1,2,1}'",
            "'{{1},{NULL}}'",
        ],
        "text[]" => &[
            r#"'{"a,b","","c\"d","\\"}'"#,
            "'{a,b,c,d}'",
            "'{0,a}'",
            "'{{a,1},{b,2}}'",
        ],
        _ => constants(ty),
    }
}

/// Returns the forms of a section with this result type. The type of whole
/// queries is `rows`.
pub(super) fn of(section: &str, ty: &str) -> &'static [Form] {
    let key = (section.to_owned(), ty.to_owned());
    FORMS.get(&key).map_or(&[], Vec::as_slice)
}

fn read() -> BTreeMap<(String, String), Vec<Form>> {
    let mut forms: BTreeMap<_, Vec<Form>> = BTreeMap::new();
    let mut section = "";
    for line in include_str!("forms.txt").lines() {
        if let Some(name) = line.strip_prefix("== ") {
            section = name;
        } else if matches!(section, "rows" | "serializable") && !line.is_empty() {
            let key = (section.to_owned(), "rows".to_owned());
            forms.entry(key).or_default().push(parse(line));
        } else if !line.is_empty() && !line.starts_with('#') {
            let (types, line) = match line.split_once(": ") {
                Some((types, line)) if types.split(' ').all(|ty| type_named(ty).is_some()) => {
                    (types, line)
                }
                _ => ("", line),
            };
            for ty in types.split(' ') {
                let line = line.replace("{T}", &format!("{{{ty}}}"));
                let line = line.replace("{T[]}", &format!("{{{ty}[]}}"));
                let (result, text) = line.split_once(" = ").expect("a form has a result");
                let result = if result == "T" { ty } else { result };
                assert!(type_named(result).is_some(), "a type: {line}");
                let key = (section.to_owned(), result.to_owned());
                forms.entry(key).or_default().push(parse(text));
            }
        }
    }
    forms
}

/// Parses a form with placeholders in braces.
pub(super) fn parse(text: &str) -> Form {
    let mut segments = Vec::new();
    let mut rest = text;
    let mut plain = String::new();
    while let Some(at) = rest.find(['{', '\'']) {
        plain.push_str(&rest[..at]);
        let behind = &rest[at + 1..];
        if rest[at..].starts_with('\'') {
            // Braces in an SQL string are part of JSON or an array.
            let end = behind.find('\'').expect("a string ends") + 1;
            plain.push('\'');
            plain.push_str(&behind[..end]);
            rest = &behind[end..];
            continue;
        }
        let (inner, after) = until_brace(behind);
        segments.push(Segment::Text(std::mem::take(&mut plain)));
        segments.push(match inner.strip_prefix('#') {
            Some(ty) => Segment::Same(type_named(ty).expect("a type")),
            None => Segment::Choice(words(inner)),
        });
        rest = after;
    }
    plain.push_str(rest);
    segments.push(Segment::Text(plain));
    Form { segments }
}

/// Splits the text at the closing brace. Braces in strings are ignored.
fn until_brace(text: &str) -> (&str, &str) {
    let mut quoted = false;
    for (at, c) in text.char_indices() {
        match c {
            '\'' => quoted = !quoted,
            '}' if !quoted => return (&text[..at], &text[at + 1..]),
            _ => {}
        }
    }
    panic!("a brace without end: {text}");
}

/// Splits the text at each `|` that is neither in a string nor escaped by a
/// backslash.
fn words(text: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quoted = false;
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        match c {
            '|' if !quoted => words.push(String::new()),
            c => {
                let escaped = (c == '\\' && !quoted).then(|| characters.next());
                quoted ^= c == '\'';
                let word = words.last_mut().expect("there is one");
                word.push(escaped.flatten().unwrap_or(c));
            }
        }
    }
    words
}
