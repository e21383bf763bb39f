//! The body of DO or of a routine. Its statements and expressions stay text until they run, since
//! each may use what those before it have created.

use pyql_catalog::collation::Collation;
use std::sync::Arc;

use pyql_base::error::{Error, ErrorCause, Result, SqlState};
use pyql_types::Type;

use super::call_stack::Position;

/// The parsed body of a routine.
#[derive(Clone, Debug, PartialEq)]
pub struct Body {
    /// The outermost block.
    pub block: Block,
    /// How ambiguous names are resolved: `#variable_conflict`.
    pub conflict: Conflict,
}

/// How a name is resolved that is both a variable and a column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Conflict {
    /// The name is rejected as ambiguous.
    Error,
    /// `use_variable`: the variable wins.
    Variable,
    /// `use_column`: the column wins.
    Column,
    /// No such name occurs, since the statement is stored text that was bound before. It refers to
    /// parameters by their numbers, and to all else regardless of the search path.
    Bound,
}

/// DECLARE … BEGIN … EXCEPTION … END.
#[derive(Clone, Debug, PartialEq)]
pub struct Block {
    /// The name in `<<label>>`.
    pub label: Option<String>,
    /// The variables after `DECLARE`.
    pub declarations: Vec<Declaration>,
    /// The statements after `BEGIN`.
    pub steps: Vec<Step>,
    /// The `WHEN` clauses after `EXCEPTION`.
    pub handlers: Vec<Handler>,
}

/// `name [CONSTANT] type [NOT NULL] [:= default]`.
#[derive(Clone, Debug, PartialEq)]
pub struct Declaration {
    /// The name of the variable.
    pub name: String,
    /// The type as it was written.
    pub ty: DeclaredType,
    /// `CONSTANT`: assignments are rejected.
    pub is_constant: bool,
    /// `NOT NULL`: assigning NULL fails.
    pub not_null: bool,
    /// The initial value, if one is given.
    pub default: Option<Query>,
}

/// The type of a variable.
#[derive(Clone, Debug, PartialEq)]
pub enum DeclaredType {
    /// The type of the only column of a query, which is not run. The first of the queries that can
    /// be planned is used.
    Column(Vec<Query>),
    /// The columns of such a query, and a query whose only column has their composite type.
    Row(Vec<Query>, Query),
    /// `record`, which takes the type of each assigned row.
    Record,
    /// ALIAS FOR another variable.
    Alias(String),
    /// `refcursor`, for a cursor with this query.
    Cursor(Arc<BoundCursor>),
}

/// CURSOR … FOR.
#[derive(Debug, PartialEq)]
pub struct BoundCursor {
    /// `None` if neither SCROLL nor NO SCROLL was specified.
    pub scroll: Option<bool>,
    /// The parameters that `OPEN` supplies.
    pub parameters: Vec<Declaration>,
    /// The SQL of the query.
    pub query: String,
}

/// What a statement does with the cursor that a variable names.
#[derive(Clone, Debug, PartialEq)]
pub enum CursorAction {
    /// `OPEN cursor (arguments)`, for a cursor that was declared with its query.
    OpenBound(Vec<Argument>),
    /// OPEN … FOR, with or without SCROLL.
    Open(Option<bool>, StatementSource),
    /// FETCH, or MOVE if it has no targets.
    Fetch(Direction, Query, Vec<VariablePath>),
    /// `CLOSE cursor`.
    Close,
}

/// How the count of FETCH or MOVE is interpreted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Direction {
    /// So many rows towards the end.
    Forward,
    /// So many rows towards the start.
    Backward,
    /// The row with this number; a negative number counts from the end.
    Absolute,
    /// The row at this distance from the current row.
    Relative,
}

/// An argument of a cursor, with the name of its parameter if it is passed by name.
pub type Argument = (Option<String>, Query);

/// `WHEN conditions THEN steps`, after `EXCEPTION`.
#[derive(Clone, Debug, PartialEq)]
pub struct Handler {
    /// The SQLSTATEs that the handler catches; `None` stands for OTHERS.
    pub conditions: Vec<Option<SqlState>>,
    /// The statements after `THEN`.
    pub steps: Vec<Step>,
}

