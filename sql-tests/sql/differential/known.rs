//! The intended differences in `known.txt`, which also describes their format.

use regex::{Regex, RegexBuilder};

use super::answer::Answer;
use super::stage::Difference;

const FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/sql-tests/sql/differential/known.txt"
);

/// The number of random cases to which the `limit` of an entry refers.
const LIMIT_PER: u64 = 3000;

/// An entry of the file.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) name: String,
    ours: Regex,
    theirs: Regex,
    /// What differs if both servers succeed, such as `values`.
    kind: Option<String>,
    case: Regex,
    limit: u64,
    /// A statement that has the difference.
    pub(super) statement: String,
}

pub(super) fn read() -> Vec<Known> {
    let text = std::fs::read_to_string(FILE).expect("known.txt can be read");
    text.split("\n== ").skip(1).map(Known::parse).collect()
}

impl Known {
    fn parse(entry: &str) -> Known {
        let name = entry.lines().next().unwrap_or_default();
        let optional = |key: &str| {
            let mut lines = entry.lines();
            lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(": "))
        };
        let required = |key| optional(key).unwrap_or_else(|| panic!("{name} lacks `{key}`"));
        let pattern = |text: &str| {
            let built = RegexBuilder::new(text).case_insensitive(true).build();
            built.unwrap_or_else(|error| panic!("{name}: {error}"))
        };
        Known {
            name: name.to_owned(),
            ours: pattern(&format!("^({})$", required("ours"))),
            theirs: pattern(&format!("^({})$", required("theirs"))),
            kind: optional("kind").map(str::to_owned),
            case: pattern(required("case")),
            limit: required("limit").parse().expect("a limit is a number"),
            statement: required("shown by").to_owned(),
        }
    }

    /// Whether this entry excuses the difference of a case. A random case must have been reduced,
    /// or the pattern could match a part that has nothing to do with the difference.
    pub(super) fn covers(&self, case: &str, difference: &Difference) -> bool {
        let outcomes = [&difference.ours, &difference.theirs].map(outcome);
        self.ours.is_match(outcomes[0])
            && self.theirs.is_match(outcomes[1])
            && (outcomes != ["ok", "ok"] || self.kind.as_ref() == Some(&difference.kind))
            && self.case.is_match(case)
    }

    /// The number of cases that this entry may excuse in a run of `cases` random cases.
    pub(super) fn hits_max(&self, cases: u64) -> u64 {
        self.limit * cases.div_ceil(LIMIT_PER).max(1)
    }
}

/// Returns the SQLSTATE of an answer, or `ok`.
fn outcome(answer: &Answer) -> &str {
    answer.error.as_ref().map_or("ok", |(code, _)| code)
}

#[test]
fn entries_do_not_excuse_other_faults() {
    let is_excused = |case, kind: &str, our_code: Option<&str>| {
        let difference = Difference {
            kind: kind.to_owned(),
            ours: Answer {
                error: our_code.map(|code| (code.to_owned(), String::new())),
                ..Answer::default()
            },
            theirs: Answer::default(),
        };
        read().iter().any(|known| known.covers(case, &difference))
    };
    let insert = "INSERT INTO work (id) VALUES (1), (2)";
    assert!(!is_excused(insert, "error 23505 for ", Some("23505")));
    assert!(!is_excused("SELECT upper('a'::bpchar)", "values", None));
    assert!(!is_excused("SELECT -2147483648 + 1", "values", None));
    assert!(is_excused(
        r#"SELECT $1::bpchar with ["a "]"#,
        "values",
        None
    ));
}
