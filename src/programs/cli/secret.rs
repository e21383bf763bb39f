//! Passwords, which can be given in files or typed at a prompt. The command line and the environment of
//! a process are visible to others.

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use pyql_auth::password::{MAX_PASSWORD_BYTES, MIN_PASSWORD_CHARACTERS};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::platform::without_echo;
use pyql_base::terminal::printable_lines;
use pyql_base::text_file::TextFile;

/// The user on whose behalf a command works.
#[derive(Args)]
pub(super) struct Login {
    /// The user name
    #[arg(long, env = "PYQL_USER", value_name = "NAME", help_heading = "Login")]
    user: Option<String>,
    /// The password. Prefer --password-file, because other users of this machine can see flags
    #[arg(
        long,
        env = "PYQL_PASSWORD",
        hide_env_values = true,
        help_heading = "Login"
    )]
    password: Option<String>,
    /// Reads the password from a file
    #[arg(
        long,
        env = "PYQL_PASSWORD_FILE",
        value_name = "FILE",
        help_heading = "Login"
    )]
    password_file: Option<PathBuf>,
}

impl Login {
    /// Returns the name and password, if they are given.
    pub(super) fn read(self) -> Result<Option<(String, String)>> {
        let password = secret(self.password, self.password_file.as_deref())?;
        match (self.user, password) {
            (Some(user), Some(password)) => Ok(Some((user, password))),
            (None, None) => Ok(None),
            (Some(_), None) => Err(wrong(
                "--user needs --password or --password-file".to_owned(),
            )),
            (None, Some(_)) => Err(wrong("--password needs --user".to_owned())),
        }
    }

    /// Returns the name and password, and fails if they are not given. On a terminal it asks for a
    /// missing password.
    pub(super) fn required(mut self) -> Result<(String, String)> {
        if let (Some(user), None, None) = (&self.user, &self.password, &self.password_file)
            && is_interactive()
        {
            self.password = Some(prompt_password(&format!("Password for {user}: "))?);
        }
        let message = "the user is missing: set --user, and --password or --password-file";
        self.read()?.ok_or_else(|| wrong(message.to_owned()))
    }
}

#[derive(Args)]
pub(super) struct NewPassword {
    /// A file with the new password, or - for standard input [default: ask on the terminal]
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
}

impl NewPassword {
    /// Returns the new password of `user`. Fails if it is too short or too long.
    pub(super) fn read(self, user: &str) -> Result<String> {
        let password = match self.new_password_file.as_deref() {
            Some(file) if file == Path::new("-") => first_line_of_input()?,
            Some(file) => secret(None, Some(file))?.unwrap_or_default(),
            None if is_interactive() => {
                let typed = prompt_password(&format!("New password for {user}: "))?;
                if typed != prompt_password("Enter it again: ")? {
                    return Err(wrong("the passwords differ".to_owned()));
                }
                typed
            }
            None => {
                return Err(wrong(
                    "the new password is missing: set --new-password-file".to_owned(),
                ));
            }
        };
        if password.chars().count() < MIN_PASSWORD_CHARACTERS || password.len() > MAX_PASSWORD_BYTES
        {
            return Err(wrong(format!(
                "a password needs at least {MIN_PASSWORD_CHARACTERS} characters and at most {MAX_PASSWORD_BYTES} bytes"
            )));
        }
        Ok(password)
    }
}

/// Whether someone would see a question and could answer it.
pub(super) fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Writes a question to standard error, and reads a line from standard input.
pub(super) fn prompt(question: &str) -> std::io::Result<String> {
    std::io::stderr().write_all(printable_lines(question).as_bytes())?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn first_line_of_input() -> Result<String> {
    // Whoever types the line does not end the input.
    if std::io::stdin().is_terminal() {
        return prompt("").map_err(unreadable);
    }
    let input = TextFile::of_standard_input()?;
    let line = input.text()?.lines().next().unwrap_or_default();
    Ok(line.trim_end_matches('\r').to_owned())
}

fn prompt_password(question: &str) -> Result<String> {
    without_echo(|| prompt(question)).map_err(unreadable)
}

fn unreadable(error: std::io::Error) -> Error {
    wrong(format!("cannot read the password: {error}"))
}

/// Returns a secret, or the content of its file without the newline at the end.
pub(super) fn secret(given: Option<String>, file: Option<&Path>) -> Result<Option<String>> {
    let (None, Some(file)) = (&given, file) else {
        return Ok(given);
    };
    let content = TextFile::read(file)?;
    match content.text()?.trim_end_matches(['\r', '\n']) {
        "" => Err(wrong(format!("{} is empty", file.display()))),
        text => Ok(Some(text.to_owned())),
    }
}

fn wrong(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(user: Option<&str>, password: Option<&str>, file: Option<&Path>) -> Login {
        Login {
            user: user.map(str::to_owned),
            password: password.map(str::to_owned),
            password_file: file.map(Path::to_owned),
        }
    }

    #[test]
    fn passwords_come_from_flags_or_files() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("password");
        std::fs::write(&file, "of the file \n").unwrap();
        let read = |user, password, file| login(user, password, file).read().unwrap();
        let pair = |password: &str| Some(("ann".to_owned(), password.to_owned()));
        assert_eq!(read(Some("ann"), None, Some(&file)), pair("of the file "));
        assert_eq!(read(Some("ann"), Some("x"), Some(&file)), pair("x"));
        assert_eq!(read(None, None, None), None);
        std::fs::write(&file, "\n").unwrap();
        for (user, password, file) in [
            (Some("ann"), None, None),
            (None, Some("x"), None),
            (Some("ann"), None, Some(&*file)),
            (Some("ann"), None, Some(directory.path())),
        ] {
            assert!(login(user, password, file).read().is_err());
        }
    }
}
