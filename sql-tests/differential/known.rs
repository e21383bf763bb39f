//! The intended differences in `known.txt`.

use super::stage::{Case, Difference};

/// An entry of the file: its name, the conditions that identify the difference,
/// and a statement that has it.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub(super) name: String,
    kind: Option<&'static str>,
    section: Option<&'static str>,
    feature: Option<&'static str>,
    refused: Option<&'static str>,
    contains: Vec<&'static str>,
    /// A statement with a different result or error on PostgreSQL.
    pub(super) statement: &'static str,
    /// The first release of PostgreSQL that does not differ, as in `server_version_num`.
    pub(super) mended_by: Option<&'static str>,
}

/// The origin of a case.
#[derive(Clone, Copy)]
pub(super) enum From<'a> {
    Seed(&'a Case),
    /// A section of a file with hand-written statements.
    Section(&'a str),
}

pub(super) fn read() -> Vec<Known> {
    let entries = include_str!("known.txt").split("\n== ").skip(1);
    let entries = entries.map(|entry| {
        let mut known = Known::default();
        for (position, line) in entry.lines().enumerate() {
            match line.split_once(": ") {
                _ if position == 0 => known.name = line.to_owned(),
                Some(("kind", text)) => known.kind = Some(text),
                Some(("section", text)) => known.section = Some(text),
                Some(("feature", text)) => known.feature = Some(text),
                Some(("refused", text)) => known.refused = Some(text),
                Some(("contains", text)) => known.contains.push(text),
                Some(("shown by", text)) => known.statement = text,
                Some(("mended by", text)) => known.mended_by = Some(text),
                _ => {}
            }
        }
        assert!(
            !known.statement.is_empty(),
            "{}: shown by what?",
            known.name
        );
        known
    });
    entries.collect()
}

impl Known {
    /// Whether a difference satisfies all conditions of this entry.
    pub(super) fn covers(&self, from: From<'_>, difference: &Difference) -> bool {
        let refused = |text: &str| match &difference.ours.error {
            Some((code, message)) => code == "0A000" && message.contains(text),
            None => false,
        };
        let holds = |words: &str| {
            let mut words = words.split(" | ");
            let texts = difference.parameters.iter().chain([&difference.statement]);
            words.any(|word| texts.clone().any(|text| text.contains(word)))
        };
        let is = |words: &str| {
            let mut words = words.split(" | ");
            words.any(|word| difference.kind.contains(word))
        };
        let has = |feature: &str| matches!(from, From::Seed(case) if case.has(feature));
        let stands = |section: &str| matches!(from, From::Section(name) if name == section);
        self.kind.is_none_or(is)
            && self.section.is_none_or(stands)
            && self.feature.is_none_or(has)
            && self.refused.is_none_or(refused)
            && self.contains.iter().copied().all(holds)
    }
}
