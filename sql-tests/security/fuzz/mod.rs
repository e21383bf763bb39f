//! Writes the first corpus of each fuzz target, and tries random mutations of it.
//! `sql-tests/security/fuzz/run` goes on from there, guided by coverage.

mod targets;

use std::path::{Path, PathBuf};

use pyql_backup::format::{BackupPart, Header, PartKind};
use pyql_base::runtime::STACK_BYTES;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::harness::query::run;
use crate::harness::sandbox::Sandbox;
use crate::harness::wire::message;
use targets::{NEXT_PART, TARGETS};

type Corpus = Vec<Vec<u8>>;

/// A value of each type that has a syntax of its own.
const VALUES: &str = r#"SELECT true, '\x01'::bytea, 1::int2, 1.5::float8, 12.50, 3::money, 'a'::char(2),
    date '2024-02-29', time '12:00:01.5', timetz '12:00+02', timestamp '2024-01-01 10:00',
    timestamptz 'Jan 8 04:05:06 1999 PST', interval '1 year 2 days 03:04', '{"a": [1, null]}'::json,
    '{"a": [1e3, "\u00e4"]}'::jsonb, '$.a[*] ? (@ > 1)'::jsonpath, gen_random_uuid(), B'101'::varbit,
    inet '::1/64', cidr '10.0.0.0/8', macaddr '08:00:2b:01:02:03', '[0:1]={1,NULL}'::int[],
    '{{a},{"b c"}}'::text[], int4range(1, 5), '{[1.5,2),(3,)}'::nummultirange,
    'a:1A b'::tsvector, '!a & (b:* <2> c)'::tsquery"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn fuzz_targets_survive_mutations() {
    let data = crate::directory();
    let mut sandbox = Sandbox::on(data.path());
    let client = sandbox.client().await;
    run(&client, crate::backup::BANK).await;
    run(&client, "CALL transfer()").await;
    let messages = messages(&client).await;
    assert!(sandbox.terminate());
    let corpora = [statements(), messages, commands(data.path()), backups()];
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let mutating = thread.spawn(move || {
        let mut random = StdRng::seed_from_u64(crate::seed());
        let counts = [20_000, 20_000, 300, 30];
        for (((name, target), corpus), count) in TARGETS.into_iter().zip(corpora).zip(counts) {
            let directory = save(name, &corpus);
            corpus.iter().for_each(|input| target(input));
            for _ in 0..count {
                let input = mutation(&corpus, &mut random);
                if std::panic::catch_unwind(|| target(&input)).is_err() {
                    let path = directory.with_extension("failed");
                    std::fs::write(&path, input).expect("it can be written");
                    panic!("{name} fails on {}", path.display());
                }
            }
        }
    });
    assert!(mutating.expect("a thread starts").join().is_ok());
}

fn save(target: &str, corpus: &Corpus) -> PathBuf {
    let directory = Path::new(concat!(env!("CARGO_TARGET_TMPDIR"), "/fuzz")).join(target);
    std::fs::create_dir_all(&directory).expect("it can be made");
    for (number, input) in corpus.iter().enumerate() {
        std::fs::write(directory.join(number.to_string()), input).expect("it can be written");
    }
    directory
}

/// Returns an input in which a few bytes are changed, removed, or taken from another input.
fn mutation(corpus: &Corpus, random: &mut StdRng) -> Vec<u8> {
    let mut input = corpus.choose(random).expect("there are inputs").clone();
    for _ in 0..random.random_range(1..4) {
        let other = corpus.choose(random).expect("there are inputs");
        let start = random.random_range(0..=input.len());
        let removed = start..input.len().min(start + 1);
        let inserted = match random.random_range(0..4) {
            0 => Vec::new(),
            1 => vec![random.random()],
            2 => vec![other[random.random_range(0..other.len())]],
            _ => {
                let rest = &other[random.random_range(0..other.len())..];
                rest[..rest.len().min(random.random_range(1..20))].to_vec()
            }
        };
        input.splice(removed, inserted);
    }
    input
}

/// The statements of the scripts in `objects/`.
fn statements() -> Corpus {
    let directory = Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/sql-tests/sql/objects/scripts"
    ));
    let mut corpus = Corpus::new();
    for script in directory.read_dir().expect("the scripts are there") {
        let text = std::fs::read(script.expect("it is listed").path()).expect("it can be read");
        let text = String::from_utf8_lossy(&text);
        corpus.extend(text.split_inclusive(";\n").map(Vec::from));
    }
    corpus.sort();
    corpus
}

/// Parse, Bind and Execute for each of the [`VALUES`], in binary and in text format.
async fn messages(client: &tokio_postgres::Client) -> Corpus {
    let row = client.query_one(VALUES, &[]).await.expect("it is valid");
    let answers = client.simple_query(VALUES).await.expect("it is valid");
    let Some(tokio_postgres::SimpleQueryMessage::Row(texts)) = answers.get(1) else {
        panic!("there is no row");
    };
    let mut corpus = Corpus::new();
    for (position, column) in row.columns().iter().enumerate() {
        let text = texts.get(position).expect("it is not NULL");
        for value in [row.get::<_, Binary<'_>>(position).0, text.as_bytes()] {
            let oid = column.type_().oid().to_be_bytes();
            let length = (value.len() as u32).to_be_bytes();
            let messages = [
                message(b'P', &[&b"\0SELECT $1\0\0\x01"[..], &oid].concat()),
                message(
                    b'B',
                    &[b"\0\0\0\0\0\x01", &length[..], value, b"\0\0"].concat(),
                ),
                message(b'D', b"P\0"),
                message(b'E', &[0; 5]),
            ];
            corpus.push(messages.concat());
        }
    }
    corpus
}

/// A value of any type in binary format.
struct Binary<'a>(&'a [u8]);

impl<'a> tokio_postgres::types::FromSql<'a> for Binary<'a> {
    fn from_sql(
        _: &tokio_postgres::types::Type,
        bytes: &'a [u8],
    ) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Binary(bytes))
    }

    fn accepts(_: &tokio_postgres::types::Type) -> bool {
        true
    }
}

/// The log of a sandbox that has stopped.
fn commands(data: &Path) -> Corpus {
    let log = rusqlite::Connection::open(data.join("log/log.db")).expect("the log is there");
    let entries: rusqlite::Result<Corpus> = log
        .prepare("SELECT data FROM entries ORDER BY idx")
        .and_then(|mut query| query.query_map([], |row| row.get(0))?.collect());
    vec![pyql_raft::fuzz::commands_of(&entries.expect("it is a log"))]
}

/// The definitions of the backup of version 0.5, with each part of its rows.
fn backups() -> Corpus {
    let mut rest = &include_bytes!("../../backup/old/0.5.backup")[..];
    let mut start = Vec::new();
    let mut corpus = Corpus::new();
    while let Ok((header, length)) = Header::parse(rest) {
        let part = BackupPart::open(rest.split_off(..length).expect("it is whole"));
        let content = part.and_then(|part| part.content()).expect("it is intact");
        match header.kind {
            PartKind::Head | PartKind::Definitions => start.extend([&content, NEXT_PART].concat()),
            PartKind::Rows => corpus.push([&start[..], &content].concat()),
            PartKind::End => {}
        }
    }
    corpus
}
