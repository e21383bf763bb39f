//! Files of SQL statements.

use std::path::Path;

use pyql_base::error::{Error, Result};
use pyql_base::text_file::TextFile;
use pyql_parser::parse::{Parsed, parse, statement_texts};

/// The commands of psql in which pg_dump encloses its output.
const DUMP_COMMANDS: [&str; 2] = ["\\restrict ", "\\unrestrict "];

/// The statements of a file. Errors name the file, and the line if it is known.
pub(crate) struct SqlFile {
    name: String,
    file: TextFile,
    /// The text with blanks in place of [`DUMP_COMMANDS`], so that its offsets are those of the file.
    sql: String,
}

impl SqlFile {
    pub(crate) fn read(path: &Path) -> Result<SqlFile> {
        let file = TextFile::read(path)?;
        let mut sql = String::new();
        for line in file.text()?.split_inclusive('\n') {
            if DUMP_COMMANDS.iter().any(|start| line.starts_with(start)) {
                sql += &" ".repeat(line.len());
            } else {
                sql += line;
            }
        }
        let name = path.display().to_string();
        Ok(SqlFile { name, file, sql })
    }

    /// Returns the text of each statement, whether or not it is valid.
    pub(crate) fn texts(&self) -> Result<Vec<&str>> {
        statement_texts(&self.sql).map_err(|error| self.locate(&error))
    }

    /// Parses the statements, and returns each with its position in the file.
    pub(crate) fn statements(&self) -> Result<Vec<(String, Parsed)>> {
        let statements = parse(&self.sql).map_err(|error| self.locate(&error))?;
        let mut offset = 0;
        let with_position = |parsed: Parsed| {
            let start = offset + self.sql[offset..].find(&parsed.text).unwrap_or(0);
            offset = self.sql.floor_char_boundary(start + parsed.text.len());
            (self.file.position(start), parsed)
        };
        Ok(statements.into_iter().map(with_position).collect())
    }

    fn locate(&self, error: &Error) -> Error {
        let place = match error.report().position {
            Some(position) => {
                let before = self.sql.chars().take(position.saturating_sub(1) as usize);
                self.file.position(before.map(char::len_utf8).sum())
            }
            None => self.name.clone(),
        };
        Error::new(error.state(), format!("{place}: {}", error.message()))
    }
}