/// One statement of PL/pgSQL.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// The source position of the next step.
    At(Arc<Position>),
    /// A nested `BEGIN … END`.
    Block(Block),
    /// A statement, and where its first row goes.
    Run(StatementSource, Option<Destination>),
    /// `PERFORM`, which runs a query and discards its rows.
    Perform(Query),
    /// `target := value`.
    Assign {
        /// The variable, or the field of a variable, that is assigned.
        target: VariablePath,
        /// The subscripts, if an element of the target is assigned.
        subscripts: Vec<Query>,
        /// The field of that element, if only this is assigned.
        field: Option<String>,
        /// The right side of the assignment.
        value: Query,
    },
    /// IF or CASE. A CASE without `otherwise` fails if no branch matches.
    Choose {
        /// The value of a simple CASE, which its conditions know as [`CASE_OPERAND`].
        operand: Option<Query>,
        /// Each condition, with the statements after its `THEN`.
        branches: Vec<(Query, Vec<Step>)>,
        /// The statements after `ELSE`.
        otherwise: Option<Vec<Step>>,
    },
    /// `… LOOP steps END LOOP`.
    Loop {
        /// The name in `<<label>>`.
        label: Option<String>,
        /// What the loop iterates over.
        kind: Loop,
        /// The body of the loop.
        steps: Vec<Step>,
    },
    /// EXIT or CONTINUE, with its WHEN condition.
    Jump(Jump, Option<Query>),
    /// `RETURN`, with its value if it has one.
    Return(Option<Query>),
    /// `RETURN NEXT`, which adds a row to the result. Without a value it adds the output
    /// parameters.
    ReturnNext(Option<Query>),
    /// RETURN QUERY, or the last statement of a routine in SQL.
    ReturnRows(StatementSource),
    /// `RAISE`, which reports a message or an error.
    Raise(Raise),
    /// RAISE alone, in a handler.
    RaiseAgain,
    /// `ASSERT condition, message`.
    Assert {
        /// The condition that must be true.
        condition: Query,
        /// The error message; `None` for the default message.
        message: Option<Query>,
    },
    /// GET DIAGNOSTICS, with the names of the items in lower case.
    Diagnostics(Vec<(VariablePath, &'static str)>),
    /// `OPEN`, `FETCH`, `MOVE` or `CLOSE` on a cursor variable.
    Cursor(VariablePath, CursorAction),
    /// COMMIT or ROLLBACK.
    EndTransaction {
        /// True for `COMMIT`, false for `ROLLBACK`.
        commits: bool,
        /// `AND CHAIN`: a new transaction with the same modes starts at once.
        and_chain: bool,
    },
}

/// Where the SQL of a step comes from.
#[derive(Clone, Debug, PartialEq)]
pub enum StatementSource {
    /// Static SQL, as it is written in the body.
    Written(String),
    /// EXECUTE … USING.
    Computed {
        /// The expression that yields the SQL.
        text: Query,
        /// The values after `USING`, for `$1`, `$2` and so on.
        parameters: Vec<Query>,
    },
}

/// `INTO [STRICT] targets`.
#[derive(Clone, Debug, PartialEq)]
pub struct Destination {
    /// One variable for each column, or a single record.
    pub targets: Vec<VariablePath>,
    /// Whether there must be exactly one row.
    pub is_strict: bool,
}

/// The header of a loop.
#[derive(Clone, Debug, PartialEq)]
pub enum Loop {
    /// A plain `LOOP`, without a condition.
    Endless,
    /// `WHILE condition LOOP`.
    While(Query),
    /// `FOR variable IN first .. last BY step LOOP`.
    Integers {
        /// The counter, which the loop declares.
        variable: String,
        /// `REVERSE`: the loop counts down.
        is_reverse: bool,
        /// The first and the last value, and the step.
        bounds: [Query; 3],
    },
    /// `FOR targets IN query LOOP`.
    Rows(Vec<VariablePath>, StatementSource),
    /// FOREACH over the elements of an array, or over its slices with this many dimensions.
    Elements(Vec<VariablePath>, Query, usize),
    /// FOR over the rows of a bound cursor. It declares a record for them.
    Cursor {
        /// The name of the loop variable.
        record: String,
        /// The variable of the bound cursor.
        cursor: VariablePath,
        /// The values of the cursor's parameters.
        arguments: Vec<Argument>,
    },
}

/// A transfer of control, with the label of the loop or block if one is named.
#[derive(Clone, Debug, PartialEq)]
pub enum Jump {
    /// `EXIT`: leaves the loop or block.
    Exit(Option<String>),
    /// `CONTINUE`: starts the next iteration.
    Continue(Option<String>),
    /// `RETURN`: leaves the routine.
    Return,
}

/// `RAISE level 'format', arguments USING options`.
#[derive(Clone, Debug, PartialEq)]
pub struct Raise {
    /// The severity in lower case, such as `notice`.
    pub level: &'static str,
    /// The error code, if a condition name or `SQLSTATE` is given.
    pub state: Option<SqlState>,
    /// The parts of the message before, between and after the arguments.
    pub format: Vec<String>,
    /// One value for each `%` in the format.
    pub arguments: Vec<Query>,
    /// What follows USING, with names in lower case.
    pub options: Vec<(&'static str, Query)>,
}

/// The text of a SELECT. Each expression is stored as the one that computes it.
pub type Query = String;

/// The name of a variable, or of a variable and its field. A label may come before either.
pub type VariablePath = Vec<String>;

/// The name of the variable that holds the operand of a simple CASE. No script declares it by
/// accident.
pub const CASE_OPERAND: &str = "pyql case operand";

/// The prefix of the variables that hold transition tables. A blank and the table's name follow
/// it.
pub const TRANSITION: &str = "pyql transition table";

/// A name that a statement of a script can use, and the type of the parameter that it stands for.
#[derive(Clone, Debug, PartialEq)]
pub struct VisibleVariable {
    /// The name, with its qualifiers.
    pub path: VariablePath,
    /// The type of the variable.
    pub ty: Type,
    /// The collation by which the variable is compared.
    pub collation: Collation,
    /// What happens if a column has the same name.
    pub conflict: Conflict,
}

impl Block {
    /// Calls `visit` with each statement of the block, at any depth.
    pub fn each_step<'a>(&'a self, visit: &mut dyn FnMut(&'a Step)) {
        let handlers = self.handlers.iter().flat_map(|handler| &handler.steps);
        for step in self.steps.iter().chain(handlers) {
            step.with_inner(visit);
        }
    }

    /// The default expressions of the block's own declarations.
    pub fn defaults(&self) -> impl Iterator<Item = &String> {
        self.declarations
            .iter()
            .flat_map(|declaration| &declaration.default)
    }
}

impl Step {
    fn with_inner<'a>(&'a self, visit: &mut dyn FnMut(&'a Step)) {
        visit(self);
        match self {
            Step::Block(block) => block.each_step(visit),
            Step::Choose {
                branches,
                otherwise,
                ..
            } => {
                let all = branches.iter().map(|branch| &branch.1).chain(otherwise);
                all.flatten().for_each(|step| step.with_inner(visit));
            }
            Step::Loop { steps, .. } => steps.iter().for_each(|step| step.with_inner(visit)),
            _ => {}
        }
    }

    /// The SQL statement that the step runs, other than its expressions.
    pub fn source(&self) -> Option<&StatementSource> {
        match self {
            Step::Run(source, _)
            | Step::ReturnRows(source)
            | Step::Loop {
                kind: Loop::Rows(_, source),
                ..
            } => Some(source),
            _ => None,
        }
    }

    /// The name of the statement in a call stack.
    pub fn kind(&self) -> &'static str {
        match self {
            Step::At(_) | Step::Block(_) => "statement block",
            Step::Run(StatementSource::Written(_), _) => "SQL statement",
            Step::Run(..) => "EXECUTE",
            Step::Perform(_) => "PERFORM",
            Step::Assign { .. } => "assignment",
            Step::Choose { .. } => "IF",
            Step::Loop { kind, .. } => match kind {
                Loop::Endless => "LOOP",
                Loop::While(_) => "WHILE",
                Loop::Integers { .. } => "FOR with integer loop variable",
                Loop::Rows(_, StatementSource::Written(_)) => "FOR over SELECT rows",
                Loop::Rows(..) => "FOR over EXECUTE statement",
                Loop::Elements(..) => "FOREACH over array",
                Loop::Cursor { .. } => "FOR over cursor",
            },
            Step::Jump(Jump::Continue(_), _) => "CONTINUE",
            Step::Jump(..) => "EXIT",
            Step::Return(_) => "RETURN",
            Step::ReturnNext(_) => "RETURN NEXT",
            Step::ReturnRows(_) => "RETURN QUERY",
            Step::Raise(_) | Step::RaiseAgain => "RAISE",
            Step::Assert { .. } => "ASSERT",
            Step::Diagnostics(_) => "GET DIAGNOSTICS",
            Step::Cursor(_, CursorAction::Fetch(.., targets)) if targets.is_empty() => "MOVE",
            Step::Cursor(_, CursorAction::Fetch(..)) => "FETCH",
            Step::Cursor(_, CursorAction::Close) => "CLOSE",
            Step::Cursor(..) => "OPEN",
            Step::EndTransaction { commits: true, .. } => "COMMIT",
            Step::EndTransaction { .. } => "ROLLBACK",
        }
    }

    /// Whether the step uses a cursor or ends the transaction.
    pub fn changes_session(&self) -> bool {
        match self {
            Step::Loop { kind, .. } => matches!(kind, Loop::Cursor { .. }),
            _ => matches!(self, Step::Cursor(..) | Step::EndTransaction { .. }),
        }
    }

    /// The step's own expressions, unless it [changes the session](Step::changes_session).
    pub fn queries(&self) -> Vec<&Query> {
        match self {
            Step::Block(block) => block.defaults().collect(),
            Step::Perform(query) => vec![query],
            Step::Assign {
                subscripts, value, ..
            } => subscripts.iter().chain([value]).collect(),
            Step::Choose {
                operand, branches, ..
            } => operand
                .iter()
                .chain(branches.iter().map(|branch| &branch.0))
                .collect(),
            Step::Loop {
                kind: Loop::While(query) | Loop::Elements(_, query, _),
                ..
            } => vec![query],
            Step::Loop {
                kind: Loop::Integers { bounds, .. },
                ..
            } => bounds.iter().collect(),
            Step::Jump(_, query) | Step::Return(query) | Step::ReturnNext(query) => {
                query.iter().collect()
            }
            Step::Raise(raise) => raise
                .arguments
                .iter()
                .chain(raise.options.iter().map(|option| &option.1))
                .collect(),
            Step::Assert { condition, message } => message.iter().chain([condition]).collect(),
            Step::At(_)
            | Step::Run(..)
            | Step::ReturnRows(_)
            | Step::Loop { .. }
            | Step::RaiseAgain
            | Step::Cursor(..)
            | Step::EndTransaction { .. }
            | Step::Diagnostics(_) => Vec::new(),
        }
    }
}

impl BoundCursor {
    /// The expression for each parameter of the cursor with this name.
    pub fn in_order<'a>(&self, cursor: &str, arguments: &'a [Argument]) -> Result<Vec<&'a str>> {
        let refused = |message: String| Error::new(SqlState::SYNTAX_ERROR, message);
        let mut values: Vec<Option<&'a str>> = vec![None; self.parameters.len()];
        for (position, (name, value)) in arguments.iter().enumerate() {
            let at = match name {
                None => position,
                Some(name) => {
                    let at = self
                        .parameters
                        .iter()
                        .position(|parameter| parameter.name == *name);
                    at.ok_or_else(|| {
                        refused(format!(
                            "cursor \"{cursor}\" has no argument named \"{name}\""
                        ))
                    })?
                }
            };
            let Some(slot) = values.get_mut(at) else {
                return Err(refused(format!(
                    "too many arguments for cursor \"{cursor}\""
                )));
            };
            if slot.replace(value.as_str()).is_some() {
                return Err(refused(format!(
                    "value for parameter \"{}\" of cursor \"{cursor}\" specified more than once",
                    self.parameters[at].name
                )));
            }
        }
        let values: Option<Vec<&'a str>> = values.into_iter().collect();
        values.ok_or_else(|| refused(format!("not enough arguments for cursor \"{cursor}\"")))
    }
}

impl Handler {
    /// Whether the handler matches an error code or its class. `OTHERS` excludes `assert_failure`.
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
        .all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
    let code = if is_code {
        text.as_bytes().try_into().ok().map(SqlState)
    } else {
        None
    };
    code.or_else(|| SqlState::named(text)).ok_or_else(|| {
        let message = format!("unrecognized exception condition \"{text}\"");
        Error::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

/// The error for a field of a record that has no row yet.
pub fn not_assigned(record: &str) -> Error {
    Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("record \"{record}\" is not assigned yet"),
    )
}

/// The error `undefined_column` (42703) for a field of a record.
pub fn no_field(record: &str, field: &str) -> Error {
    Error::new(
        SqlState::UNDEFINED_COLUMN,
        format!("record \"{record}\" has no field \"{field}\""),
    )
    .caused_by(ErrorCause::NoField)
    .missing(field)
}
