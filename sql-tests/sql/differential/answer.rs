//! Sends statements to a server and decodes the complete answers.

use std::fmt::Write;
use std::time::Duration;

use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::harness::wire::{self, Login, message, read_message};

/// The time limit for an answer. The time limit for statements is shorter.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The maximum number of rows in the output.
const SHOWN_MAX: usize = 12;

pub(super) struct Session {
    stream: BufReader<TcpStream>,
}

/// The protocol by which a statement is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Simple,
    Extended,
    /// The extended protocol, with constants replaced by parameters.
    Parameters,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Answer {
    /// The types of the parameters, if they were requested.
    pub(super) parameters: Vec<u32>,
    /// The name of each column, with the oid and the modifier of its type.
    pub(super) columns: Vec<(String, u32, i32)>,
    pub(super) rows: Vec<Vec<Option<String>>>,
    pub(super) tags: Vec<String>,
    /// The SQLSTATE and the message.
    pub(super) error: Option<(String, String)>,
}

impl Session {
    pub(super) async fn open(port: u16, login: &Login) -> Result<Session, String> {
        let mut stream = BufReader::new(wire::connect(port).await?);
        wire::authenticate(&mut stream, login).await?;
        Ok(Session { stream })
    }

    /// Runs a statement. Fails only if the connection is lost or there is no
    /// answer in time.
    pub(super) async fn run(
        &mut self,
        sql: &str,
        protocol: Protocol,
        parameters: &[String],
    ) -> Result<Answer, String> {
        let text = [sql.as_bytes(), b"\0"].concat();
        let parse = || message(b'P', &[b"\0", &text[..], &[0, 0]].concat());
        let execute = || [message(b'E', &[0; 5]), message(b'S', b"")].concat();
        let bytes = match protocol {
            Protocol::Simple => message(b'Q', &text),
            Protocol::Extended => {
                let described = [bind(parameters), message(b'D', b"P\0")].concat();
                [parse(), described, execute()].concat()
            }
            Protocol::Parameters => {
                let described = [message(b'D', b"S\0"), bind(parameters)].concat();
                [parse(), described, execute()].concat()
            }
        };
        let sent = self.stream.write_all(&bytes).await;
        sent.map_err(|error| format!("the connection broke: {error}"))?;
        match tokio::time::timeout(ANSWER_MAX, self.answer()).await {
            Ok(answer) => answer.map_err(|error| format!("the connection broke: {error}")),
            Err(_) => Err("no answer".to_owned()),
        }
    }

    async fn answer(&mut self) -> std::io::Result<Answer> {
        let mut answer = Answer::default();
        loop {
            let (tag, body) = read_message(&mut self.stream).await?;
            match tag {
                b't' => answer.parameters = oids(&body),
                b'T' => answer.columns = described(&body),
                b'D' => answer.rows.push(row(&body)),
                b'C' => answer.tags.push(text_at(&body, 0)),
                b'E' => answer.error = Some((field(&body, b'C'), field(&body, b'M'))),
                b'Z' => return Ok(answer),
                _ => {}
            }
        }
    }
}

impl Answer {
    pub(super) fn code(&self) -> &str {
        self.error.as_ref().map_or("", |(code, _)| code)
    }

    /// Whether the statement has neither returned nor written a row, like `UPDATE 0`.
    fn has_touched_no_row(&self) -> bool {
        self.rows.is_empty() && self.tags.iter().all(|tag| tag.ends_with(" 0"))
    }

    /// Describes the difference between two answers in a few words. Returns
    /// `None` if they are equal.
    pub(super) fn difference(&self, theirs: &Answer, ordered: bool) -> Option<String> {
        match (self.code(), theirs.code()) {
            ("", "") => {}
            (ours, theirs) if ours == theirs => return None,
            // If several values are invalid, the order of evaluation determines
            // which error is reported.
            (ours, theirs) if ours.starts_with("22") && theirs.starts_with("22") => return None,
            // PostgreSQL evaluates constant expressions when it plans a query,
            // but here they are only evaluated for a row.
            ("", theirs) if theirs.starts_with("22") && self.has_touched_no_row() => return None,
            (ours, theirs) => return Some(format!("error {ours} for {theirs}")),
        }
        let sorted = |answer: &Answer| {
            let mut rows = answer.rows.clone();
            if !ordered {
                rows.sort();
            }
            rows
        };
        if self.parameters != theirs.parameters {
            Some("types of parameters".to_owned())
        } else if self.columns.len() != theirs.columns.len() {
            Some("number of columns".to_owned())
        } else if sorted(self) != sorted(theirs) {
            Some(if self.rows.len() == theirs.rows.len() {
                "values".to_owned()
            } else {
                "number of rows".to_owned()
            })
        } else if self.columns != theirs.columns {
            let by = |position: usize| {
                let ours = &self.columns[position];
                let theirs = &theirs.columns[position];
                match (ours.0 == theirs.0, ours.1 == theirs.1) {
                    (true, true) => "type modifier",
                    (_, false) => "type",
                    (false, _) => "name",
                }
            };
            let position =
                (0..self.columns.len()).find(|at| self.columns[*at] != theirs.columns[*at]);
            position.map(|position| format!("{} of a column", by(position)))
        } else {
            (self.tags != theirs.tags).then(|| "command tag".to_owned())
        }
    }

