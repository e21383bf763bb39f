//! A client that names its prepared statements, as drivers do but do not expose.

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::wire::{Login, authenticate, connect, message, read_message};

/// A connection on which each request ends with ReadyForQuery.
pub(crate) struct Conversation(TcpStream);

/// What a request has returned.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    /// The SQLSTATE of its error.
    pub(crate) error: Option<String>,
    pub(crate) parameter_count: usize,
    pub(crate) columns: Vec<Column>,
    /// The values as text.
    pub(crate) rows: Vec<Vec<Option<String>>>,
}

/// A field of RowDescription.
#[derive(Debug)]
pub(crate) struct Column {
    pub(crate) table: u32,
    pub(crate) attribute: u16,
    pub(crate) ty: u32,
}

impl Answer {
    /// The SQLSTATE, or else all values, separated by blanks.
    pub(crate) fn text(&self) -> String {
        let values = self.rows.iter().flatten();
        let values: Vec<_> = values
            .map(|value| value.as_deref().unwrap_or("NULL"))
            .collect();
        self.error.clone().unwrap_or_else(|| values.join(" "))
    }
}

impl Conversation {
    pub(crate) async fn open(port: u16, login: &Login) -> Conversation {
        let mut stream = connect(port).await.expect("the server listens");
        authenticate(&mut stream, login)
            .await
            .expect("the user can log in");
        Conversation(stream)
    }

    /// Sends a simple query.
    pub(crate) async fn query(&mut self, sql: &str) -> Answer {
        self.exchange(&message(b'Q', format!("{sql}\0").as_bytes()))
            .await
    }

    /// Sends Parse and Describe.
    pub(crate) async fn parse(&mut self, name: &str, sql: &str) -> Answer {
        let parse = message(b'P', format!("{name}\0{sql}\0\0\0").as_bytes());
        let describe = message(b'D', format!("S{name}\0").as_bytes());
        self.exchange(&[parse, describe, message(b'S', &[])].concat())
            .await
    }

    /// Sends Bind and Execute.
    pub(crate) async fn bind(&mut self, name: &str, values: &[Option<String>]) -> Answer {
        let mut body = format!("\0{name}\0\0\0").into_bytes();
        body.extend((values.len() as u16).to_be_bytes());
        for value in values {
            body.extend(
                value
                    .as_ref()
                    .map_or(-1, |text| text.len() as i32)
                    .to_be_bytes(),
            );
            body.extend(value.iter().flat_map(|text| text.bytes()));
        }
        body.extend([0, 0]);
        let request = [
            message(b'B', &body),
            message(b'E', &[0; 5]),
            message(b'S', &[]),
        ];
        self.exchange(&request.concat()).await
    }

    /// Sends Close for a statement.
    pub(crate) async fn close(&mut self, name: &str) -> Answer {
        let close = message(b'C', format!("S{name}\0").as_bytes());
        self.exchange(&[close, message(b'S', &[])].concat()).await
    }

    async fn exchange(&mut self, request: &[u8]) -> Answer {
        self.0.write_all(request).await.expect("the server reads");
        let mut answer = Answer::default();
        loop {
            let (tag, body) = read_message(&mut self.0).await.expect("the server answers");
            match tag {
                b'Z' => return answer,
                b't' => answer.parameter_count = body.len() / 4,
                b'T' => answer.columns = columns(&body[2..]),
                b'D' => answer.rows.push(values(&body[2..])),
                b'E' => {
                    let fields = String::from_utf8_lossy(&body);
                    let state = fields.split('\0').find_map(|field| field.strip_prefix('C'));
                    answer.error = state.map(str::to_owned);
                }
                _ => {}
            }
        }
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (first, rest) = bytes.split_first_chunk().expect("the message is whole");
    *bytes = rest;
    *first
}

fn columns(mut bytes: &[u8]) -> Vec<Column> {
    let mut columns = Vec::new();
    while let Some(end) = bytes.iter().position(|byte| *byte == 0) {
        bytes = &bytes[end + 1..];
        columns.push(Column {
            table: u32::from_be_bytes(take(&mut bytes)),
            attribute: u16::from_be_bytes(take(&mut bytes)),
            ty: u32::from_be_bytes(take(&mut bytes)),
        });
        take::<8>(&mut bytes);
    }
    columns
}

fn values(mut bytes: &[u8]) -> Vec<Option<String>> {
    let mut values = Vec::new();
    while !bytes.is_empty() {
        let length = usize::try_from(i32::from_be_bytes(take(&mut bytes))).ok();
        let value = length.and_then(|length| bytes.split_off(..length));
        values.push(value.map(|value| String::from_utf8_lossy(value).into_owned()));
    }
    values
}
