//! Keeps large objects in two tables of the data cluster, which the first object creates. They
//! have the columns of PostgreSQL's catalogs, and are replicated and backed up like any others.
//!
//! The statements run as the owner of the data cluster, but with the search path of the caller. So
//! they must qualify the name of each table, function and type.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::Actor;
use pyql_catalog::privilege::Role;
use pyql_expression::function::large_object::{METADATA, PAGES, STORAGE, StorageTable, WITHHELD};
use pyql_expression::function::roles;
use pyql_plpgsql::ScriptHost;
use pyql_types::{Array, Row, Type, Value};

use super::Session;
use super::script::InSession;

/// The bytes of a page, as in PostgreSQL. A missing page, or the missing end of one, is zeros.
const PAGE_BYTES: i64 = 2048;

/// The maximum size of an object in bytes, so that the numbers of its pages are integers.
const BYTES_MAX: i64 = PAGE_BYTES * i32::MAX as i64;

/// The maximum size in bytes of what one call reads.
const READ_BYTES_MAX: i64 = (1 << 30) - 1;

/// How many random oids are tried for a new object.
const OID_ATTEMPTS: usize = 32;

/// What a function does with an object.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Read,
    Write,
    /// It unlinks the object, or changes its owner.
    Own,
}

pub(super) struct Store<'a> {
    /// Its statements run as the owner of the data cluster.
    pub(super) session: &'a mut Session,
    pub(super) caller: &'a Actor,
}

