//! Runs the functions for large objects, as chapter 35 of PostgreSQL's manual describes them.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::function::large_object::Operation;
use pyql_expression::function::roles;
use pyql_expression::invocation::Invocation;
use pyql_types::{Type, Value};

use super::Session;
use super::large_object_store::{Access, Store, checked_end};
use crate::identity::OwnerScope;
use crate::transaction::descriptors::Descriptor;

/// The bits of the mode of `lo_open`.
const WRITE: i64 = 0x2_0000;
const READ: i64 = 0x4_0000;

impl Session {
    pub(super) async fn call_on_large_object(
        &mut self,
        operation: Operation,
        invocation: &Invocation,
    ) -> Result<Vec<Value>> {
        let arguments: Vec<_> = invocation
            .arguments
            .iter()
            .map(|argument| argument.0.clone())
            .collect();
        let context = self.env.context(&self.env.schema()?);
        let owner = context.actor.roles.owning(None);
        let mut session = OwnerScope::enter(self, Some(owner));
        let mut store = Store {
            session: &mut session,
            caller: &context.actor,
        };
        let result = match (operation, arguments.as_slice()) {
            (Operation::SetOwner, [Value::Int(oid), Value::Text(name)]) => {
                store
                    .set_owner(*oid, roles::recipient(name, &context)?)
                    .await?;
                Value::text("")
            }
            (_, [Value::Int(first), rest @ ..]) => run(&mut store, operation, *first, rest).await?,
            _ => return Err(wrong_arguments()),
        };
        if let (Value::Int(position), Type::Int4) = (&result, &invocation.result)
            && i32::try_from(*position).is_err()
        {
            let message = "the position in the large object is out of range for type integer";
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        Ok(vec![result])
    }
}

/// Runs an operation whose first argument is an oid, or else passes it on.
async fn run(
    store: &mut Store<'_>,
    operation: Operation,
    oid: i64,
    rest: &[Value],
) -> Result<Value> {
    use Value::{Bytes, Int};
    Ok(match (operation, rest) {
        (Operation::Create, []) => Int(store.create(oid).await?),
        (Operation::CreateAny, []) => Int(store.create(0).await?),
        (Operation::FromBytes, [Bytes(bytes)]) => {
            let oid = store.create(oid).await?;
            store.write(oid, 0, bytes).await?;
            Int(oid)
        }
        (Operation::Unlink, []) => {
            store.unlink(oid).await?;
            store
                .session
                .env
                .block
                .descriptors
                .close(|_, object| object == oid);
            Int(1)
        }
        (Operation::Get, _) => {
            store.authorize(oid, Access::Read).await?;
            let (start, length) = match rest {
                [Int(_), Int(length)] if *length < 0 => {
                    return Err(invalid("requested length cannot be negative".to_owned()));
                }
                [Int(start), Int(length)] => (seek_target(*start)?, *length),
                _ => (0, i64::MAX),
            };
            Bytes(store.read(oid, start, length).await?.into())
        }
        (Operation::Put, [Int(start), Bytes(bytes)]) => {
            store.authorize(oid, Access::Write).await?;
            store.write(oid, seek_target(*start)?, bytes).await?;
            Value::text("")
        }
        (Operation::Open, [Int(mode)]) => {
            if mode & (READ | WRITE) == 0 {
                return Err(invalid(format!(
                    "invalid flags for opening a large object: {mode}"
                )));
            }
            let is_writable = mode & WRITE != 0;
            let access = if is_writable {
                Access::Write
            } else {
                Access::Read
            };
            store.authorize(oid, access).await?;
            let descriptor = Descriptor {
                oid,
                position: 0,
                is_writable,
            };
            Int(store.session.env.block.descriptors.open(descriptor)?)
        }
        _ => run_on_descriptor(store, operation, oid, rest).await?,
    })
}

async fn run_on_descriptor(
    store: &mut Store<'_>,
    operation: Operation,
    number: i64,
    rest: &[Value],
) -> Result<Value> {
    use Value::{Bytes, Int};
    let Descriptor {
        oid,
        position,
        is_writable,
    } = *store.session.env.block.descriptors.get(number)?;
    let (result, position) = match (operation, rest) {
        (Operation::Close, []) => {
            store
                .session
                .env
                .block
                .descriptors
                .close(|other, _| other == number);
            return Ok(Int(0));
        }
        (Operation::Write | Operation::Truncate, _) if !is_writable => {
            let message = format!("large object descriptor {number} was not opened for writing");
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        (Operation::Tell, []) => (Int(position), position),
        (Operation::Read, [Int(length)]) => {
            let bytes = store.read(oid, position, *length).await?;
            let end = position + bytes.len() as i64;
            (Bytes(bytes.into()), end)
        }
        (Operation::Write, [Bytes(bytes)]) => {
            store.write(oid, position, bytes).await?;
            (Int(bytes.len() as i64), position + bytes.len() as i64)
        }
        (Operation::Seek, [Int(offset), Int(whence)]) => {
            let base = match whence {
                0 => 0,
                1 => position,
                2 => store.size(oid).await?,
                _ => return Err(invalid(format!("invalid whence setting: {whence}"))),
            };
            let target = seek_target(base.saturating_add(*offset))?;
            (Int(target), target)
        }
        (Operation::Truncate, [Int(length)]) => {
            store
                .truncate(oid, checked_end(*length, "truncation target")?)
                .await?;
            (Int(0), position)
        }
        _ => return Err(wrong_arguments()),
    };
    store.session.env.block.descriptors.get(number)?.position = position;
    Ok(result)
}

fn seek_target(position: i64) -> Result<i64> {
    checked_end(position, "seek target")
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn wrong_arguments() -> Error {
    Error::internal("a function for large objects with other arguments")
}
