//! Decodes the messages of the output plugin `pgoutput`, in version 1.
//!
//! Source: PostgreSQL's documentation, "Logical Replication Message Formats".

use std::collections::HashMap;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use pyql_catalog::schema::Table;
use pyql_engine::source::message::{Change, Following, PartialRow, SourceError};
use pyql_source::engine::Event;
use pyql_source::layout::{Layout, Layouts, is_keyless};
use pyql_source::shard::Shard;
use pyql_source::state::HEARTBEAT;
use pyql_types::Value;

use super::added::Attributes;
use super::connection::decode;
use super::replication::malformed;

pub(super) struct Decoder<'a> {
    following: &'a Following,
    shard: Shard,
    layouts: Layouts,
    attributes: Attributes,
    /// The end of the server's log when those two were read.
    catalog_offset: u64,
    /// The tables that the server has described, by oid.
    relations: HashMap<u32, Described>,
    /// The offset of the commit of the last transaction that has begun.
    offset: u64,
    pub(super) is_in_transaction: bool,
}

enum Described {
    Followed(Relation),
    Heartbeat,
    Ignored,
    /// The table's rows cannot be read. That is no failure in a transaction that was followed before.
    Unfit(SourceError),
}

struct Relation {
    layout: Arc<Layout>,
    /// For each column of the messages, its position in the data cluster's rows.
    positions: Vec<Option<usize>>,
    /// What the messages lack: generated columns, and the values of columns that were added later.
    blank: PartialRow,
    /// The positions outside the replica identity, if that is an index other than the primary key.
    outside_identity: Option<Vec<usize>>,
}

/// The rest of a message.
struct Input(Bytes);

impl Input {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], SourceError> {
        let mut bytes = [0; N];
        self.0
            .try_copy_to_slice(&mut bytes)
            .map_err(|_| malformed())?;
        Ok(bytes)
    }

    fn byte(&mut self) -> Result<u8, SourceError> {
        Ok(self.take::<1>()?[0])
    }

    fn number(&mut self) -> Result<u32, SourceError> {
        self.take().map(u32::from_be_bytes)
    }

    fn bytes(&mut self, length: usize) -> Result<Bytes, SourceError> {
        if length > self.0.len() {
            return Err(malformed().into());
        }
        Ok(self.0.split_to(length))
    }

    /// The value of a row's last column, if that is a bigint. The length before it is no digit.
    fn last_number(&self) -> Result<u64, SourceError> {
        let digits = self.0.rsplit(|byte| !byte.is_ascii_digit()).next();
        let number = String::from_utf8_lossy(digits.unwrap_or_default()).parse::<u64>();
        Ok(number.map_err(|_| malformed())?)
    }

    fn name(&mut self) -> Result<String, SourceError> {
        let length = self
            .0
            .iter()
            .position(|byte| *byte == 0)
            .ok_or_else(malformed)?;
        Ok(String::from_utf8_lossy(&self.bytes(length + 1)?[..length]).into_owned())
    }
}

