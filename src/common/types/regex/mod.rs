//! Translates PostgreSQL's advanced regular expressions to the syntax of the
//! regex crate.
//!
//! That syntax has neither back references nor lookaround. Each becomes a [`Constraint`], and a
//! group of the text marks its place.
//!
//! Not handled, and refused: collating elements, and embedded options other than at the start.

mod alphabet;
mod constraint;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::checkpoint;

pub use alphabet::Alphabet;

/// The options in the flags argument.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Flags {
    /// `g`: finds all matches, not only the first.
    pub global: bool,
    /// `i`: upper and lower case match each other.
    pub ignore_case: bool,
    /// Whether `.` and negated brackets do not match a newline.
    pub newline_stops: bool,
    /// Whether `^` and `$` match at the start and end of each line.
    pub newline_anchors: bool,
    /// `x`: white space and comments in the pattern are ignored.
    pub expanded: bool,
    /// `q`: the pattern has no special characters.
    pub literal: bool,
    /// The characters that classes must know. It follows from the text, not from an option.
    pub alphabet: Alphabet,
}

/// A translated expression, with the properties that determine how its matches
/// are chosen.
#[derive(Default)]
pub struct Translated {
    /// The pattern in the target syntax.
    pub text: String,
    /// The number of non-greedy quantifiers, such as `*?`.
    pub lazy: usize,
    /// The number of greedy quantifiers, such as `*`.
    pub greedy: usize,
    /// Whether the pattern has alternatives.
    pub alternation: bool,
    /// The number of capturing groups so far.
    pub groups: usize,
    /// Whether the whole expression is non-greedy, by the rules of PostgreSQL's manual in
    /// "Regular Expression Matching Rules".
    pub prefers_shortest: bool,
    /// Whether a quantifier gives a part, other than the whole, the opposite of its own preference.
    pub overrides_preference: bool,
    /// The group `c0` stands for the first one, and so on.
    pub constraints: Vec<Constraint>,
}

/// A condition that no automaton can test.
pub enum Constraint {
    /// The text that the group with this number has matched must follow.
    Reference(usize),
    /// An expression must match, or not match, before or after the position.
    Lookaround {
        /// True for a lookbehind such as `(?<=…)`, false for a lookahead.
        is_behind: bool,
        /// Whether the expression must not match, as in `(?!…)`.
        is_negated: bool,
        /// The pattern in the parentheses.
        expression: Translated,
    },
}

struct OpenLookaround {
    is_behind: bool,
    is_negated: bool,
    /// The translation so far of the expression around it.
    outer: Translated,
}

impl Flags {
    /// Parses letters such as `gi`. Fails on an unknown letter.
    pub fn parse(text: &str) -> Result<Flags> {
        let mut flags = Flags::default();
        for c in text.chars() {
            flags.set(c)?;
        }
        Ok(flags)
    }

    fn set(&mut self, c: char) -> Result<()> {
        match c {
            'g' => self.global = true,
            'i' => self.ignore_case = true,
            'c' => self.ignore_case = false,
            'n' | 'm' => (self.newline_stops, self.newline_anchors) = (true, true),
            'p' => (self.newline_stops, self.newline_anchors) = (true, false),
            'w' => (self.newline_stops, self.newline_anchors) = (false, true),
            's' => (self.newline_stops, self.newline_anchors) = (false, false),
            'x' => self.expanded = true,
            't' => self.expanded = false,
            'q' => self.literal = true,
            'e' | 'b' => return Err(Error::unsupported("the regular expression option e or b")),
            _ => {
                return Err(Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("invalid regular expression option: \"{c}\""),
                ));
            }
        }
        Ok(())
    }
}

/// The error `invalid_regular_expression` (2201B).
pub fn invalid(reason: &str) -> Error {
    Error::new(
        SqlState::INVALID_REGULAR_EXPRESSION,
        format!("invalid regular expression: {reason}"),
    )
}

/// Begins a pattern in which only ASCII has letters and case. No SQL text can contain it.
const ASCII_MARK: char = '\0';

/// Marks a pattern that is matched under the collation "C".
pub fn ascii_pattern(pattern: &str) -> String {
    format!("{ASCII_MARK}{pattern}")
}

