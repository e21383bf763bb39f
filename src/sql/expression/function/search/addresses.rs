//! Finds hosts, mail addresses, URLs and the paths of files in a text. Each function gets the
//! offset at which one may begin, and returns its end.

use pyql_types::unicode::is_space;

use super::scan::Text;

/// A host, or a mail address.
pub(super) enum Address {
    Host(usize),
    Mail(usize),
}

pub(super) fn address(text: Text<'_>, start: usize) -> Option<Address> {
    let (labels_end, host_end) = labels(text, start);
    match mail(text, labels_end) {
        Some(end) => Some(Address::Mail(end)),
        None => host_end.map(Address::Host),
    }
}

/// The rest of a mail address, from its `@`.
pub(super) fn mail(text: Text<'_>, at: usize) -> Option<usize> {
    let start = text.mark(at, "@")?;
    let (labels_end, host_end) = labels(text, start);
    let continues = text
        .mark(labels_end, "@")
        .is_some_and(|position| labels(text, position).1.is_some());
    if continues { None } else { host_end }
}

/// Returns the end of names that dots, hyphens and underscores join, and that of the longest
/// host among them. A host ends with a dot, at least two letters and possibly a port.
fn labels(text: Text<'_>, start: usize) -> (usize, Option<usize>) {
    let label = |from| text.some(from, |byte| byte.is_ascii_alphanumeric());
    let Some(mut end) = label(start) else {
        return (start, None);
    };
    // A number with an exponent is no label.
    if text
        .digits(start)
        .and_then(|position| exponent(text, position))
        .is_some()
    {
        return (start, None);
    }
    let mut host = None;
    while let Some(next) = text.mark(end, ".-_").and_then(label) {
        let letters = &text.0.as_bytes()[end + 1..next];
        if text.at(end) == b'.' && letters.len() > 1 && letters.iter().all(u8::is_ascii_alphabetic)
        {
            host = text
                .mark(next, ":")
                .and_then(|position| text.digits(position))
                .or(Some(next));
        }
        end = next;
    }
    (end, host)
}

pub(super) fn exponent(text: Text<'_>, at: usize) -> Option<usize> {
    let after = text.mark(at, "eE")?;
    text.digits(text.mark(after, "+-").unwrap_or(after))
}

/// The path of a URL, from the slash after its host.
pub(super) fn url_path(text: Text<'_>, at: usize) -> Option<usize> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte);
    text.some(text.mark(at, "/")?, is_allowed)
}

/// The rest of a path, from the dot or slash after a name.
pub(super) fn path_after_name(text: Text<'_>, at: usize) -> Option<usize> {
    let mut end = at;
    loop {
        let next = match text.at(end) {
            b'.' if begins_name(text.at(end + 1)) => Some(end + 1),
            b'/' => match directories(text, end + 1) {
                Some(Step::End(end)) => return Some(end),
                Some(Step::Name(start)) => Some(start),
                None => None,
            },
            _ => None,
        };
        match next {
            Some(start) => end = name(text, start),
            None => return Some(end).filter(|end| *end > at),
        }
    }
}

/// A path that begins with a slash, a dot or a tilde.
pub(super) fn path(text: Text<'_>, at: usize) -> Option<usize> {
    let step = match text.at(at) {
        b'/' => directories(text, at + 1),
        b'.' if begins_name(text.at(at + 1)) => None,
        _ => directories(text, at),
    };
    Some(match step? {
        Step::End(end) => end,
        Step::Name(start) => {
            let end = name(text, start);
            path_after_name(text, end).unwrap_or(end)
        }
    })
}

enum Step {
    /// A name begins here.
    Name(usize),
    /// The path ends here, after two dots.
    End(usize),
}

/// Skips `./`, `../` and `~/`.
fn directories(text: Text<'_>, mut at: usize) -> Option<Step> {
    let mut last = None;
    while pyql_base::limits::spend(1).is_ok() {
        let after = text.mark(at, ".~").unwrap_or(at);
        match text.at(after) {
            byte if begins_name(byte) => return Some(Step::Name(after)),
            b'/' if after > at => at = after + 1,
            b'.' if text.has(at, "../") => (last, at) = (Some(Step::End(at + 2)), at + 3),
            b'.' if text.has(at, "..")
                && (text.at(at + 2) == 0 || is_space(text.char_at(at + 2))) =>
            {
                return Some(Step::End(at + 2));
            }
            _ => break,
        }
    }
    last
}

fn begins_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn name(text: Text<'_>, start: usize) -> usize {
    text.skip(start, |byte| begins_name(byte) || byte == b'-')
}
