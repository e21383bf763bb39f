//! `ts_headline`: the excerpts of a document that match a query, with the matches marked.

use std::cmp::Reverse;

use pyql_base::error::Result;
use pyql_base::limits::{append, push, spend};
use pyql_types::packed::analyzer::Analyzer;
use pyql_types::packed::tsquery::{Node, Query, Word};
use pyql_types::packed::tsvector::POSITION_MAX;

use super::document::{Outcome, lexize};
use super::headline_options::Options;
use super::matching::matches;
use super::scan::Class;
use super::tokens;

/// A token. It is listed again for each further word of the query that it stands for.
#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a str,
    class: Class,
    position: u16,
    word: Option<&'a Word>,
    is_repeated: bool,
    is_shown: bool,
}

/// The tokens from `first` to `last`, with the numbers of words and matches among them.
#[derive(Clone, Copy, Default)]
struct Excerpt {
    first: usize,
    last: usize,
    words: i64,
    hits: i64,
}

struct Headline<'a> {
    tokens: Vec<Token<'a>>,
    options: &'a Options,
}

pub(super) fn headline(
    configuration: Analyzer<'_>,
    text: &str,
    query: &Query,
    options: &Options,
) -> Result<String> {
    let tokens = tokens_of(configuration, text, query)?;
    let mut headline = Headline { tokens, options };
    if options.shows_all && options.most_fragments == 0 {
        headline
            .tokens
            .iter_mut()
            .for_each(|token| token.is_shown = true);
        return headline.text();
    }
    let covers = query
        .0
        .as_ref()
        .map(|node| headline.covers(node))
        .transpose()?;
    match covers.filter(|covers| !covers.is_empty()) {
        Some(covers) if options.most_fragments == 0 => headline.show_best(&covers)?,
        Some(covers) => headline.show_fragments(&covers)?,
        None => headline.show_start(),
    }
    headline.text()
}

fn tokens_of<'a>(
    configuration: Analyzer<'_>,
    text: &'a str,
    query: &'a Query,
) -> Result<Vec<Token<'a>>> {
    let words: Vec<&Word> = query.0.iter().flat_map(Node::words).collect();
    let mut tokens = Vec::new();
    let mut position = 0;
    tokens::split(text, |class, text| {
        spend(words.len())?;
        let outcome = lexize(configuration, class, text)?;
        position = POSITION_MAX.min(position + u16::from(outcome != Outcome::Unknown));
        let lexeme = outcome.lexeme();
        let fits = |word: &&Word| {
            lexeme
                .as_ref()
                .is_some_and(|lexeme| word.accepts_text(lexeme.as_bytes()))
        };
        let mut fitting = words.iter().rev().copied().filter(fits);
        let token = Token {
            text,
            class,
            position,
            word: fitting.next(),
            is_repeated: false,
            is_shown: false,
        };
        push(&mut tokens, token)?;
        fitting.try_for_each(|word| {
            push(
                &mut tokens,
                Token {
                    word: Some(word),
                    is_repeated: true,
                    ..token
                },
            )
        })
    })?;
    Ok(tokens)
}

impl Token<'_> {
    fn is_word(&self) -> bool {
        !matches!(self.class, Class::Blank | Class::Tag | Class::Whole { .. })
    }

    fn is_hit(&self) -> bool {
        self.word.is_some() && !self.is_repeated
    }
}

impl Excerpt {
    fn at(position: usize) -> Excerpt {
        Excerpt {
            first: position,
            last: position,
            ..Excerpt::default()
        }
    }

    /// Counts a token that is added (1) or removed (-1).
    fn count(&mut self, token: &Token<'_>, change: i64) {
        self.words += change * i64::from(token.is_word());
        self.hits += change * i64::from(token.is_hit());
    }
}