/// Translates a pattern. `(?…)` at its start can change the flags. With
/// `reversed`, alternatives are written in reverse order. Groups are named
/// `g1`, `g2` and so on.
pub fn translate(pattern: &str, flags: &mut Flags, reversed: bool) -> Result<Translated> {
    let mut rest = pattern.trim_start_matches(ASCII_MARK);
    if let Some(literal) = rest.strip_prefix("***=") {
        flags.literal = true;
        rest = literal;
    } else if let Some(plain) = rest.strip_prefix("***:") {
        rest = plain;
    }
    if let Some(options) = rest.strip_prefix("(?")
        && options.starts_with(|c: char| c.is_ascii_lowercase())
        && let Some((options, after)) = options.split_once(')')
    {
        for c in options.chars() {
            flags.set(c)?;
        }
        rest = after;
    }
    checkpoint(rest.len() * size_of::<char>())?;
    let mut translator = Translator {
        characters: rest.chars().collect(),
        offset: 0,
        open: vec![OpenGroup::default()],
        closed: None,
        reversed,
        is_ascii: pattern.starts_with(ASCII_MARK),
        flags: *flags,
        out: Translated::default(),
    };
    if flags.literal {
        rest.chars().for_each(|c| translator.push_character(c));
    } else {
        translator.run()?
    }
    Ok(translator.out)
}

/// The positions in the output where the content of an open group starts, and
/// each of its alternatives after the first.
#[derive(Default)]
struct OpenGroup {
    start: usize,
    alternatives: Vec<usize>,
    /// Its number, if it captures.
    number: Option<usize>,
    /// Whether its first part that has a preference is non-greedy, and the offset in the pattern
    /// at which that part ends.
    preference: Option<(bool, usize)>,
    /// Set if it is a lookaround.
    around: Option<OpenLookaround>,
}

/// The last group that had a preference.
struct ClosedGroup {
    is_lazy: bool,
    /// Whether it begins the expression, and does not capture.
    is_first: bool,
    /// The offset after it in the pattern.
    end: usize,
}

impl OpenGroup {
    /// Whether it is non-greedy; `None` if it has no preference.
    fn is_lazy(&self) -> Option<bool> {
        if self.alternatives.is_empty() {
            self.preference.map(|(is_lazy, _)| is_lazy)
        } else {
            Some(false)
        }
    }
}

struct Translator {
    characters: Vec<char>,
    offset: usize,
    /// The open groups. The first entry is the whole expression.
    open: Vec<OpenGroup>,
    closed: Option<ClosedGroup>,
    reversed: bool,
    flags: Flags,
    /// See [`ascii_pattern`].
    is_ascii: bool,
    out: Translated,
}

impl Translator {
    fn peek(&self) -> Option<char> {
        self.characters.get(self.offset).copied()
    }

    fn next(&mut self) -> Option<char> {
        let c = self.peek();
        self.offset += usize::from(c.is_some());
        c
    }

    fn run(&mut self) -> Result<()> {
        let mut quantifiable = false;
        while let Some(c) = self.next() {
            checkpoint(0)?;
            match c {
                '\\' => quantifiable = self.escape()?,
                '[' => {
                    self.bracket()?;
                    quantifiable = true;
                }
                '(' => {
                    self.group()?;
                    quantifiable = false;
                }
                ')' if self.open.len() > 1 => quantifiable = self.close_group(),
                ')' => return Err(invalid("parentheses () not balanced")),
                '*' | '+' | '?' => {
                    self.quantified(quantifiable)?;
                    self.out.text.push(c);
                    self.laziness(self.offset - 1);
                    quantifiable = false;
                }
                '{' if self.peek().is_some_and(|c| c.is_ascii_digit()) => {
                    self.quantified(quantifiable)?;
                    self.bound()?;
                    quantifiable = false;
                }
                '|' => {
                    self.out.alternation = true;
                    self.out.text.push('|');
                    let next = self.out.text.len();
                    if let Some(level) = self.open.last_mut() {
                        level.alternatives.push(next);
                    }
                    quantifiable = false;
                }
                '.' => {
                    let any = if self.flags.newline_stops {
                        "[^\\n]"
                    } else {
                        "(?s:.)"
                    };
                    self.out.text.push_str(any);
                    quantifiable = true;
                }
                '^' | '$' => {
                    self.anchor(c);
                    quantifiable = false;
                }
                '#' if self.flags.expanded => while self.next().is_some_and(|c| c != '\n') {},
                c if self.flags.expanded && c.is_whitespace() => {}
                c => {
                    self.push_character(c);
                    quantifiable = true;
                }
            }
        }
        if self.open.len() > 1 {
            return Err(invalid("parentheses () not balanced"));
        }
        let whole = self.open.pop().unwrap_or_default();
        self.out.prefers_shortest = whole.is_lazy() == Some(true);
        self.reverse(&whole);
        Ok(())
    }

