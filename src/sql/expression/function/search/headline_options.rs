//! The options of `ts_headline`, such as `MaxWords=10, StartSel="<em>"`.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_types::settings::Io;
use pyql_types::unicode::is_space;
use pyql_types::{Type, Value, text};

pub(super) struct Options {
    pub(super) most_words: i64,
    pub(super) least_words: i64,
    /// A headline should not begin or end with a word of at most so many bytes.
    pub(super) short_word: i64,
    /// 0 asks for one excerpt of the document, which is chosen in another way.
    pub(super) most_fragments: i64,
    pub(super) shows_all: bool,
    pub(super) before_match: String,
    pub(super) after_match: String,
    pub(super) between_fragments: String,
}

impl Options {
    pub(super) fn parse(list: &str) -> Result<Options> {
        let mut options = Options {
            most_words: 35,
            least_words: 15,
            short_word: 3,
            most_fragments: 0,
            shows_all: false,
            before_match: "<b>".to_owned(),
            after_match: "</b>".to_owned(),
            between_fragments: " ... ".to_owned(),
        };
        let malformed = || {
            let message = format!("invalid parameter list format: \"{list}\"");
            Error::new(SqlState::SYNTAX_ERROR, message)
        };
        let mut rest = list.trim_start_matches(is_separator);
        while !rest.is_empty() {
            let (name, after) = rest.split_once('=').ok_or_else(malformed)?;
            let (value, after) = value(after.trim_start_matches(is_space)).ok_or_else(malformed)?;
            spend(rest.len() - after.len())?;
            options.set(name.trim_end().trim_matches('"'), value)?;
            rest = after.trim_start_matches(is_separator);
        }
        Err(invalid(match &options {
            parsed if parsed.shows_all => return Ok(options),
            options if options.least_words >= options.most_words => {
                "MinWords should be less than MaxWords"
            }
            options if options.least_words <= 0 => "MinWords should be positive",
            options if options.short_word < 0 => "ShortWord should be >= 0",
            options if options.most_fragments < 0 => "MaxFragments should be >= 0",
            _ => return Ok(options),
        }))
    }

    fn set(&mut self, name: &str, value: String) -> Result<()> {
        let number = || match text::input(&value, &Type::Int4, Io::stored())? {
            Value::Int(number) => Ok::<_, Error>(number),
            _ => Ok(0),
        };
        match name.to_ascii_lowercase().as_str() {
            "maxwords" => self.most_words = number()?,
            "minwords" => self.least_words = number()?,
            "shortword" => self.short_word = number()?,
            "maxfragments" => self.most_fragments = number()?,
            "startsel" | "stopsel" | "fragmentdelimiter" if value.len() > MARK_BYTES_MAX => {
                return Err(invalid(&format!("value for \"{name}\" is too long")));
            }
            "startsel" => self.before_match = value,
            "stopsel" => self.after_match = value,
            "fragmentdelimiter" => self.between_fragments = value,
            "highlightall" => {
                let yes = ["1", "on", "true", "t", "y", "yes"];
                self.shows_all = yes.iter().any(|word| value.eq_ignore_ascii_case(word));
            }
            _ => {
                return Err(invalid(&format!(
                    "unrecognized headline parameter: \"{name}\""
                )));
            }
        }
        Ok(())
    }
}

/// The maximum length of the texts around matches and between fragments.
const MARK_BYTES_MAX: usize = 32_767;

/// Returns a value, which may be in quotes, and the text after it.
fn value(text: &str) -> Option<(String, &str)> {
    let text = text
        .strip_prefix('E')
        .filter(|rest| rest.starts_with('\''))
        .unwrap_or(text);
    let mut letters = text.chars();
    let quote @ ('"' | '\'') = letters.next()? else {
        let (value, after) = text.split_once(is_separator).unwrap_or((text, ""));
        return Some((value.to_owned(), after));
    };
    let mut value = String::new();
    loop {
        let letter = letters.next()?;
        let is_special = letter == quote || (letter, quote) == ('\\', '\'');
        if is_special && letters.as_str().starts_with(letter) {
            letters.next();
        } else if letter == quote {
            return Some((value, letters.as_str()));
        }
        value.push(letter);
    }
}

fn is_separator(letter: char) -> bool {
    letter == ',' || is_space(letter)
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
