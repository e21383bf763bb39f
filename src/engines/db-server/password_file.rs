//! A file with the password for a server. It is read for each connection, so a new password needs no restart.
//!
//! The file has the lines `host:port:database:user:password` of libpq's `.pgpass`, or only a password,
//! as a mounted secret has. Source: PostgreSQL manual, "The Password File".

use std::path::PathBuf;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::text_file::TextFile;

/// The file of the parameter `passfile`, and the login whose password it has.
#[derive(Clone)]
pub struct PasswordFile {
    path: PathBuf,
    /// The host, the port, the database and the user.
    login: [String; 4],
    /// Whether the file may hold only a password.
    may_be_bare: bool,
}

impl PasswordFile {
    /// Checks that the file has a password for a host, port, database and user. Fails with 22023.
    pub fn open(path: PathBuf, login: [String; 4]) -> Result<PasswordFile> {
        let file = PasswordFile {
            path,
            login,
            may_be_bare: true,
        };
        file.read().map(|_| file)
    }

    /// Like [`PasswordFile::open`], for `~/.pgpass`. A single comment or mistyped line in it is no password.
    pub fn open_shared(path: PathBuf, login: [String; 4]) -> Result<PasswordFile> {
        let file = PasswordFile {
            path,
            login,
            may_be_bare: false,
        };
        file.read().map(|_| file)
    }

    /// The password that the file has now. After a failure, which is logged, the server refuses the login.
    pub fn password(&self) -> Option<String> {
        let read = self.read();
        read.inspect_err(|error| tracing::warn!(%error, "a connection has no password"))
            .ok()
    }

    fn read(&self) -> Result<String> {
        let wrong = |reason: String| {
            let message = format!("passfile {}: {reason}", self.path.display());
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        };
        let file = TextFile::read(&self.path)?;
        let missing = || wrong(format!("no line matches {}", self.login.join(":")));
        // Comments and the lines for other logins may be in any encoding.
        let (index, password) =
            find(file.lossy_text(), &self.login, self.may_be_bare).ok_or_else(missing)?;
        file.check_line(index)?;
        Ok(password)
    }
}

/// Returns the index of the line that has the password, and the password.
fn find(text: &str, login: &[String; 4], may_be_bare: bool) -> Option<(usize, String)> {
    let lines = text.lines().enumerate();
    let lines: Vec<_> = lines.filter(|(_, line)| !line.is_empty()).collect();
    if let [(index, only)] = lines[..]
        && may_be_bare
        && fields(only).len() <= login.len()
    {
        return Some((index, only.to_owned()));
    }
    let mut entries = lines.into_iter().filter(|(_, line)| !line.starts_with('#'));
    entries.find_map(|(index, line)| {
        let entry = fields(line);
        let password = entry.get(login.len())?;
        let mut pairs = entry.iter().zip(login);
        let matches = pairs.all(|(field, wanted)| field == "*" || field == wanted);
        matches.then(|| (index, password.clone()))
    })
}

/// Splits a line at the colons that no backslash precedes.
fn fields(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_matching_line_has_the_password() {
        let login = ["db1", "5432", "shop", "app"].map(str::to_owned);
        for (text, expected) in [
            ("a:b\\c\n", Some("a:b\\c")),
            (
                "# db1:*:*:*:no\ndb2:*:*:*:no\n*:5432:*:app:a\\:b\n*:*:*:*:no",
                Some("a:b"),
            ),
            ("db1:5432:shop:other:no\n", None),
            ("db1:5432\n*:*", None),
            ("", None),
        ] {
            let found = find(text, &login, true).map(|(_, password)| password);
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }
}
