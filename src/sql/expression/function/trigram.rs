//! The extension pg_trgm: how many groups of three characters two texts share.

use std::collections::BTreeSet;

use Extent::{Part, Whole, Words};
use pyql_base::error::Result;
use pyql_base::limits::{check_value, spend};
use pyql_types::{Type, Value, unicode};

use super::Call;
use super::array::one_dimensional;
use super::definition::{Definition, scalar};
use crate::context::Context;

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("show_trgm", fn(text) -> [text], |text| {
        let mut all: Vec<[u8; 3]> = distinct(text)?.into_iter().map(compact).collect();
        // PostgreSQL sorts them as signed bytes.
        all.sort_unstable_by_key(|bytes| bytes.map(u8::cast_signed));
        Ok(one_dimensional(
            Type::Text,
            all.into_iter().map(printed).collect(),
        ))
    }),
    scalar!("set_limit", fn(Call, float4) -> float4, |call, x| {
        let value = (x as f32).to_string();
        call.effects()?
            .set("pg_trgm.similarity_threshold", Some(&value), false)?;
        Ok(x)
    }).acts_on_session(),
    scalar!("show_limit", fn(Call) -> float4, |call| Ok(f64::from(Whole.threshold(call.context) as f32)))
        .stable(),
    scalar!("similarity", fn(text, text) -> float4, |left, right| {
        Whole.similarity(left, right).map(f64::from)
    }),
    scalar!("similarity_op", fn(Call, text, text) -> bool, |call, left, right| {
        Whole.is_similar(call, left, right)
    }).operator("%").stable(),
    scalar!("similarity_dist", fn(text, text) -> float4, |left, right| Whole.distance(left, right))
        .operator("<->"),
    scalar!("word_similarity", fn(text, text) -> float4, |left, right| {
        Part.similarity(left, right).map(f64::from)
    }),
    scalar!("word_similarity_op", fn(Call, text, text) -> bool, |call, left, right| {
        Part.is_similar(call, left, right)
    }).operator("<%").stable(),
    scalar!("word_similarity_dist_op", fn(text, text) -> float4, |left, right| {
        Part.distance(left, right)
    }).operator("<<->"),
    scalar!("word_similarity_commutator_op", fn(Call, text, text) -> bool, |call, left, right| {
        Part.is_similar(call, right, left)
    }).operator("%>").stable(),
    scalar!("word_similarity_dist_commutator_op", fn(text, text) -> float4, |left, right| {
        Part.distance(right, left)
    }).operator("<->>"),
    scalar!("strict_word_similarity", fn(text, text) -> float4, |left, right| {
        Words.similarity(left, right).map(f64::from)
    }),
    scalar!("strict_word_similarity_op", fn(Call, text, text) -> bool, |call, left, right| {
        Words.is_similar(call, left, right)
    }).operator("<<%").stable(),
    scalar!("strict_word_similarity_dist_op", fn(text, text) -> float4, |left, right| {
        Words.distance(left, right)
    }).operator("<<<->"),
    scalar!(
        "strict_word_similarity_commutator_op",
        fn(Call, text, text) -> bool,
        |call, left, right| Words.is_similar(call, right, left),
    ).operator("%>>").stable(),
    scalar!("strict_word_similarity_dist_commutator_op", fn(text, text) -> float4, |left, right| {
        Words.distance(right, left)
    }).operator("<->>>"),
];

/// The work that adding a trigram to a set counts as.
const TRIGRAM_UNITS: usize = 32;

pub(crate) type Trigram = [char; 3];

/// How much of the second text is compared with the first.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Extent {
    Whole,
    /// The most similar part.
    Part,
    /// The most similar part that consists of whole words.
    Words,
}

impl Extent {
    fn similarity(self, first: &str, second: &str) -> Result<f32> {
        let wanted = distinct(first)?;
        if self != Whole {
            return self.best_part(&wanted, &trigrams(second)?);
        }
        let found = distinct(second)?;
        Ok(ratio(wanted.intersection(&found).count(), &wanted, &found))
    }

