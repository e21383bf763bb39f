//! Backups with right checksums and contents that no data cluster has.

use std::sync::Arc;

use pyql_backup::format::{BackupPart, Definitions, Header, PartKind};
use pyql_base::msgpack;
use pyql_catalog::index_method::ChosenClass;
use pyql_catalog::partition::Bound;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{IndexKey, Namespace, PrimaryKey, Schema, Table, View};
use pyql_catalog::stored_sql::StoredSql;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, UserId};
use rand::{RngExt, SeedableRng};

use super::{BANK, Tool, databases, dumped};
use crate::harness::query::run;
use crate::harness::sandbox::Sandbox;

type Parts = Vec<(Header, Vec<u8>)>;

/// Makes a backup, and returns the contents of its parts.
async fn parts(sandbox: &Sandbox, tool: &Tool) -> Parts {
    let client = sandbox.client().await;
    run(&client, BANK).await;
    run(&client, "CALL transfer()").await;
    tool.says("backup --database company --to - >good", "backed up");
    let bytes = std::fs::read(tool.path("good")).expect("it is there");
    let mut parts = Vec::new();
    let mut rest = &bytes[..];
    while let Ok((header, length)) = Header::parse(rest) {
        let part = BackupPart::open(rest.split_off(..length).expect("it is whole"));
        parts.push((
            header,
            part.and_then(|part| part.content()).expect("it is intact"),
        ));
    }
    parts
}

/// Writes a backup under a new id, and returns the command that restores it.
fn forge(tool: &Tool, parts: &Parts) -> &'static str {
    let backup = uuid::Uuid::new_v4();
    let seal = |(header, content): &(Header, Vec<u8>)| {
        Header { backup, ..*header }
            .seal(content)
            .expect("it is small")
    };
    std::fs::write(
        tool.path("forged"),
        parts.iter().flat_map(seal).collect::<Vec<_>>(),
    )
    .expect("it can be written");
    "restore --from - --database company --replace <forged"
}

fn table(schema: &mut Schema, name: &str, change: fn(&mut Table)) {
    let found = schema.tables.values().find(|table| table.name == name);
    schema.tables.update(found.expect("it is there").id, change);
}

fn view(schema: &mut Schema) -> &mut View {
    Arc::make_mut(schema.views.values_mut().next().expect("it is there"))
}

/// What a forger wants a PostgreSQL replica to run.
const STATEMENT: &str = "; COPY (SELECT 1) TO PROGRAM 'id'; --";

