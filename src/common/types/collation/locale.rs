//! The names of locales, as ICU and the C library write them, and the collators that they stand for.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_collator::{Collator, CollatorBorrowed};
use icu_locale_core::LanguageIdentifier;
use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::mysql::MysqlRules;

/// The maximum length of a locale's name, as in ICU.
const NAME_BYTES_MAX: usize = 156;

/// The number of collators that each thread keeps.
const KEPT_MAX: usize = 8;

/// The keywords of ICU's older syntax, `de@collation=phonebook`, with those of BCP 47.
const KEYWORDS: [(&str, &str); 10] = [
    ("collation", "co"),
    ("colalternate", "ka"),
    ("colbackwards", "kb"),
    ("colcasefirst", "kf"),
    ("colcaselevel", "kc"),
    ("colnormalization", "kk"),
    ("colnumeric", "kn"),
    ("colreorder", "kr"),
    ("colstrength", "ks"),
    ("maxvariable", "kv"),
];

/// The values that the older syntax spells differently.
const VALUES: [(&str, &str); 11] = [
    ("phonebook", "phonebk"),
    ("traditional", "trad"),
    ("dictionary", "dict"),
    ("non-ignorable", "noignore"),
    ("primary", "level1"),
    ("secondary", "level2"),
    ("tertiary", "level3"),
    ("quaternary", "level4"),
    ("identical", "identic"),
    ("yes", "true"),
    ("no", "false"),
];

type SharedCollator = Rc<CollatorBorrowed<'static>>;

thread_local! {
    static KEPT: RefCell<VecDeque<(String, SharedCollator)>> = RefCell::default();
}

/// A language with options of collation, as a tag of BCP 47 such as `de-u-co-phonebk`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
#[serde(transparent)]
pub struct Locale(Arc<str>);

impl Locale {
    /// Parses `de-u-co-phonebk` or `de_DE@collation=phonebook`. Fails with 22023 for another form,
    /// and with 0A000 for an option that icu4x lacks.
    pub fn of_icu(name: &str) -> Result<Locale> {
        let lower = name.to_ascii_lowercase().replace('_', "-");
        let (language, keywords) = lower.split_once('@').unwrap_or((&lower, ""));
        let mut tag = match language.split('.').next() {
            None | Some("" | "root") => "und".to_owned(),
            Some(language) => language.to_owned(),
        };
        let pairs = keywords.split(';').filter(|pair| !pair.is_empty());
        for (position, pair) in pairs.enumerate() {
            let (keyword, value) = pair.split_once('=').ok_or_else(|| invalid(name))?;
            let keyword = spelled(&KEYWORDS, keyword);
            let value = spelled(&VALUES, value);
            tag += &format!(
                "{}-{keyword}-{value}",
                if position == 0 { "-u" } else { "" }
            );
        }
        let tag = parse(&tag).map_err(|_| invalid(name))?.to_string();
        collator(&tag)?;
        Ok(Locale(tag.into()))
    }

    /// Parses a name such as `en_US.UTF-8`. Returns `None` for those that order by bytes: `C`,
    /// `POSIX` and `C.UTF-8`. Fails with 22023 for another form or encoding.
    pub fn of_libc(name: &str) -> Result<Option<Locale>> {
        let (language, encoding) = name.split_once('.').unwrap_or((name, "utf8"));
        if !encoding.replace('-', "").eq_ignore_ascii_case("utf8") {
            return Err(invalid(name));
        }
        if ["C", "POSIX"]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(language))
        {
            return Ok(None);
        }
        let has_form = language
            .split_once(['_', '-'])
            .is_some_and(|(own, region)| (2..=3).contains(&own.len()) && region.len() == 2);
        if !has_form {
            return Err(invalid(name));
        }
        Locale::of_icu(language).map(Some)
    }

    /// The language tag, such as `de-AT`.
    pub fn tag(&self) -> &str {
        &self.0
    }

    /// `None` unless this stands for a collation of MySQL.
    pub fn mysql_rules(&self) -> Option<MysqlRules> {
        MysqlRules::of(&self.0)
    }

    /// Whether the language pairs small and capital letters in a way of its own, as Turkish does.
    pub fn has_own_case(&self) -> bool {
        matches!(self.0.split('-').next(), Some("az" | "lt" | "tr"))
    }
}

