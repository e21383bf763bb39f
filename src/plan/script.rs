//! The body of DO: PL/pgSQL without variables and loops. Its statements stay text until
//! they run, since each may use what those before it have created.

use crate::error::{Error, Result, SqlState};

/// BEGIN … EXCEPTION … END.
#[derive(Clone, Debug, PartialEq)]
pub struct Block {
    pub steps: Vec<Step>,
    pub handlers: Vec<Handler>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Handler {
    /// `None` stands for OTHERS.
    pub conditions: Vec<Option<SqlState>>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Block(Block),
    Sql(String),
    Perform(Text),
    Execute(Text),
    If {
        branches: Vec<(Text, Vec<Step>)>,
        otherwise: Vec<Step>,
    },
    Raise(Raise),
    /// RAISE alone, in a handler.
    RaiseAgain,
    Return,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Raise {
    /// In lower case, such as `notice`.
    pub level: &'static str,
    pub state: Option<SqlState>,
    /// The parts of the message before, between and after the arguments.
    pub format: Vec<String>,
    pub arguments: Vec<Text>,
    /// What follows USING, with names in lower case.
    pub options: Vec<(&'static str, Text)>,
}

/// An expression: what follows SELECT in the query that computes it.
pub type Text = Vec<Part>;

/// SQL, or one of the variables that every block has.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    Sql(String),
    Found,
    ErrorState,
    ErrorMessage,
}

impl Handler {
    pub fn catches(&self, state: SqlState) -> bool {
        self.conditions.iter().any(|condition| match condition {
            None => state != SqlState::ASSERT_FAILURE,
            Some(class) if class.0.ends_with(b"000") => class.class() == state.class(),
            Some(exact) => *exact == state,
        })
    }
}

/// Finds a condition by its name or code.
pub fn condition(text: &str) -> Result<SqlState> {
    let is_code = text
        .bytes()
        .all(|it| it.is_ascii_digit() || it.is_ascii_uppercase());
    let code = text
        .as_bytes()
        .try_into()
        .ok()
        .filter(|_| is_code)
        .map(SqlState);
    code.or_else(|| SqlState::named(text)).ok_or_else(|| {
        let message = format!("unrecognized exception condition \"{text}\"");
        Error::new(SqlState::UNDEFINED_OBJECT, message)
    })
}