    /// Ends a group. Returns whether a quantifier may follow it.
    fn close_group(&mut self) -> bool {
        let mut level = self.open.pop().unwrap_or_default();
        self.reverse(&level);
        if let Some(around) = level.around.take() {
            self.close_lookaround(around);
            return false;
        }
        self.out.text.push(')');
        if let Some(is_lazy) = level.is_lazy() {
            self.prefer(is_lazy, self.offset);
            let is_first = self.open.len() == 1 && level.start == "(?:".len();
            self.closed = Some(ClosedGroup {
                is_lazy,
                is_first,
                end: self.offset,
            });
        }
        true
    }

    /// Records the preference of the part that ends here. A quantifier, which begins at `start`,
    /// replaces that of its operand.
    fn prefer(&mut self, is_lazy: bool, start: usize) {
        if let Some(level) = self.open.last_mut()
            && level.preference.is_none_or(|(_, end)| end == start)
        {
            level.preference = Some((is_lazy, self.offset));
        }
    }

    /// Reverses the alternatives of a group or of the whole expression, if that is asked for.
    fn reverse(&mut self, level: &OpenGroup) {
        if !self.reversed || level.alternatives.is_empty() {
            return;
        }
        let mut ends: Vec<usize> = level.alternatives.iter().map(|next| next - 1).collect();
        ends.push(self.out.text.len());
        let starts = std::iter::once(level.start).chain(level.alternatives.iter().copied());
        let mut parts: Vec<&str> = starts
            .zip(ends)
            .map(|(start, end)| &self.out.text[start..end])
            .collect();
        parts.reverse();
        let joined = parts.join("|");
        self.out.text.truncate(level.start);
        self.out.text.push_str(&joined);
    }

    fn anchor(&mut self, c: char) {
        self.out
            .text
            .push_str(match (c, self.flags.newline_anchors) {
                ('^', true) => "(?m:^)",
                ('^', false) => "\\A",
                (_, true) => "(?m:$)",
                (_, false) => "\\z",
            });
    }

    fn quantified(&mut self, quantifiable: bool) -> Result<()> {
        if quantifiable {
            Ok(())
        } else {
            Err(invalid("quantifier operand invalid"))
        }
    }

    /// Handles a `?` after the quantifier that begins at `start`, which makes it non-greedy.
    fn laziness(&mut self, start: usize) {
        let is_lazy = self.peek() == Some('?');
        if is_lazy {
            self.offset += 1;
            self.out.text.push('?');
            self.out.lazy += 1;
        } else {
            self.out.greedy += 1;
        }
        if let Some(group) = self
            .closed
            .take()
            .filter(|closed| closed.end == start && closed.is_lazy != is_lazy)
        {
            self.out.overrides_preference |= !group.is_first || self.peek().is_some();
        }
        self.prefer(is_lazy, start);
    }

    /// Parses `{m}`, `{m,}` or `{m,n}` after the opening brace.
    fn bound(&mut self) -> Result<()> {
        let start = self.offset - 1;
        let mut inner = String::new();
        loop {
            match self.next() {
                Some('}') => break,
                Some(c) if c.is_ascii_digit() || c == ',' => inner.push(c),
                _ => return Err(invalid("invalid repetition count(s)")),
            }
        }
        /// PostgreSQL's DUPMAX, the maximum repetition count.
        const LARGEST: u32 = 255;
        let count = |text: &str| text.parse::<u32>().ok().filter(|count| *count <= LARGEST);
        let valid = match inner.split_once(',') {
            None => count(&inner).is_some(),
            Some((low, "")) => count(low).is_some(),
            Some((low, high)) => match (count(low), count(high)) {
                (Some(low), Some(high)) => low <= high,
                _ => false,
            },
        };
        if !valid {
            return Err(invalid("invalid repetition count(s)"));
        }
        self.out.text.push_str(&format!("{{{inner}}}"));
        match inner.contains(',') {
            true => self.laziness(start),
            false if self.peek() == Some('?') => self.offset += 1,
            false => {}
        }
        Ok(())
    }