pub(super) fn language(tag: &str) -> Result<LanguageIdentifier> {
    Ok(parse(tag)?.id)
}

pub(super) fn collator(tag: &str) -> Result<SharedCollator> {
    KEPT.with_borrow_mut(|kept| {
        if let Some((_, found)) = kept.iter().find(|(own, _)| own == tag) {
            return Ok(found.clone());
        }
        let locale = parse(tag)?;
        let collator = Collator::try_new((&locale).into(), options(&locale)?);
        let collator = Rc::new(collator.map_err(|_| invalid(tag))?);
        kept.truncate(KEPT_MAX - 1);
        kept.push_front((tag.to_owned(), collator.clone()));
        Ok(collator)
    })
}

fn parse(tag: &str) -> Result<icu_locale_core::Locale> {
    let parsed = (tag.len() <= NAME_BYTES_MAX).then(|| tag.parse().ok());
    parsed.flatten().ok_or_else(|| invalid(tag))
}

/// The options that icu4x does not take from a locale itself; see UTS #35, part 5, section 3.4.
fn options(locale: &icu_locale_core::Locale) -> Result<CollatorOptions> {
    let mut options = CollatorOptions::default();
    for (keyword, value) in locale.extensions.unicode.keywords.iter() {
        let value = value.to_string();
        match (keyword.as_str(), value.as_str()) {
            ("ks", "level1") => options.strength = Some(Strength::Primary),
            ("ks", "level2") => options.strength = Some(Strength::Secondary),
            ("ks", "level3") => options.strength = Some(Strength::Tertiary),
            ("ks", "level4") => options.strength = Some(Strength::Quaternary),
            ("ks", "identic") => options.strength = Some(Strength::Identical),
            ("ka", "shifted") => options.alternate_handling = Some(AlternateHandling::Shifted),
            ("ka", "noignore") => {
                options.alternate_handling = Some(AlternateHandling::NonIgnorable)
            }
            ("kc", "" | "true") => options.case_level = Some(CaseLevel::On),
            ("kc", "false") => options.case_level = Some(CaseLevel::Off),
            ("kv", "space") => options.max_variable = Some(MaxVariable::Space),
            ("kv", "punct") => options.max_variable = Some(MaxVariable::Punctuation),
            ("kv", "symbol") => options.max_variable = Some(MaxVariable::Symbol),
            ("kv", "currency") => options.max_variable = Some(MaxVariable::Currency),
            ("kn", "" | "true" | "false") | ("kf", "upper" | "lower" | "false") => {}
            ("ks" | "ka" | "kc" | "kv" | "kn" | "kf", _) => {
                return Err(invalid(&locale.to_string()));
            }
            ("kb", "" | "true") | ("kr" | "vt", _) => {
                return Err(Error::unsupported(format!(
                    "the option {keyword} of a locale"
                )));
            }
            _ => {}
        }
    }
    Ok(options)
}

fn spelled<'a>(spellings: &[(&str, &'a str)], word: &'a str) -> &'a str {
    let found = spellings.iter().find(|(old, _)| *old == word);
    found.map_or(word, |(_, new)| new)
}

fn invalid(name: &str) -> Error {
    let message = format!("invalid locale name: \"{name}\"");
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_tags() {
        for (name, tag) in [
            ("", "und"),
            ("en_US", "en-US"),
            (
                "@colStrength=secondary;colCaseLevel=yes",
                "und-u-kc-ks-level2",
            ),
            ("de-u-co-phonebk", "de-u-co-phonebk"),
        ] {
            assert_eq!(Locale::of_icu(name).unwrap().tag(), tag);
        }
        let of_libc =
            |name| Locale::of_libc(name).map(|locale| locale.map(|locale| locale.tag().to_owned()));
        assert_eq!(of_libc("sv_SE.UTF-8").unwrap().as_deref(), Some("sv-SE"));
        assert_eq!(of_libc("C.utf8").unwrap(), None);
        assert!(of_libc("en_US.latin1").is_err() && of_libc("nonsense").is_err());
        assert!(Locale::of_icu("en-u-ks-level9").is_err() && Locale::of_icu("a b").is_err());
    }
}
