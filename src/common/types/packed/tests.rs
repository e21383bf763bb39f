//! What all packed types must have in common. Their answers are compared with PostgreSQL's by
//! the scripts in `sql-tests/sql/objects/scripts`.

use pyql_base::error::SqlState;

use crate::compare::compare;
use crate::encode::{decode_row, encode_key, encode_row};
use crate::settings::Io;
use crate::{Type, Value, binary, ordered, text};

/// For each type, values in PostgreSQL's order.
const ASCENDING: &[(&str, &[&str])] = &[
    (
        "tsvector",
        &["", "a", "b", "a:2", "a:1A", "a:1", "a b 'it''s \\\\'"],
    ),
    (
        "tsquery",
        &["", "a:*B", "!a", "a <3> b", "a <-> b", "a & (b & c)"],
    ),
    (
        "inet",
        &[
            "0.0.0.0/0",
            "10.9.0.0/8",
            "10.0.0.0/16",
            "10.0.0.1",
            "::",
            "::1.2.3.4",
        ],
    ),
    ("cidr", &["10/8", "10.1/16", "ffff::/16"]),
    ("macaddr", &["00:00:00:00:00:01", "ff:00:00:00:00:00"]),
    (
        "macaddr8",
        &["00:00:00:00:00:01", "ff:00:00:00:00:00:00:00"],
    ),
    (
        "numrange",
        &[
            "empty", "(,1)", "(,)", "[1.0,2)", "[1,2]", "[1,)", "(1,NaN]",
        ],
    ),
    (
        "tstzrange",
        &["[-infinity,2020-01-01 BC)", "[2020-01-01,infinity]"],
    ),
    (
        "datemultirange",
        &["{}", "{(,2020-01-01)}", "{(,2020-01-01),[2021-01-01,)}"],
    ),
    ("varbit", &["", "0", "00", "000000001", "1", "10"]),
    ("money", &["-92233720368547758.08", "0", "1000"]),
    ("xml", &["\n\n<a/>"]),
    ("point", &["(-0,NaN)"]),
];

fn read(literal: &str, name: &str) -> (Value, Type) {
    let ty = Type::named(name).unwrap();
    (text::input(literal, &ty, Io::stored()).unwrap(), ty)
}

#[test]
fn every_format_keeps_the_value() {
    for (name, literals) in ASCENDING {
        for (value, ty) in literals.iter().map(|literal| read(literal, name)) {
            let mut sent = Vec::new();
            let mut encoded = Vec::new();
            binary::send(&value, &ty, &mut sent);
            encode_row(std::slice::from_ref(&value), &mut encoded);
            assert_eq!(binary::receive(&sent, &ty).unwrap(), value);
            assert_eq!(
                read(&text::to_text(&value, &ty, Io::stored()), name).0,
                value
            );
            assert_eq!(decode_row(&encoded).unwrap(), [value]);
            for cut in 0..sent.len() {
                let _ = binary::receive(&sent[..cut], &ty);
            }
        }
    }
}

#[test]
fn parts_sort_as_the_values_do() {
    for (name, literals) in ASCENDING {
        for pair in literals.windows(2) {
            let a = read(pair[0], name).0;
            let b = read(pair[1], name).0;
            assert!(compare(&a, &b).is_lt(), "{pair:?}");
            assert!(ordered::encode([&a]) < ordered::encode([&b]), "{pair:?}");
        }
    }
}

#[test]
fn equal_values_have_equal_keys() {
    for (name, a, b) in [
        ("numrange", "[1,2)", "[1.0,2.00)"),
        ("tsquery", "a", "a:*A"),
    ] {
        assert_eq!(
            encode_key(&[read(a, name).0]),
            encode_key(&[read(b, name).0])
        );
    }
}

#[test]
fn deep_and_long_queries_are_refused() {
    let ty = Type::named("tsquery").unwrap();
    for query in [
        "!".repeat(100_000),
        "(".repeat(100_000),
        "a | ".repeat(20_000),
    ] {
        let error = text::input(&(query + "a"), &ty, Io::stored()).unwrap_err();
        assert_eq!(error.state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
    }
}
