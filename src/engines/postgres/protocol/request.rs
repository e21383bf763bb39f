//! What a client sends: a simple query, or a pipeline of statements.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use postgres_protocol::message::frontend::{self, BindError};
use postgres_protocol::{IsNull, Oid};

use super::Column;

const TEXT_FORMAT: i16 = 0;
const BINARY_FORMAT: i16 = 1;

/// The value of a statement's parameter.
pub(crate) enum Parameter {
    Binary(Vec<u8>),
    /// `None` is NULL.
    Text(Option<String>),
}

impl Parameter {
    pub(crate) fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Parameter::Binary(bytes) => Some(bytes),
            Parameter::Text(text) => text.as_ref().map(String::as_bytes),
        }
    }

    fn format(&self) -> i16 {
        match self {
            Parameter::Binary(_) => BINARY_FORMAT,
            Parameter::Text(_) => TEXT_FORMAT,
        }
    }
}

/// A prepared statement. Once all clones are dropped, the next pipeline closes it on the server.
#[derive(Clone)]
pub(crate) struct Statement(pub(super) Arc<Prepared>);

pub(super) struct Prepared {
    pub(super) name: StatementName,
    pub(super) declared: Vec<Oid>,
    pub(super) columns: Arc<[Column]>,
}

/// The name of a statement that may exist on the server.
pub(super) struct StatementName {
    pub(super) text: String,
    /// The names that its connection has to close.
    pub(super) unused: Arc<Mutex<Vec<String>>>,
}

impl Drop for StatementName {
    fn drop(&mut self) {
        self.unused.lock().push(std::mem::take(&mut self.text));
    }
}

impl Statement {
    /// The types of parameters with which it was prepared.
    pub(crate) fn declared(&self) -> &[Oid] {
        &self.0.declared
    }

    pub(crate) fn columns(&self) -> &[Column] {
        &self.0.columns
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Protocol {
    Simple,
    Extended,
}

/// Messages that the server answers together.
pub(crate) struct Request {
    pub(super) protocol: Protocol,
    /// An error if a message cannot be encoded, in which case none is sent.
    pub(super) messages: io::Result<BytesMut>,
    /// The columns of each statement of a pipeline, as far as they are known.
    pub(super) columns: Vec<Arc<[Column]>>,
}

impl Request {
    /// Statements without parameters, whose values come as text.
    pub(crate) fn simple(sql: &str) -> Request {
        let mut request = Request::pipeline();
        request.protocol = Protocol::Simple;
        request.add(|out| frontend::query(sql, out));
        request
    }

    /// An empty pipeline. Its values come in the binary format.
    ///
    /// Whatever its size, it ends with one Sync. So its statements form one transaction unless they
    /// begin or end one themselves, and after an error the server skips the rest, even COMMIT. A
    /// transaction that BEGIN has opened stays open for later requests.
    pub(crate) fn pipeline() -> Request {
        Request {
            protocol: Protocol::Extended,
            messages: Ok(BytesMut::new()),
            columns: Vec::new(),
        }
    }

    /// Adds a prepared statement to a pipeline.
    pub(crate) fn execute(mut self, statement: &Statement, parameters: &[Parameter]) -> Request {
        self.columns.push(statement.0.columns.clone());
        self.add(|out| {
            bind(&statement.0.name.text, parameters, out)?;
            frontend::execute("", 0, out)
        });
        self
    }

    /// Adds a statement that is planned for this one execution.
    pub(crate) fn execute_once(
        mut self,
        sql: &str,
        types: &[Oid],
        parameters: &[Parameter],
    ) -> Request {
        self.columns.push(Arc::default());
        self.add(|out| {
            frontend::parse("", sql, types.iter().copied(), out)?;
            bind("", parameters, out)?;
            frontend::describe(b'P', "", out)?;
            frontend::execute("", 0, out)
        });
        self
    }

    pub(super) fn prepare(name: &str, sql: &str, types: &[Oid]) -> Request {
        let mut request = Request::pipeline();
        request.add(|out| {
            frontend::parse(name, sql, types.iter().copied(), out)?;
            frontend::describe(b'S', name, out)
        });
        request
    }

    fn add(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) {
        if let Ok(out) = &mut self.messages
            && let Err(error) = write(out)
        {
            self.messages = Err(error);
        }
    }
}

fn bind(statement: &str, parameters: &[Parameter], out: &mut BytesMut) -> io::Result<()> {
    let formats = parameters.iter().map(Parameter::format);
    let write = |parameter: &Parameter, out: &mut BytesMut| {
        let Some(bytes) = parameter.as_bytes() else {
            return Ok(IsNull::Yes);
        };
        out.extend_from_slice(bytes);
        Ok(IsNull::No)
    };
    let results = [BINARY_FORMAT];
    let bound = frontend::bind("", statement, formats, parameters, write, results, out);
    bound.map_err(|error| match error {
        BindError::Conversion(error) => io::Error::other(error),
        BindError::Serialization(error) => error,
    })
}
