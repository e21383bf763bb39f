//! Quoting for the shell commands that hints suggest.

/// Quotes a name for a shell if that is necessary. Users choose the names, and admins paste them.
pub fn shell_word(name: &str) -> String {
    if name
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "_-./:".contains(character))
    {
        return name.to_owned();
    }
    format!("'{}'", name.replace('\'', r"'\''"))
}