    fn group(&mut self) -> Result<()> {
        if self.peek() != Some('?') {
            if self.is_in_lookaround() {
                self.out.text.push_str("(?:");
                self.open_level(None);
            } else {
                self.out.groups += 1;
                self.out
                    .text
                    .push_str(&format!("(?P<g{}>", self.out.groups));
                self.open_level(Some(self.out.groups));
            }
            return Ok(());
        }
        self.offset += 1;
        match self.next() {
            Some(':') => {
                self.out.text.push_str("(?:");
                self.open_level(None);
                Ok(())
            }
            Some(sign @ ('=' | '!')) => self.open_lookaround(false, sign == '!'),
            Some('<') if matches!(self.peek(), Some('=' | '!')) => {
                let is_negated = self.next() == Some('!');
                self.open_lookaround(true, is_negated)
            }
            _ => Err(invalid("quantifier operand invalid")),
        }
    }

    fn open_level(&mut self, number: Option<usize>) {
        self.open.push(OpenGroup {
            start: self.out.text.len(),
            number,
            ..OpenGroup::default()
        });
    }

    /// Translates an escape. Returns whether a quantifier may follow it.
    fn escape(&mut self) -> Result<bool> {
        let Some(c) = self.next() else {
            return Err(invalid("invalid escape \\ sequence"));
        };
        let assertion = match c {
            'A' => Some("\\A"),
            'Z' => Some("\\z"),
            'm' => Some("\\b{start}"),
            'M' => Some("\\b{end}"),
            'y' => Some("\\b"),
            'Y' => Some("\\B"),
            _ => None,
        };
        if let Some(assertion) = assertion {
            if self.is_ascii {
                self.out.text.push_str(&format!("(?-u:{assertion})"));
            } else {
                self.out.text.push_str(assertion);
            }
            return Ok(false);
        }
        match c {
            'd' | 'D' | 's' | 'S' | 'w' | 'W' => self.push_class(escaped_class(c, self.is_ascii)),
            '1'..='9' => self.reference_or_octal()?,
            _ => {
                let literal = self.character_escape(c)?;
                self.push_character(literal);
            }
        }
        Ok(true)
    }

    /// Returns the character for which `\c` stands. `c` has already been read.
    fn character_escape(&mut self, c: char) -> Result<char> {
        let digits = match c {
            'a' => return Ok('\u{7}'),
            'b' => return Ok('\u{8}'),
            'B' => return Ok('\\'),
            'e' => return Ok('\u{1b}'),
            'f' => return Ok('\u{c}'),
            'n' => return Ok('\n'),
            'r' => return Ok('\r'),
            't' => return Ok('\t'),
            'v' => return Ok('\u{b}'),
            '0' => {
                self.offset -= 1;
                return self.octal();
            }
            'x' => 255,
            'u' => 4,
            'U' => 8,
            c if c.is_alphanumeric() => return Err(invalid("invalid escape \\ sequence")),
            c => return Ok(c),
        };
        let start = self.offset;
        let mut code = 0_u32;
        for _ in 0..digits {
            let Some(digit) = self.peek().and_then(|c| c.to_digit(16)) else {
                break;
            };
            self.offset += 1;
            code = code.saturating_mul(16).saturating_add(digit);
        }
        let count = self.offset - start;
        let is_complete = count == digits || (c == 'x' && count > 0);
        match char::from_u32(code) {
            Some(character) if is_complete => Ok(character),
            _ => Err(invalid("invalid escape \\ sequence")),
        }
    }

