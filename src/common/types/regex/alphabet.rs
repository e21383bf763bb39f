//! The parts of Unicode that a text uses.
//!
//! The class of all letters takes about 50 KiB when it is compiled, and `\w{1,255}` has 255 copies
//! of it. Such an expression is compiled only for the characters that the text may contain.

/// The characters below this one are divided into small pages, since they have many scripts.
const FIRST_LARGE: u32 = 0x3400;
const SMALL_PAGE: u32 = 0x100;
const SMALL_PAGES: u32 = FIRST_LARGE / SMALL_PAGE;

/// The first character of each of the other pages. None starts or ends with a surrogate.
const LARGE_PAGES: [u32; 9] = [
    FIRST_LARGE,
    0xA000,
    0xAC00,
    0xF900,
    0x1_0000,
    0x1_1000,
    0x1_2000,
    0x1_F000,
    0x2_0000,
];

/// A set of pages, one bit for each. The default, without any, stands for all of Unicode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Alphabet(u64);

impl Alphabet {
    /// The alphabet for which to compile a pattern that is matched against `source`.
    pub fn needed(pattern: &str, source: &str) -> Alphabet {
        let repeats_large_class = pattern.contains('{')
            && ["\\w", "\\W", "[:"]
                .iter()
                .any(|class| pattern.contains(class));
        if !repeats_large_class {
            return Alphabet::default();
        }
        Alphabet((source.chars()).fold(1, |pages, character| {
            pages | (1 << page_of(character.into()))
        }))
    }

    /// Restricts a class in the syntax of the regex crate to this alphabet.
    pub fn restrict(self, class: String) -> String {
        if self == Alphabet::default() {
            return class;
        }
        let pages = (0..u64::BITS).filter(|page| self.0 & (1 << page) != 0);
        let ranges: Vec<String> = pages
            .map(|page| format!("\\x{{{:X}}}-\\x{{{:X}}}", start(page), start(page + 1) - 1))
            .collect();
        format!("[{class}&&[{}]]", ranges.concat())
    }
}

fn page_of(character: u32) -> u32 {
    match LARGE_PAGES.iter().rposition(|start| *start <= character) {
        Some(large) => SMALL_PAGES + large as u32,
        None => character / SMALL_PAGE,
    }
}

/// The first character of a page. The page after the last starts at the end of Unicode.
fn start(page: u32) -> u32 {
    let Some(large) = page.checked_sub(SMALL_PAGES) else {
        return page * SMALL_PAGE;
    };
    let end = u32::from(char::MAX) + 1;
    LARGE_PAGES.get(large as usize).copied().unwrap_or(end)
}