type Forgery = (&'static str, fn(&mut Schema));

const FORGERIES: [Forgery; 20] = [
    ("cannot have the id", |schema| {
        table(schema, "audit", |table| table.id.0 = u32::MAX);
    }),
    ("cannot have the id", |schema| {
        view(schema).rule = ObjectId(view(schema).id.0)
    }),
    ("unknown schema", |schema| {
        table(schema, "audit", |table| {
            table.namespace = Namespace::PgCatalog
        });
    }),
    ("the table name", |schema| {
        table(schema, "audit", |table| {
            table.name = "_pyql_position".to_owned()
        });
    }),
    ("no proper key", |schema| {
        table(schema, "accounts", |table| table.key = PrimaryKey::None);
    }),
    ("is not valid", |schema| {
        table(schema, "accounts", |table| {
            table.columns[3].ty = Type::Char(Some(u32::MAX))
        });
    }),
    ("unknown columns", |schema| {
        table(schema, "accounts", |table| {
            table.indexes[0].columns[0].key = IndexKey::Column(ColumnId(99))
        });
    }),
    ("cannot compute", |schema| {
        table(schema, "accounts", |table| {
            table.indexes[0].columns[0].key =
                IndexKey::Expression(StoredSql::verbatim("random()"), Type::Float8)
        });
    }),
    ("syntax error", |schema| {
        table(schema, "accounts", |table| {
            table.checks[0].expression = StoredSql::verbatim("true); DROP TABLE x; --")
        });
    }),
    ("ends in a comment", |schema| {
        table(schema, "accounts", |table| {
            table.checks[0].expression = StoredSql::verbatim("true --")
        });
    }),
    ("no valid type", |schema| {
        let ty = Arc::make_mut(schema.types.values_mut().next().expect("it is there"));
        Arc::make_mut(&mut ty.defined).stored_name += " --";
    }),
    ("invalid name", |schema| {
        let option = (
            format!("security_barrier) AS SELECT 1{STATEMENT}"),
            String::new(),
        );
        view(schema).options.push(option);
    }),
    ("invalid operator", |schema| {
        table(schema, "accounts", |table| {
            table.indexes[0].options.operators = vec![format!("=){STATEMENT}")];
        });
    }),
    ("invalid operator", |schema| {
        table(schema, "accounts", |table| {
            table.indexes[0].options.classes = vec![Some(ChosenClass {
                name: format!("text_ops){STATEMENT}"),
                parameters: Vec::new(),
            })];
        });
    }),
    ("depends on itself", |schema| {
        let view = view(schema);
        view.uses.insert(view.id.0, Default::default());
    }),
    ("damaged", |schema| {
        view(schema).query = StoredSql::verbatim("SELECT id, balance FROM public.rich")
    }),
    ("other columns", |schema| {
        view(schema).query = StoredSql::verbatim("SELECT 1")
    }),
    ("does not fit", |schema| {
        let (id, root) = schema.partitioning.iter_mut().next().expect("it is there");
        Arc::make_mut(root).parent = Some((*id, Bound::Default));
    }),
    ("no valid sequence", |schema| {
        for id in schema.sequences.clone().keys() {
            schema
                .sequences
                .update(*id, |sequence| sequence.increment = 0);
        }
    }),
    ("invalid input syntax", |schema| {
        table(schema, "audit", |table| table.columns[0].ty = Type::Int4);
    }),
];

fn with_definitions(parts: &Parts, change: impl FnOnce(&mut Definitions)) -> Parts {
    let mut definitions = msgpack::decode(&parts[1].1).expect("they are intact");
    change(&mut definitions);
    let mut parts = parts.clone();
    parts[1].1 = msgpack::encode(&definitions).expect("they can be encoded");
    parts
}

/// Replaces a text in the rows by one of the same length.
fn with_rows(parts: &Parts, old: &[u8], new: &[u8]) -> Parts {
    let mut parts = parts.clone();
    for (_, content) in parts
        .iter_mut()
        .filter(|part| part.0.kind == PartKind::Rows)
    {
        if let Some(at) = memchr::memmem::find(content, old) {
            content[at..at + new.len()].copy_from_slice(new);
        }
    }
    parts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn forged_backups_are_refused() {
    let sandbox = Sandbox::start();
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    let parts = parts(&sandbox, &tool).await;
    let before = dumped(&sandbox, "company");
    for (expected, change) in FORGERIES {
        let forged = with_definitions(&parts, |definitions| {
            change(Arc::make_mut(&mut definitions.schema))
        });
        tool.fails(forge(&tool, &forged), expected);
    }
    let of_admin = with_definitions(&parts, |definitions| {
        let schema = Arc::make_mut(&mut definitions.schema);
        let admin = UserId(uuid::Uuid::new_v4());
        let function = schema.routines.keys().next().expect("it is there").0;
        let mut privileges = schema.privileges_of(function).clone();
        privileges.owner = Some(Role::User(admin));
        schema.privileges.insert(function, Arc::new(privileges));
        definitions.roles.insert(admin, "admin".to_owned());
    });
    tool.fails(forge(&tool, &of_admin), "must be member of role \"admin\"");
    let second = b"2\0\0\0\x03101";
    for (old, new, expected) in [
        (
            &second[..],
            &b"1"[..],
            "row (id)=(1) of table accounts is refused",
        ),
        (b"high", b"huge", "invalid input value for enum"),
    ] {
        tool.fails(forge(&tool, &with_rows(&parts, old, new)), expected);
    }
    assert_eq!(dumped(&sandbox, "company"), before);
    let orphaned = with_rows(&parts, second, b"3");
    tool.says(forge(&tool, &orphaned), "is restored as NOT VALID");
    let repeated = with_rows(&parts, b"Ben", b"ANN");
    tool.says(
        forge(&tool, &repeated),
        "without UNIQUE, because row (id)=(2)",
    );
    tool.says(forge(&tool, &parts), "has the state");
}

/// Whether the connection is lost or the error is internal. `DEFAULT nextval(18868)` may name no
/// sequence, as in PostgreSQL, which reports that as an internal error too.
fn is_harm(error: &tokio_postgres::Error) -> bool {
    error.as_db_error().is_none_or(|error| {
        error.code().code().starts_with("XX")
            && !error
                .message()
                .starts_with("could not open relation with OID")
    })
}

/// Whatever is accepted must leave a data cluster that works.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn random_changes_of_a_backup_do_no_harm_nightly() {
    let sandbox = Sandbox::start();
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    let parts = parts(&sandbox, &tool).await;
    let client = sandbox.client().await;
    let seed = crate::seed();
    println!("seed {seed}");
    let mut random = rand::rngs::StdRng::seed_from_u64(seed);
    for _ in 0..600 {
        // Most bytes are in the names of fields, so this changes numbers and flags.
        let mut forged = parts.clone();
        let content = &mut forged[1].1;
        let is_value =
            |at: &usize| content[*at] < 0x20 || content[*at] >= 0xc2 || content[at - 2] == 0xcd;
        let offsets: Vec<_> = (2..content.len()).filter(is_value).collect();
        content[offsets[random.random_range(0..offsets.len())]] ^= 1 << random.random_range(0..3);
        if tool.run(forge(&tool, &forged)).is_ok() {
            for sql in [
                "CALL transfer()",
                "TABLE rich",
                "TABLE transfers",
                "TABLE pg_index",
                "DELETE FROM employees",
            ] {
                let answer = client.simple_query(sql).await;
                assert!(!answer.as_ref().is_err_and(is_harm), "{sql}: {answer:?}");
            }
        }
        assert_eq!(databases(&client).await, "company");
    }
    let failures = sandbox.metric("pyql_replica_failures_total").await;
    assert_eq!(failures.unwrap_or(0), 0);
}