impl Store<'_> {
    /// Creates an empty object, and returns its oid. With 0, one is chosen.
    pub(super) async fn create(&mut self, wanted: i64) -> Result<i64> {
        if !self.has(&PAGES)? {
            let creation = [
                format!("CREATE SCHEMA IF NOT EXISTS {STORAGE}"),
                METADATA.creation(),
                PAGES.creation(),
                format!("GRANT USAGE ON SCHEMA {STORAGE} TO PUBLIC"),
                format!("GRANT SELECT ON {} TO PUBLIC", METADATA.flat_name()),
            ];
            for sql in creation {
                self.run(&sql, Vec::new()).await?;
            }
        }
        let sql = "INSERT INTO pyql_large_objects.pg_largeobject_metadata \
            VALUES (coalesce(nullif($1, 0), (1e9 + 1e9 * pg_catalog.random())::pg_catalog.int8)::pg_catalog.oid, $2) \
            ON CONFLICT DO NOTHING RETURNING oid";
        let owner = self.caller.role().map_or(0, roles::oid);
        for _ in 0..if wanted == 0 { OID_ATTEMPTS } else { 1 } {
            if let Some(oid) = integer(
                &self
                    .run(
                        sql,
                        vec![(Value::Int(wanted), Type::Int8), oid(owner.into())],
                    )
                    .await?,
            ) {
                return Ok(oid);
            }
        }
        let message =
            "duplicate key value violates unique constraint \"pg_largeobject_metadata_oid_index\"";
        Err(Error::new(SqlState::UNIQUE_VIOLATION, message))
    }

    /// Fails unless the object exists and the caller owns it or the data cluster.
    pub(super) async fn authorize(&mut self, object: i64, access: Access) -> Result<()> {
        let sql = "SELECT lomowner FROM pyql_large_objects.pg_largeobject_metadata WHERE oid = $1";
        let found = if self.has(&PAGES)? {
            self.run(sql, vec![oid(object)]).await?
        } else {
            Vec::new()
        };
        let owner = integer(&found).ok_or_else(|| missing(object))?;
        let is_owner = |role: &Role| i64::from(roles::oid(*role)) == owner;
        let denied = || {
            let message = format!("permission denied for large object {object}");
            Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        };
        if !self.caller.is_database_owner() && !self.caller.held().iter().any(is_owner) {
            return Err(denied());
        }
        if self.is_withheld(object, access).await? {
            return Err(denied().detail(
                "The role with which pyql has imported the object lacks this privilege in the source.",
            ));
        }
        Ok(())
    }

    async fn is_withheld(&mut self, object: i64, access: Access) -> Result<bool> {
        if !self.has(&WITHHELD)? {
            return Ok(false);
        }
        let sql = "SELECT may_read, may_write FROM pyql_large_objects.withheld WHERE oid = $1";
        let found = self.run(sql, vec![oid(object)]).await?;
        Ok(found.first().is_some_and(|row| {
            !matches!(
                (access, row.as_slice()),
                (Access::Read, [Value::Bool(true), _])
                    | (Access::Write, [Value::Bool(true), Value::Bool(true)])
            )
        }))
    }

    pub(super) async fn set_owner(&mut self, object: i64, owner: Role) -> Result<()> {
        self.authorize(object, Access::Own).await?;
        if !self.caller.is_database_owner() && !self.caller.acts_as(owner) {
            let message = "must be member of the role that is to own the large object";
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        let sql =
            "UPDATE pyql_large_objects.pg_largeobject_metadata SET lomowner = $2 WHERE oid = $1";
        self.run(sql, vec![oid(object), oid(roles::oid(owner).into())])
            .await
            .map(drop)
    }

    pub(super) async fn unlink(&mut self, object: i64) -> Result<()> {
        self.authorize(object, Access::Own).await?;
        self.run(
            "DELETE FROM pyql_large_objects.pg_largeobject_metadata WHERE oid = $1",
            vec![oid(object)],
        )
        .await?;
        self.remove_pages(object, 0).await
    }

    /// In bytes.
    pub(super) async fn size(&mut self, object: i64) -> Result<i64> {
        let sql = "SELECT pageno, data FROM pyql_large_objects.pg_largeobject WHERE loid = $1 ORDER BY pageno DESC LIMIT 1";
        let last = self.run(sql, vec![oid(object)]).await?;
        Ok(pages(&last)
            .next()
            .map_or(0, |(start, bytes)| start + bytes.len() as i64))
    }

    /// Reads up to `length` bytes.
    pub(super) async fn read(&mut self, object: i64, start: i64, length: i64) -> Result<Vec<u8>> {
        let length = length.min(self.size(object).await? - start).max(0);
        if length > READ_BYTES_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "large object read request is too large",
            ));
        }
        self.session
            .env
            .control
            .limits()
            .check_collected(length as usize)?;
        let sql = "SELECT pageno, data FROM pyql_large_objects.pg_largeobject WHERE loid = $1 AND pageno BETWEEN $2 AND $3";
        let found = self
            .run(
                sql,
                vec![oid(object), page_of(start), page_of(start + length)],
            )
            .await?;
        let mut bytes = vec![0; length as usize];
        pages(&found).for_each(|page| overlay(&mut bytes, start, page));
        Ok(bytes)
    }

    pub(super) async fn write(&mut self, object: i64, start: i64, bytes: &[u8]) -> Result<()> {
        let end = checked_end(start + bytes.len() as i64, "write request size")?;
        if bytes.is_empty() {
            return Ok(());
        }
        self.lock(object).await?;

        // Only pages that are written in part are read, and each by its key. Any other query would
        // bring all pages that the transaction has written to an external replica.
        let sql = "SELECT pageno, data FROM pyql_large_objects.pg_largeobject WHERE loid = $1 AND pageno = $2";
        let mut partial = vec![start, end];
        partial.retain(|offset| offset % PAGE_BYTES != 0);
        partial.dedup_by_key(|offset| *offset / PAGE_BYTES);
        let mut edges = Vec::new();
        for offset in partial {
            edges.extend(self.run(sql, vec![oid(object), page_of(offset)]).await?);
        }
        let first = start - start % PAGE_BYTES;
        let last = pages(&edges)
            .map(|(at, page)| at + page.len() as i64)
            .fold(end, i64::max);
        let mut whole = vec![0; (last - first) as usize];
        pages(&edges)
            .chain([(start, bytes)])
            .for_each(|part| overlay(&mut whole, first, part));
        self.put_pages(object, first, whole.chunks(PAGE_BYTES as usize))
            .await
    }

    /// Cuts the object, or extends it with zeros.
    pub(super) async fn truncate(&mut self, object: i64, length: i64) -> Result<()> {
        self.lock(object).await?;
        let first = length - length % PAGE_BYTES;
        let mut last = self.read(object, first, length - first).await?;
        last.resize((length - first) as usize, 0);
        self.remove_pages(object, first).await?;
        self.put_pages(object, first, std::iter::once(last.as_slice()))
            .await
    }

    /// Writers of one object wait for each other, since they read the pages that they change.
    async fn lock(&mut self, object: i64) -> Result<()> {
        let sql =
            "SELECT oid FROM pyql_large_objects.pg_largeobject_metadata WHERE oid = $1 FOR UPDATE";
        integer(&self.run(sql, vec![oid(object)]).await?)
            .map(drop)
            .ok_or_else(|| missing(object))
    }

    async fn put_pages(
        &mut self,
        object: i64,
        start: i64,
        pages: impl Iterator<Item = &[u8]>,
    ) -> Result<()> {
        let sql = "INSERT INTO pyql_large_objects.pg_largeobject \
            SELECT $1, $2 + number - 1, data FROM pg_catalog.unnest($3) WITH ORDINALITY AS page (data, number) \
            ON CONFLICT (loid, pageno) DO UPDATE SET data = excluded.data";
        let list = Array::one_dimensional(
            Type::Bytea,
            pages.map(|page| Value::Bytes(page.into())).collect(),
        );
        let list = (
            Value::Array(Arc::new(list)),
            Type::Array(Box::new(Type::Bytea)),
        );
        self.run(sql, vec![oid(object), page_of(start), list])
            .await
            .map(drop)
    }

    async fn remove_pages(&mut self, object: i64, start: i64) -> Result<()> {
        let sql = "DELETE FROM pyql_large_objects.pg_largeobject WHERE loid = $1 AND pageno >= $2";
        self.run(sql, vec![oid(object), page_of(start)])
            .await
            .map(drop)
    }

    fn has(&self, table: &StorageTable) -> Result<bool> {
        let schema = self.session.env.schema()?;
        let storage = schema.namespace_named(STORAGE);
        Ok(storage.is_some_and(|namespace| schema.table_named(namespace, table.name).is_some()))
    }

    async fn run(&mut self, sql: &str, parameters: Vec<(Value, Type)>) -> Result<Vec<Row>> {
        let (values, types): (Vec<_>, Vec<_>) = parameters
            .into_iter()
            .map(|parameter| (parameter.0, Some(parameter.1)))
            .unzip();
        let plan = self.session.plan(sql, &types)?;
        Ok(InSession(self.session)
            .run(&plan, values, usize::MAX)
            .await?
            .rows)
    }
}