    /// Translates a bracket expression after `[`.
    fn bracket(&mut self) -> Result<()> {
        let mut class = String::from("[");
        if self.peek() == Some('^') {
            self.offset += 1;
            class.push('^');
            if self.flags.newline_stops {
                class.push_str("\\n");
            }
        }
        let mut first = true;
        loop {
            checkpoint(0)?;
            let unbalanced = || invalid("brackets [] not balanced");
            match self.next().ok_or_else(unbalanced)? {
                ']' if !first => break,
                '[' if self.peek() == Some(':') => {
                    let rest: String = self.characters[self.offset..].iter().collect();
                    let end = rest.find(":]").ok_or_else(unbalanced)?;
                    let name = &rest[1..end];
                    const NAMES: [&str; 13] = [
                        "alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print",
                        "punct", "space", "upper", "xdigit", "word",
                    ];
                    if !NAMES.contains(&name) {
                        return Err(invalid("invalid character class"));
                    }
                    class.push_str(&named_class(name, self.is_ascii));
                    self.offset += rest[..end + 2].chars().count();
                }
                '[' if matches!(self.peek(), Some('.' | '=')) => {
                    return Err(Error::unsupported(
                        "a collating element in a regular expression",
                    ));
                }
                '-' if !first && self.peek() != Some(']') => class.push('-'),
                '\\' => match self.next().ok_or_else(unbalanced)? {
                    c @ ('d' | 'D' | 's' | 'S' | 'w' | 'W') => {
                        class.push_str(&escaped_class(c, self.is_ascii))
                    }
                    c => {
                        let literal = self.character_escape(c)?;
                        push_class_literal(&mut class, literal);
                    }
                },
                c => push_class_literal(&mut class, c),
            }
            first = false;
        }
        class.push(']');
        self.push_class(class);
        Ok(())
    }

    fn push_class(&mut self, class: String) {
        let class = self.flags.alphabet.restrict(class);
        if self.is_ascii && self.flags.ignore_case {
            let split = format!("(?:[{class}&&[:ascii:]]|(?-i:[{class}--[:ascii:]]))");
            self.out.text.push_str(&split);
        } else {
            self.out.text.push_str(&class);
        }
    }

    fn push_character(&mut self, c: char) {
        if self.is_ascii && !c.is_ascii() {
            self.out.text.push_str(&format!("(?-i:{c})"));
        } else {
            push_literal(&mut self.out.text, c);
        }
    }
}

/// The class for `\d`, `\s` or `\w`; a capital stands for all other characters.
fn escaped_class(letter: char, is_ascii: bool) -> String {
    let name = match letter.to_ascii_lowercase() {
        'd' => "digit",
        's' => "space",
        _ => "word",
    };
    let members = named_class(name, is_ascii);
    let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
    format!("[{negation}{members}]")
}

fn named_class(name: &str, is_ascii: bool) -> String {
    if is_ascii {
        format!("[:{name}:]")
    } else {
        unicode_class(name).to_owned()
    }
}

/// The members of a class in the locale C.UTF-8, in which only ASCII has digits: those of other
/// scripts count as letters.
fn unicode_class(name: &str) -> &'static str {
    match name {
        "alnum" => r"\p{Alphabetic}\p{Nd}",
        "alpha" => r"[\p{Alphabetic}\p{Nd}--0-9]",
        "blank" => r"\t ",
        "cntrl" => r"\p{Cc}",
        "digit" => "0-9",
        "graph" => r"[^\p{Cc}\p{Cn}\p{Z}]\xA0\x{2007}\x{202F}",
        "lower" => r"\p{Lowercase}",
        "print" => r"[^\p{Cc}\p{Cn}\p{Zl}\p{Zp}]",
        "punct" => r"[^\p{Cc}\p{Cn}\p{Z}\p{Alphabetic}\p{Nd}]\xA0\x{2007}\x{202F}",
        "space" => r"[\s--\x85\xA0\x{2007}\x{202F}]",
        "upper" => r"\p{Uppercase}\p{Lt}",
        "xdigit" => "0-9A-Fa-f",
        _ => r"\p{Alphabetic}\p{Nd}_",
    }
}

fn push_literal(out: &mut String, c: char) {
    if regex_syntax_character(c) {
        out.push('\\');
    }
    out.push(c);
}

fn push_class_literal(out: &mut String, c: char) {
    if matches!(c, '[' | ']' | '^' | '-' | '&' | '~' | '\\') {
        out.push('\\');
    }
    out.push(c);
}

fn regex_syntax_character(c: char) -> bool {
    matches!(
        c,
        '\\' | '.'
            | '+'
            | '*'
            | '?'
            | '('
            | ')'
            | '|'
            | '['
            | ']'
            | '{'
            | '}'
            | '^'
            | '$'
            | '#'
            | '&'
            | '-'
            | '~'
    )
}
