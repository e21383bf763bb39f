//! The functions for large objects. They run statements, so the session runs them, as it does
//! routines; see [`crate::replay`].

use pyql_catalog::collation::Collation;
use std::sync::{Arc, LazyLock};

use pyql_base::error::{Error, Result};
use pyql_catalog::routine::{Language, Options, Routine};
use pyql_catalog::schema::Namespace;
use pyql_types::Value;
use pyql_types::id::ObjectId;

use super::definition::{Definition, untyped};
use super::{Call, Intrinsic, Visibility};
use crate::invocation::Invocation;
use crate::replay::Repetition;

/// The schema with the tables `pg_largeobject_metadata` and `pg_largeobject`. The catalogs do not
/// list it, so that pg_dump dumps the objects and not these tables.
pub const STORAGE: &str = "pyql_large_objects";

/// A table of [`STORAGE`].
pub struct StorageTable {
    /// The name, without the schema.
    pub name: &'static str,
    /// The columns and the key, as CREATE TABLE has them.
    pub columns: &'static str,
}

/// The objects and their owners.
pub const METADATA: StorageTable = StorageTable {
    name: "pg_largeobject_metadata",
    columns: "oid pg_catalog.oid PRIMARY KEY, lomowner pg_catalog.oid NOT NULL, lomacl pg_catalog.text[]",
};

/// The contents of the objects.
pub const PAGES: StorageTable = StorageTable {
    name: "pg_largeobject",
    columns: "loid pg_catalog.oid, pageno pg_catalog.int4, data pg_catalog.bytea NOT NULL, PRIMARY KEY (loid, pageno)",
};

/// The imported objects on which the agent's role lacks a privilege in the source. Clients lack it
/// too, or their changes could not be given back. Only an import creates this table.
pub const WITHHELD: StorageTable = StorageTable {
    name: "withheld",
    columns: "oid pg_catalog.oid PRIMARY KEY, may_read pg_catalog.bool NOT NULL, may_write pg_catalog.bool NOT NULL",
};

impl StorageTable {
    /// The name with the schema. It needs no quotes.
    pub fn flat_name(&self) -> String {
        format!("{STORAGE}.{}", self.name)
    }

    /// The statement that creates the table, unless it exists.
    pub fn creation(&self) -> String {
        let name = self.flat_name();
        format!("CREATE TABLE IF NOT EXISTS {name} ({})", self.columns)
    }
}

/// What a large object function does.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Operation {
    /// `lo_create(oid)`.
    Create,
    /// `lo_creat`, which always chooses the oid itself.
    CreateAny,
    /// `lo_from_bytea(oid, data)`.
    FromBytes,
    /// `lo_unlink(oid)`, which deletes the object.
    Unlink,
    /// `lo_get`, which reads without a descriptor.
    Get,
    /// `lo_put`, which writes without a descriptor.
    Put,
    /// `ALTER LARGE OBJECT … OWNER TO`.
    SetOwner,
    /// `lo_open(oid, mode)`, which returns a descriptor.
    Open,
    /// `lo_close(descriptor)`.
    Close,
    /// `loread(descriptor, length)`.
    Read,
    /// `lowrite(descriptor, data)`.
    Write,
    /// `lo_lseek(descriptor, offset, whence)`.
    Seek,
    /// `lo_tell(descriptor)`.
    Tell,
    /// `lo_truncate(descriptor, length)`.
    Truncate,
}

/// A routine without a body stands for each operation in an [`Invocation`].
static ROUTINES: LazyLock<Vec<(Operation, Arc<Routine>)>> = LazyLock::new(|| {
    use Operation as O;
    let by_oid = [
        O::Create,
        O::CreateAny,
        O::FromBytes,
        O::Unlink,
        O::Get,
        O::Put,
        O::SetOwner,
    ];
    let by_descriptor = [
        O::Open,
        O::Close,
        O::Read,
        O::Write,
        O::Seek,
        O::Tell,
        O::Truncate,
    ];
    let routine = |operation: Operation| Routine {
        id: ObjectId(operation as u32 + 1),
        namespace: Namespace::PgCatalog,
        name: "for large objects".to_owned(),
        parameters: Vec::new(),
        result: 0,
        returns_set: false,
        language: Language::Sql,
        body: String::new(),
        options: Options::usual(false),
        comment: None,
        aggregate: None,
        is_procedure: false,
        sql_body: None,
    };
    by_oid
        .into_iter()
        .chain(by_descriptor)
        .map(|operation| (operation, Arc::new(routine(operation))))
        .collect()
});

macro_rules! operation {
    ($name:literal, $signature:ty, $operation:ident) => {
        untyped!($name, $signature, |call, a| request(
            call,
            a,
            Operation::$operation
        ))
        .intrinsic(Intrinsic::LargeObject)
        .changes_state()
    };
}

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    operation!("lo_create", fn(oid) -> oid, Create),
    operation!("lo_creat", fn(int4) -> oid, CreateAny),
    operation!("lo_from_bytea", fn(oid, bytea) -> oid, FromBytes),
    operation!("lo_unlink", fn(oid) -> int4, Unlink),
    operation!("lo_get", fn(oid) -> bytea, Get),
    operation!("lo_get", fn(oid, int8, int4) -> bytea, Get),
    operation!("lo_put", fn(oid, int8, bytea) -> void, Put),
    operation!("lo_open", fn(oid, int4) -> int4, Open),
    operation!("lo_close", fn(int4) -> int4, Close),
    operation!("loread", fn(int4, int4) -> bytea, Read),
    operation!("lowrite", fn(int4, bytea) -> int4, Write),
    operation!("lo_lseek", fn(int4, int4, int4) -> int4, Seek),
    operation!("lo_lseek64", fn(int4, int8, int4) -> int8, Seek),
    operation!("lo_tell", fn(int4) -> int4, Tell),
    operation!("lo_tell64", fn(int4) -> int8, Tell),
    operation!("lo_truncate", fn(int4, int4) -> int4, Truncate),
    operation!("lo_truncate64", fn(int4, int8) -> int4, Truncate),
    operation!("pyql_lo_set_owner", fn(oid, text) -> void, SetOwner).visibility(Visibility::Unlisted),
];

impl Operation {
    /// The operation that an invocation stands for, unless it is of a user's routine.
    pub fn of(invocation: &Invocation) -> Option<Operation> {
        let found = ROUTINES
            .iter()
            .find(|entry| Arc::ptr_eq(&entry.1, &invocation.routine));
        found.map(|domain| domain.0)
    }
}

fn request(call: &Call<'_>, arguments: &[Value], operation: Operation) -> Result<Value> {
    let routine = ROUTINES.iter().find(|entry| entry.0 == operation);
    let Some((replay, (_, routine))) = call.context.calling.replay.as_ref().zip(routine) else {
        return Err(Error::unsupported(
            "a function for large objects at this place",
        ));
    };
    let typed = arguments
        .iter()
        .enumerate()
        .map(|(at, argument)| (argument.clone(), call.argument_type(at).clone()));
    let invocation = Invocation {
        collation: Collation::Default,
        routine: routine.clone(),
        arguments: typed.collect(),
        result: call.result_type.clone(),
        firing: None,
    };
    let values = replay.result(invocation, Repetition::Changing)?;
    Ok(values
        .and_then(|values| values.first().cloned())
        .unwrap_or(Value::Null))
}
