//! `lquery`: a pattern for the labels of a path in their order, such as `top.*{1,2}.!a|b`.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;

use super::word::{Reader, Word};
use super::{LABELS_MAX, check_count, stored_text};
use crate::Value;
use crate::packed::Kind;

/// A parsed `lquery`.
pub struct Lquery<'a>(Vec<Item<'a>>);

/// The part of a pattern between two dots.
struct Item<'a> {
    /// The alternatives; none for `*`.
    words: Vec<Word<'a>>,
    is_negated: bool,
    /// The least and the greatest number of labels, if they were written.
    counts: Option<(usize, usize)>,
}

impl<'a> Lquery<'a> {
    /// Unpacks a value.
    pub fn of(value: &'a Value) -> Result<Lquery<'a>> {
        Lquery::parse(stored_text(value))
    }

    pub(super) fn parse(text: &'a str) -> Result<Lquery<'a>> {
        check_count("lquery items", text.split(['.', '|']).count())?;
        Reader::new(text, Kind::Lquery)
            .dotted(Item::read)
            .map(Lquery)
    }

    pub(super) fn to_text(&self) -> String {
        self.0
            .iter()
            .map(Item::to_text)
            .collect::<Vec<_>>()
            .join(".")
    }

    /// The labels with which every matching path starts.
    pub fn prefix(&self) -> Vec<&'a str> {
        let labels = self.0.iter().map_while(|item| match &item.words[..] {
            [only] if !item.is_negated && item.counts.is_none() => only.exact(),
            _ => None,
        });
        labels.collect()
    }

    /// Whether the path with these labels matches. It takes one pass for each item.
    pub fn matches(&self, labels: &[&str]) -> Result<bool> {
        // The numbers of labels that the items so far can match, in ascending order.
        let mut reached = vec![0_usize];
        for item in &self.0 {
            spend(1 + labels.len())?;
            let (least, most) = item.counts.unwrap_or(if item.words.is_empty() {
                (0, LABELS_MAX)
            } else {
                (1, 1)
            });
            let mut end = 0;
            for start in std::mem::take(&mut reached) {
                end = start.max(end);
                while end < labels.len().min(start + most) && item.matches(labels[end])? {
                    end += 1;
                }
                let unseen = reached.last().map_or(0, |position| position + 1);
                reached.extend((start + least).max(unseen)..=end);
            }
        }
        Ok(reached.last() == Some(&labels.len()))
    }
}

impl<'a> Item<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Item<'a>> {
        let is_negated = reader.take('!');
        let mut words = Vec::new();
        if is_negated || !reader.take('*') {
            while words.is_empty() || reader.take('|') {
                words.push(reader.word()?);
            }
        }
        let counts = reader.take('{').then(|| read_counts(reader)).transpose()?;
        Ok(Item {
            words,
            is_negated,
            counts,
        })
    }

    fn matches(&self, label: &str) -> Result<bool> {
        for word in &self.words {
            if word.matches(label)? {
                return Ok(!self.is_negated);
            }
        }
        Ok(self.is_negated || self.words.is_empty())
    }

    fn to_text(&self) -> String {
        let counts = match self.counts {
            None => String::new(),
            Some((0, LABELS_MAX)) if self.words.is_empty() => String::new(),
            Some((least, most)) if least == most => format!("{{{least}}}"),
            Some((0, LABELS_MAX)) => "{,}".to_owned(),
            Some((0, most)) => format!("{{,{most}}}"),
            Some((least, LABELS_MAX)) => format!("{{{least},}}"),
            Some((least, most)) => format!("{{{least},{most}}}"),
        };
        let words = self
            .words
            .iter()
            .map(Word::to_string)
            .collect::<Vec<_>>()
            .join("|");
        match (self.is_negated, words.is_empty()) {
            (true, _) => format!("!{words}{counts}"),
            (_, true) => format!("*{counts}"),
            _ => words + &counts,
        }
    }
}

/// Reads what follows `{`.
fn read_counts(reader: &mut Reader<'_>) -> Result<(usize, usize)> {
    let (least, most) = match (read_count(reader)?, reader.take(',')) {
        (least, true) => (
            least.unwrap_or(0),
            read_count(reader)?.unwrap_or(LABELS_MAX),
        ),
        (Some(exact), false) => (exact, exact),
        (None, false) => return Err(reader.unexpected()),
    };
    if least > most {
        let detail = format!("Low limit ({least}) is greater than high limit ({most}).");
        return Err(Error::new(SqlState::SYNTAX_ERROR, "lquery syntax error").detail(detail));
    }
    reader.expect('}').map(|()| (least, most))
}

fn read_count(reader: &mut Reader<'_>) -> Result<Option<usize>> {
    let digits = reader.take_while(|character| character.is_ascii_digit());
    match digits.parse::<usize>() {
        Ok(count) if count <= LABELS_MAX => Ok(Some(count)),
        _ if digits.is_empty() => Ok(None),
        _ => Err(
            Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "lquery syntax error").detail(format!(
                "A limit exceeds the maximum allowed ({LABELS_MAX})."
            )),
        ),
    }
}