/// Fails with 22023 unless an object can end at this offset.
pub(super) fn checked_end(offset: i64, what: &str) -> Result<i64> {
    if (0..=BYTES_MAX).contains(&offset) {
        return Ok(offset);
    }
    Err(Error::new(
        SqlState::INVALID_PARAMETER_VALUE,
        format!("invalid large object {what}: {offset}"),
    ))
}

/// Copies what the bytes from an offset on have in common with a buffer that begins at `start`.
fn overlay(buffer: &mut [u8], start: i64, (offset, bytes): (i64, &[u8])) {
    let target = buffer
        .get_mut((offset - start).max(0) as usize..)
        .unwrap_or_default();
    let source = bytes
        .get((start - offset).max(0) as usize..)
        .unwrap_or_default();
    let length = target.len().min(source.len());
    target[..length].copy_from_slice(&source[..length]);
}

/// The offset and the bytes of each page.
fn pages(rows: &[Row]) -> impl Iterator<Item = (i64, &[u8])> {
    rows.iter().filter_map(|row| match row.as_slice() {
        [Value::Int(number), Value::Bytes(bytes)] => Some((number * PAGE_BYTES, &**bytes)),
        _ => None,
    })
}

fn integer(rows: &[Row]) -> Option<i64> {
    match rows.first()?.first()? {
        Value::Int(number) => Some(*number),
        _ => None,
    }
}

fn oid(oid: i64) -> (Value, Type) {
    (Value::Int(oid), Type::Oid)
}

fn page_of(offset: i64) -> (Value, Type) {
    (Value::Int(offset / PAGE_BYTES), Type::Int4)
}

fn missing(object: i64) -> Error {
    Error::new(
        SqlState::UNDEFINED_OBJECT,
        format!("large object {object} does not exist"),
    )
}
