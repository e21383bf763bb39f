//! The extension pg_trgm: how many groups of three characters two texts share.

use std::collections::BTreeSet;

use Extent::{Part, Whole, Words};
use pyql_base::error::Result;
use pyql_base::limits::{check_value, spend};
use pyql_types::{Type, Value, unicode};

use super::Call;
use super::arguments::{float, text};
use super::array::one_dimensional;
use super::definition::{Definition, scalar};

const NUMBER: &str = "text text -> float4";
const TEST: &str = "text text -> bool";

pub(super) const TABLE: &[Definition] = &[
    scalar("show_trgm", "text -> text[]", |_, a| {
        let mut all: Vec<[u8; 3]> = distinct(&a[0])?.into_iter().map(compact).collect();
        // PostgreSQL sorts them as signed bytes.
        all.sort_unstable_by_key(|bytes| bytes.map(u8::cast_signed));
        Ok(one_dimensional(
            Type::Text,
            all.into_iter().map(printed).collect(),
        ))
    }),
    scalar("set_limit", "float4 -> float4", |call, a| {
        let value = (float(&a[0])? as f32).to_string();
        call.effects()?
            .set("pg_trgm.similarity_threshold", Some(&value), false)?;
        Ok(a[0].clone())
    })
    .with_effects(),
    scalar("show_limit", "-> float4", |call, _| {
        Ok(real(Whole.threshold(call) as f32))
    })
    .stable(),
    scalar("similarity", NUMBER, |_, a| {
        Whole.similarity(&a[0], &a[1]).map(real)
    }),
    scalar("similarity_op", TEST, |call, a| {
        Whole.is_similar(call, &a[0], &a[1])
    })
    .operator("%")
    .stable(),
    scalar("similarity_dist", NUMBER, |_, a| {
        Whole.distance(&a[0], &a[1])
    })
    .operator("<->"),
    scalar("word_similarity", NUMBER, |_, a| {
        Part.similarity(&a[0], &a[1]).map(real)
    }),
    scalar("word_similarity_op", TEST, |call, a| {
        Part.is_similar(call, &a[0], &a[1])
    })
    .operator("<%")
    .stable(),
    scalar("word_similarity_dist_op", NUMBER, |_, a| {
        Part.distance(&a[0], &a[1])
    })
    .operator("<<->"),
    scalar("word_similarity_commutator_op", TEST, |call, a| {
        Part.is_similar(call, &a[1], &a[0])
    })
    .operator("%>")
    .stable(),
    scalar("word_similarity_dist_commutator_op", NUMBER, |_, a| {
        Part.distance(&a[1], &a[0])
    })
    .operator("<->>"),
    scalar("strict_word_similarity", NUMBER, |_, a| {
        Words.similarity(&a[0], &a[1]).map(real)
    }),
    scalar("strict_word_similarity_op", TEST, |call, a| {
        Words.is_similar(call, &a[0], &a[1])
    })
    .operator("<<%")
    .stable(),
    scalar("strict_word_similarity_dist_op", NUMBER, |_, a| {
        Words.distance(&a[0], &a[1])
    })
    .operator("<<<->"),
    scalar("strict_word_similarity_commutator_op", TEST, |call, a| {
        Words.is_similar(call, &a[1], &a[0])
    })
    .operator("%>>")
    .stable(),
    scalar(
        "strict_word_similarity_dist_commutator_op",
        NUMBER,
        |_, a| Words.distance(&a[1], &a[0]),
    )
    .operator("<->>>"),
];

/// The work that adding a trigram to a set counts as.
const TRIGRAM_UNITS: usize = 32;

type Trigram = [char; 3];

/// How much of the second text is compared with the first.
#[derive(Clone, Copy, PartialEq)]
enum Extent {
    Whole,
    /// The most similar part.
    Part,
    /// The most similar part that consists of whole words.
    Words,
}

impl Extent {
    fn similarity(self, first: &Value, second: &Value) -> Result<f32> {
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

    fn distance(self, first: &Value, second: &Value) -> Result<Value> {
        Ok(real(1.0 - self.similarity(first, second)?))
    }

    fn is_similar(self, call: &Call<'_>, first: &Value, second: &Value) -> Result<Value> {
        let similarity = f64::from(self.similarity(first, second)?);
        Ok(Value::Bool(similarity >= self.threshold(call)))
    }

    fn threshold(self, call: &Call<'_>) -> f64 {
        let (name, default) = match self {
            Whole => ("pg_trgm.similarity_threshold", 0.3),
            Part => ("pg_trgm.word_similarity_threshold", 0.6),
            Words => ("pg_trgm.strict_word_similarity_threshold", 0.5),
        };
        let value = call.context.variables.get(name);
        value.and_then(|it| it.parse().ok()).unwrap_or(default)
    }
}

/// The trigrams of a text in order. Each word has two blanks before it and one after it.
fn trigrams(value: &Value) -> Result<Vec<Trigram>> {
    let text = text(value)?;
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
    let text = String::from_iter(trigram);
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

fn distinct(value: &Value) -> Result<BTreeSet<Trigram>> {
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

fn real(number: f32) -> Value {
    Value::Float(number.into())
}
