//! Makes texts safe to print. They may quote names that other users have chosen, whose control
//! characters must not reach a terminal or forge a line of a log.

/// Replaces each control character by a blank, so that the text is one line.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Like [`printable`], but keeps the line feeds.
pub fn printable_lines(text: &str) -> String {
    let is_replaced = |character: char| character.is_control() && character != '\n';
    text.replace(is_replaced, " ")
}
