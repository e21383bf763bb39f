//! Makes texts safe to print. They may quote names that other users have chosen, whose control
//! characters must not reach a terminal or forge a line of a log.

/// Shows each control character as an escape, such as `\n` or `\x1B`, so that the text is one line.
/// Backslashes stay, so a second call changes nothing.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        let code = u32::from(character);
        match character {
            '\n' => shown += "\\n",
            '\r' => shown += "\\r",
            '\t' => shown += "\\t",
            _ if character.is_ascii_control() => shown += &format!("\\x{code:02X}"),
            _ if character.is_control() || moves_text(character) => {
                shown += &format!("\\u{code:04X}");
            }
            _ => shown.push(character),
        }
    }
    shown
}

/// Like [`printable`], but keeps the line feeds.
pub fn printable_lines(text: &str) -> String {
    printable_list(text.split('\n'))
}

/// Shows each item as one [`printable`] line.
pub fn printable_list(items: impl IntoIterator<Item: AsRef<str>>) -> String {
    let lines = items.into_iter().map(|item| printable(item.as_ref()));
    lines.collect::<Vec<_>>().join("\n")
}

/// Whether a character is one of Unicode's line separators, or changes the direction of what follows.
fn moves_text(character: char) -> bool {
    matches!(character, '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_shown_as_escapes() {
        let text = "é\x1b[2J\r\n\t\x7f\u{9b}\u{202e}\\";
        let shown = r"é\x1B[2J\r\n\t\x7F\u009B\u202E\";
        assert_eq!(printable(text), shown);
        assert_eq!(printable(shown), shown);
        assert_eq!(printable_lines("a\r\n\nb\n"), "a\\r\n\nb\n");
        assert_eq!(printable_list(["a\nb", "c"]), "a\\nb\nc");
    }
}