impl<'a> Decoder<'a> {
    pub(super) fn new(
        following: &'a Following,
        layouts: Layouts,
        attributes: Attributes,
        catalog_offset: u64,
        shard: Shard,
    ) -> Decoder<'a> {
        Decoder {
            following,
            shard,
            layouts,
            attributes,
            catalog_offset,
            relations: HashMap::new(),
            offset: 0,
            is_in_transaction: false,
        }
    }

    pub(super) fn decode(&mut self, message: Bytes) -> Result<Option<Event>, SourceError> {
        let mut input = Input(message);
        Ok(match input.byte()? {
            b'B' => {
                self.is_in_transaction = true;
                self.offset = u64::from_be_bytes(input.take()?);
                Some(Event::Begin {
                    offset: self.offset,
                    stamp: u64::from_be_bytes(input.take()?),
                })
            }
            b'C' => {
                self.is_in_transaction = false;
                input.take::<9>()?;
                Some(Event::Reached(u64::from_be_bytes(input.take()?)))
            }
            b'R' => {
                let oid = input.number()?;
                let relation = self.describe(&mut input).unwrap_or_else(Described::Unfit);
                self.relations.insert(oid, relation);
                None
            }
            b'T' | b'I' | b'U' | b'D' if self.offset < self.following.from.offset => None,
            b'T' => {
                let count = input.number()?;
                input.byte()?;
                let mut changes = Vec::new();
                for _ in 0..count {
                    if let Described::Followed(relation) = self.relation(&mut input)? {
                        changes.push(Change::Truncate(relation.layout.table.id));
                    }
                }
                Some(Event::Changes(changes))
            }
            kind @ (b'I' | b'U' | b'D') => match self.relation(&mut input)? {
                Described::Followed(relation) => {
                    Some(Event::Changes(vec![relation.change(kind, &mut input)?]))
                }
                Described::Heartbeat if kind == b'U' => {
                    Some(Event::Heartbeat(input.last_number()?))
                }
                _ => None,
            },
            // Origins and the names of types.
            b'O' | b'Y' => None,
            other => {
                return Err(SourceError::Refused(format!(
                    "the change stream has a message of the unknown kind {other}"
                )));
            }
        })
    }

    fn relation(&self, input: &mut Input) -> Result<&Described, SourceError> {
        match self.relations.get(&input.number()?).ok_or_else(malformed)? {
            Described::Unfit(failure) => Err(failure.clone()),
            described => Ok(described),
        }
    }

    fn describe(&self, input: &mut Input) -> Result<Described, SourceError> {
        let namespace = input.name()?;
        let name = input.name()?;
        let identity = input.byte()?;
        if namespace == "pyql" && name == self.shard.name(HEARTBEAT) {
            return Ok(Described::Heartbeat);
        }
        let schema = &self.following.schema;
        let table = schema
            .namespace_named(&namespace)
            .and_then(|namespace| schema.table_named(namespace, &name));
        let Some(table) = table.filter(|table| self.following.tables.contains(&table.id)) else {
            return Ok(Described::Ignored);
        };
        let outdated = || {
            SourceError::Outdated(
                vec![table.id],
                format!("the columns or the key of table {name} have changed"),
            )
        };
        let layout = self.layouts.get(&table.id).ok_or_else(outdated)?.clone();
        let mut positions = Vec::new();
        let mut key = Vec::new();
        let mut names = Vec::new();
        for _ in 0..u16::from_be_bytes(input.take()?) {
            let flags = input.byte()?;
            let column = input.name()?;
            input.take::<8>()?;
            let position = table.column_named(&column).map(|(position, _)| position);
            if flags & 1 != 0 {
                key.extend(position);
            }
            positions.push(position);
            names.push(column);
        }
        self.check_columns(table, &names)?;
        let is_identified = identity == b'f'
            || !is_keyless(table)
                && table
                    .key_positions()
                    .iter()
                    .all(|position| key.contains(position));
        if !is_identified && (identity != b'i' || key.is_empty()) {
            return Err(outdated());
        }
        let outside_identity = (!is_identified).then(|| {
            (0..layout.columns.len())
                .filter(|position| !key.contains(position))
                .collect::<Vec<_>>()
        });
        let mut blank = PartialRow {
            values: vec![Value::Null; layout.columns.len()],
            unknown: Vec::new(),
        };
        let attributes = self.attributes.of(table).iter();
        for absent in attributes.filter(|attribute| !names.contains(&attribute.name)) {
            match (table.column_named(&absent.name), &absent.fill) {
                (Some((position, _)), _) if absent.is_generated => blank.unknown.push(position),
                (Some((position, _)), Some(fill)) => {
                    blank.values[position] =
                        decode(fill, &layout.columns[position]).map_err(|_| outdated())?;
                }
                _ => {}
            }
        }
        Ok(Described::Followed(Relation {
            layout,
            positions,
            blank,
            outside_identity,
        }))
    }

    /// Fails unless the data cluster has these columns, and they are the first ones of the source's table.
    fn check_columns(&self, table: &Table, names: &[String]) -> Result<(), SourceError> {
        let attributes = self.attributes.of(table);
        let is_generated = |name: &String| {
            attributes
                .iter()
                .any(|attribute| attribute.is_generated && attribute.name == *name)
        };
        let sent: Vec<_> = names.iter().filter(|name| !is_generated(name)).collect();
        let stored = attributes
            .iter()
            .filter(|attribute| !attribute.is_generated);
        let is_beginning = stored
            .map(|attribute| &attribute.name)
            .collect::<Vec<_>>()
            .starts_with(&sent);
        if is_beginning && sent.iter().all(|name| table.column_named(name).is_some()) {
            return Ok(());
        }
        // The next import may add columns, and so keep the rows.
        let may_have_grown = is_beginning || self.offset >= self.catalog_offset;
        Err(SourceError::Outdated(
            (!may_have_grown)
                .then_some(table.id)
                .into_iter()
                .collect::<Vec<_>>(),
            format!("the columns of table {} have changed", table.flat_name()),
        ))
    }
}

impl Relation {
    fn change(&self, kind: u8, input: &mut Input) -> Result<Change, SourceError> {
        let table = self.layout.table.id;
        let mark = input.byte()?;
        let first = self.row(input)?;
        Ok(match (kind, mark) {
            (b'I', _) => Change::Insert(table, first),
            (b'D', _) => Change::Delete {
                table,
                old: self.identifying(first),
                cascades: false,
            },
            (_, b'N') => Change::Update {
                table,
                old: self
                    .outside_identity
                    .is_some()
                    .then(|| self.identifying(first.clone())),
                new: first,
                cascades: false,
            },
            _ => {
                input.byte()?;
                Change::Update {
                    table,
                    old: Some(self.identifying(first)),
                    new: self.row(input)?,
                    cascades: false,
                }
            }
        })
    }

    /// Marks the values as unknown that say nothing about the row before its change.
    fn identifying(&self, mut row: PartialRow) -> PartialRow {
        row.unknown.extend(self.outside_identity.iter().flatten());
        row
    }

    fn row(&self, input: &mut Input) -> Result<PartialRow, SourceError> {
        if usize::from(u16::from_be_bytes(input.take()?)) != self.positions.len() {
            return Err(malformed().into());
        }
        let columns = &self.layout.columns;
        let mut row = self.blank.clone();
        for position in &self.positions {
            match (input.byte()?, position) {
                (b'n', _) => {}
                // A large value that the update has not changed.
                (b'u', position) => row.unknown.extend(position),
                (_, position) => {
                    let length = input.number()? as usize;
                    let bytes = input.bytes(length)?;
                    let Some(position) = *position else { continue };
                    let value = decode(
                        std::str::from_utf8(&bytes).map_err(|_| malformed())?,
                        &columns[position],
                    );
                    row.values[position] = value.map_err(|error| {
                        SourceError::Outdated(vec![self.layout.table.id], error.to_string())
                    })?;
                }
            }
        }
        Ok(row)
    }
}