impl Headline<'_> {
    /// For each match, the shortest stretch from there on that satisfies the query.
    fn covers(&self, node: &Node) -> Result<Vec<(usize, usize)>> {
        let longest = (10 * self.options.most_words)
            .max(100)
            .saturating_mul(self.options.most_fragments.max(1));
        let found: Vec<_> = self
            .tokens
            .iter()
            .enumerate()
            .filter(|entry| entry.1.word.is_some())
            .collect();
        let mut covers = Vec::new();
        for (start, (first, _)) in found.iter().enumerate() {
            let near = found[start..]
                .iter()
                .take_while(|entry| ((entry.0 - first) as i64) < longest);
            for (more, (last, _)) in near.enumerate() {
                let positions = |word: &Word| {
                    // The matching fails if the statement must end.
                    let _ = spend(more);
                    let own = found[start..=start + more].iter().filter(|entry| {
                        entry.1.word.is_some_and(|other| std::ptr::eq(other, word))
                    });
                    Some(own.map(|entry| entry.1.position.into()).collect())
                };
                if matches(node, &positions)? {
                    push(&mut covers, (*first, *last))?;
                    break;
                }
            }
        }
        Ok(covers)
    }

    fn is_good_end(&self, at: usize) -> bool {
        let token = &self.tokens[at];
        let is_long = token.text.len() as i64 > self.options.short_word;
        token.is_hit()
            || (is_long
                && token.is_word()
                && !matches!(token.class, Class::Number | Class::Unindexed))
    }

    /// The start of a stretch, with at most the allowed number of words.
    fn limited(&self, first: usize, last: usize) -> Excerpt {
        let mut excerpt = Excerpt::at(first);
        for at in first..=last {
            excerpt.count(&self.tokens[at], 1);
            excerpt.last = at;
            if excerpt.words >= self.options.most_words {
                break;
            }
        }
        excerpt
    }

    fn show(&mut self, excerpt: Excerpt) {
        self.tokens[excerpt.first..=excerpt.last]
            .iter_mut()
            .for_each(|token| token.is_shown = true);
    }

    fn show_start(&mut self) {
        let mut words = 0;
        for token in &mut self.tokens {
            token.is_shown = words < self.options.least_words;
            words += i64::from(token.is_word());
        }
    }

    /// Prefers an excerpt that has all of its cover, then more matches, then a good end.
    fn show_best(&mut self, covers: &[(usize, usize)]) -> Result<()> {
        let mut best = None;
        for (first, last) in covers {
            let excerpt = self.around(*first, *last);
            spend(excerpt.last.max(*last) - excerpt.first)?;
            let merit = (
                excerpt.last >= *last,
                excerpt.hits,
                self.is_good_end(excerpt.last),
            );
            if best.is_none_or(|(known, _)| merit > known) {
                best = Some((merit, excerpt));
            }
        }
        best.into_iter().for_each(|(_, excerpt)| self.show(excerpt));
        Ok(())
    }

    /// Lengthens or shortens a cover until it has enough words and good ends.
    fn around(&self, first: usize, last: usize) -> Excerpt {
        let Options {
            most_words,
            least_words,
            ..
        } = *self.options;
        let mut excerpt = self.limited(first, last);
        if excerpt.words >= most_words {
            let mut at = last.min(excerpt.last + 1);
            while excerpt.words > least_words && !self.is_good_end(at) {
                excerpt.count(&self.tokens[at], -1);
                at -= 1;
                excerpt.last = at;
            }
            return excerpt;
        }
        let is_done = |excerpt: &Excerpt, end| {
            excerpt.words >= most_words || (excerpt.words >= least_words && self.is_good_end(end))
        };
        while excerpt.last + 1 < self.tokens.len() && !is_done(&excerpt, excerpt.last) {
            excerpt.last += 1;
            excerpt.count(&self.tokens[excerpt.last], 1);
        }
        let is_short = excerpt.words < least_words;
        while is_short && excerpt.first > 0 && !is_done(&excerpt, excerpt.first) {
            excerpt.first -= 1;
            excerpt.count(&self.tokens[excerpt.first], 1);
        }
        excerpt
    }

    /// Shows the excerpts with the most matches and the fewest words that do not overlap.
    fn show_fragments(&mut self, covers: &[(usize, usize)]) -> Result<()> {
        let mut excerpts = Vec::new();
        for (mut first, last) in covers.iter().copied() {
            spend(last - first)?;
            while first <= last {
                let excerpt = self.fragment(first, last);
                push(&mut excerpts, excerpt)?;
                first = excerpt.last + 1;
            }
        }
        for _ in 0..self.options.most_fragments {
            spend(excerpts.len())?;
            let Some(best) = excerpts
                .iter()
                .min_by_key(|excerpt| (Reverse(excerpt.hits), excerpt.words))
            else {
                break;
            };
            let excerpt = self.widened(*best);
            self.show(excerpt);
            excerpts.retain(|other| other.last < excerpt.first || other.first > excerpt.last);
        }
        Ok(())
    }

    /// The next excerpt of a cover, which begins and ends with a match.
    fn fragment(&self, first: usize, last: usize) -> Excerpt {
        let first = (first..last)
            .find(|position| self.tokens[*position].is_hit())
            .unwrap_or(last);
        let mut excerpt = self.limited(first, last);
        if excerpt.last + 1 >= last {
            return Excerpt { last, ..excerpt };
        }
        excerpt.last += 1;
        while excerpt.last > first && !self.tokens[excerpt.last].is_hit() {
            excerpt.count(&self.tokens[excerpt.last], -1);
            excerpt.last -= 1;
        }
        excerpt
    }

    /// Adds words on both sides, as far as they are not shown yet.
    fn widened(&self, mut excerpt: Excerpt) -> Excerpt {
        let most = self.options.most_words;
        let half = excerpt.words + (most - excerpt.words) / 2;
        excerpt.first = self.extend(
            excerpt.first,
            (0..excerpt.first).rev(),
            half,
            &mut excerpt.words,
        );
        excerpt.last = self.extend(
            excerpt.last,
            excerpt.last + 1..self.tokens.len(),
            most,
            &mut excerpt.words,
        );
        excerpt
    }

    /// Moves an end over further tokens to the last good one that keeps `words` within `most`.
    fn extend(
        &self,
        mut end: usize,
        further: impl Iterator<Item = usize>,
        most: i64,
        words: &mut i64,
    ) -> usize {
        let mut count = *words;
        for at in further {
            if count >= most || self.tokens[at].is_shown {
                break;
            }
            count += i64::from(self.tokens[at].is_word());
            if self.is_good_end(at) {
                (end, *words) = (at, count);
            }
        }
        end
    }

    fn text(&self) -> Result<String> {
        let options = self.options;
        let mut out = String::new();
        let mut has_begun = false;
        let mut has_gap = false;
        for token in self.tokens.iter().filter(|token| !token.is_repeated) {
            if token.is_shown && has_begun && has_gap {
                append(&mut out, &options.between_fragments)?;
            }
            (has_begun, has_gap) = (has_begun || token.is_shown, !token.is_shown);
            let parts: &[&str] = match token.class {
                _ if !token.is_shown => &[],
                Class::Whole { .. } => &[],
                Class::Tag if !options.shows_all => &[" "],
                _ if token.is_hit() => &[&options.before_match, token.text, &options.after_match],
                _ => &[token.text],
            };
            parts.iter().try_for_each(|part| append(&mut out, part))?;
        }
        Ok(out)
    }
}
