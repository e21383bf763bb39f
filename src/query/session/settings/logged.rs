//! The kinds of statements that `log_statement` selects.

/// The values of `log_statement`. Each logs what the previous one does, and more.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub enum LoggedStatements {
    /// Logs no statement because of its kind.
    None,
    /// Logs CREATE, ALTER, DROP and similar statements.
    Ddl,
    /// Also logs statements that write rows.
    Mod,
    /// Also logs queries and all other statements.
    All,
}

impl LoggedStatements {
    /// The values as SET accepts them, in the order of the variants.
    pub const NAMES: [&str; 4] = ["none", "ddl", "mod", "all"];

    pub(super) fn named(name: &str) -> LoggedStatements {
        match name {
            "ddl" => LoggedStatements::Ddl,
            "mod" => LoggedStatements::Mod,
            "all" => LoggedStatements::All,
            _ => LoggedStatements::None,
        }
    }
}