    /// Formats the answer for the output of the test.
    pub(super) fn shown(&self) -> String {
        let mut out = String::new();
        if let Some((code, text)) = &self.error {
            let _ = write!(out, "ERROR {code} {text}");
            return out;
        }
        if !self.parameters.is_empty() {
            let _ = write!(out, "parameters {:?} ", self.parameters);
        }
        let columns = self
            .columns
            .iter()
            .map(|(name, oid, modifier)| match modifier {
                -1 => format!("{name} {oid}"),
                modifier => format!("{name} {oid}({modifier})"),
            });
        let columns: Vec<String> = columns.collect();
        let _ = write!(out, "{} [{}]", self.tags.join(", "), columns.join(", "));
        for row in self.rows.iter().take(SHOWN_MAX) {
            let values = row.iter().map(|value| value.as_deref().unwrap_or("NULL"));
            let _ = write!(out, " ({})", values.collect::<Vec<_>>().join(" | "));
        }
        if self.rows.len() > SHOWN_MAX {
            let _ = write!(out, " … {} rows", self.rows.len());
        }
        out
    }
}

/// Returns a Bind message for the unnamed statement, with all parameters in
/// text format.
fn bind(parameters: &[String]) -> Vec<u8> {
    let mut body = vec![0; 4];
    body.extend((parameters.len() as u16).to_be_bytes());
    for parameter in parameters {
        body.extend((parameter.len() as u32).to_be_bytes());
        body.extend(parameter.as_bytes());
    }
    body.extend([0, 0]);
    message(b'B', &body)
}

fn oids(body: &[u8]) -> Vec<u32> {
    let count = usize::from(u16::from_be_bytes(number(body, 0)));
    let positions = (0..count).map(|position| 2 + 4 * position);
    positions.map(|at| type_at(body, at)).collect()
}

/// Reads the oid of a type. All types of extensions count as one, since their oids differ between servers.
fn type_at(body: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(number(body, at)).min(pyql_types::packed::Kind::Vector.oid())
}

/// Reads a text that ends with a zero byte.
fn text_at(body: &[u8], at: usize) -> String {
    let bytes = body[at..].split(|byte| *byte == 0).next();
    String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
}

fn number<const N: usize>(body: &[u8], at: usize) -> [u8; N] {
    let bytes = body.get(at..at + N).and_then(|bytes| bytes.try_into().ok());
    bytes.expect("the message is whole")
}

fn described(body: &[u8]) -> Vec<(String, u32, i32)> {
    let mut at = 2;
    let columns = (0..u16::from_be_bytes(number(body, 0))).map(|_| {
        let name = text_at(body, at);
        at += name.len() + 1;
        let oid = type_at(body, at + 6);
        let modifier = i32::from_be_bytes(number(body, at + 12));
        at += 18;
        (name, oid, modifier)
    });
    columns.collect()
}

fn row(body: &[u8]) -> Vec<Option<String>> {
    let mut at = 2;
    let values = (0..u16::from_be_bytes(number(body, 0))).map(|_| {
        let length = usize::try_from(i32::from_be_bytes(number(body, at))).ok();
        at += 4;
        let value = &body[at..at + length.unwrap_or(0)];
        at += value.len();
        length.map(|_| String::from_utf8_lossy(value).into_owned())
    });
    values.collect()
}

/// Returns a field of an ErrorResponse.
fn field(body: &[u8], wanted: u8) -> String {
    let mut fields = body.split(|byte| *byte == 0);
    let found = fields.find(|field| field.first() == Some(&wanted));
    found.map_or_else(String::new, |field| {
        String::from_utf8_lossy(&field[1..]).into_owned()
    })
}

#[test]
fn write_that_only_postgresql_refuses_is_a_difference() {
    let overflow = Answer {
        error: Some(("22003".to_owned(), "integer out of range".to_owned())),
        ..Answer::default()
    };
    for (tag, differs) in [
        ("UPDATE 0", false),
        ("UPDATE 10", true),
        ("INSERT 0 1", true),
    ] {
        let ours = Answer {
            tags: vec![tag.to_owned()],
            ..Answer::default()
        };
        assert_eq!(
            ours.difference(&overflow, false).is_some(),
            differs,
            "{tag}"
        );
    }
}
