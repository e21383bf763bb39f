//! Finds the tags, comments and entities of HTML in a text. Each function gets the offset at
//! which one may begin, and returns its end.

use pyql_types::unicode::{is_alphanumeric, is_space};

use super::scan::Text;

pub(super) fn entity(text: Text<'_>, at: usize) -> Option<usize> {
    let end = match text.mark(at + 1, "#") {
        Some(number) => match text.mark(number, "xX") {
            Some(digits) => text.some(digits, |byte| byte.is_ascii_hexdigit()),
            None => text.digits(number),
        },
        None => name(text, at + 1),
    };
    text.mark(end?, ";")
}

/// Returns the end of a tag, and updates `is_in_script` if it opens or closes a script or style.
pub(super) fn tag(text: Text<'_>, at: usize, is_in_script: &mut bool) -> Option<usize> {
    if text.has(at, "<!--") {
        let mut end = at + 4;
        while !text.has(end, "-->") {
            end = text.skip(end + 1, |byte| byte != b'-');
            text.0.as_bytes().get(end)?;
        }
        return Some(end + 3);
    }
    if ["<!D", "<!d", "<?x"]
        .iter()
        .any(|prefix| text.has(at, prefix))
    {
        return attributes(text, at + 3);
    }
    let is_closing = text.has(at, "</");
    let start = at + 1 + usize::from(is_closing);
    let end = name(text, start)?;
    if is_closing && !text.at(start).is_ascii_alphabetic() {
        return None;
    }
    if text.has(end, "/>") {
        return Some(end + 2);
    }
    if text.at(end) != b'>' && !is_space(text.char_at(end)) {
        return None;
    }
    if ["script", "style"]
        .iter()
        .any(|name| text.0[start..end].eq_ignore_ascii_case(name))
    {
        *is_in_script = !is_closing;
    }
    attributes(text, end)
}

fn name(text: Text<'_>, start: usize) -> Option<usize> {
    let first = text.at(start);
    (first.is_ascii_alphabetic() || b":_".contains(&first))
        .then(|| text.skip_chars(start, |c| is_alphanumeric(c) || ":_.-".contains(c)))
}

fn attributes(text: Text<'_>, mut at: usize) -> Option<usize> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || is_space(c) || "=-_#/:.&?%~".contains(c);
    loop {
        at = text.skip_chars(at, is_plain);
        let quote = match text.at(at) {
            b'>' => return Some(at + 1),
            quote @ (b'"' | b'\'') => quote,
            _ => return None,
        };
        loop {
            at = text.skip(at + 1, |byte| byte != quote && byte != b'\\');
            let is_closed = *text.0.as_bytes().get(at)? == quote;
            at += 1;
            if is_closed {
                break;
            }
        }
    }
}