    /// Tries each end of a part. As in PostgreSQL, its start never moves back.
    fn best_part(self, wanted: &BTreeSet<Trigram>, all: &[Trigram]) -> Result<f32> {
        let may_end = |end: &usize| match self {
            Words => all[*end][2] == ' ',
            _ => wanted.contains(&all[*end]),
        };
        let mut start = 0;
        let mut best = 0_f32;
        for end in (0..all.len()).filter(may_end) {
            let mut found = BTreeSet::new();
            let mut shared = 0;
            let mut here = 0.0;
            for (at, trigram) in all[..=end].iter().enumerate().skip(start).rev() {
                spend(TRIGRAM_UNITS)?;
                shared += usize::from(found.insert(*trigram) && wanted.contains(trigram));
                let similarity = ratio(shared, wanted, &found);
                if similarity >= here && (self == Part || trigram[1] == ' ') {
                    (start, here) = (at, similarity);
                }
            }
            best = best.max(here);
        }
        Ok(best)
    }

    fn distance(self, first: &str, second: &str) -> Result<f64> {
        Ok(f64::from(1.0 - self.similarity(first, second)?))
    }

    fn is_similar(self, call: &Call<'_>, first: &str, second: &str) -> Result<bool> {
        let similarity = f64::from(self.similarity(first, second)?);
        Ok(similarity >= self.threshold(call.context))
    }

    pub(crate) fn threshold(self, context: &Context) -> f64 {
        let (name, default) = match self {
            Whole => ("pg_trgm.similarity_threshold", 0.3),
            Part => ("pg_trgm.word_similarity_threshold", 0.6),
            Words => ("pg_trgm.strict_word_similarity_threshold", 0.5),
        };
        let value = context.variables.get(name);
        value
            .and_then(|setting| setting.parse().ok())
            .unwrap_or(default)
    }
}

/// The trigrams of a text in order. Each word has two blanks before it and one after it.
pub(crate) fn trigrams(text: &str) -> Result<Vec<Trigram>> {
    check_value(text.chars().count() * size_of::<Trigram>())?;
    let mut all = Vec::new();
    let mut last = [' '; 3];
    for c in text.chars().chain([' ']) {
        spend(last.len())?;
        if unicode::is_alphanumeric(c) {
            last = [last[1], last[2], unicode::to_lower(c)];
            all.push(last);
        } else if last[2] != ' ' {
            all.push([last[1], last[2], ' ']);
            last = [' '; 3];
        }
    }
    Ok(all)
}

/// The three bytes for which `show_trgm` stands: the characters if they are ASCII, else a part of
/// their checksum. That is PostgreSQL's CRC-32 with the table of one bit order and the shifts of
/// the other.
fn compact(trigram: Trigram) -> [u8; 3] {
    let text: String = trigram.into_iter().collect();
    if let Ok(bytes) = text.as_bytes().try_into() {
        return bytes;
    }
    let table = |index: u32| (0..8).fold(index, |n, _| (n >> 1) ^ ((n & 1) * 0xedb8_8320));
    let checksum = text.bytes().fold(u32::MAX, |sum, byte| {
        table((sum >> 24) ^ u32::from(byte)) ^ (sum << 8)
    });
    let [first, second, third, _] = (!checksum).to_le_bytes();
    [first, second, third]
}

fn printed(bytes: [u8; 3]) -> Value {
    if bytes
        .iter()
        .all(|b| b.is_ascii_alphanumeric() || *b == b' ')
    {
        return Value::text(String::from_utf8_lossy(&bytes));
    }
    let [first, second, third] = bytes;
    Value::text(format!("0x{first:02x}{second:02x}{third:02x}"))
}

fn distinct(value: &str) -> Result<BTreeSet<Trigram>> {
    let mut set = BTreeSet::new();
    for trigram in trigrams(value)? {
        spend(TRIGRAM_UNITS)?;
        set.insert(trigram);
    }
    Ok(set)
}

fn ratio(shared: usize, one: &BTreeSet<Trigram>, other: &BTreeSet<Trigram>) -> f32 {
    shared as f32 / (one.len() + other.len() - shared).max(1) as f32
}
