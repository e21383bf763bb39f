//! A replica that builds a load ahead must agree with one that inserts its rows.

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_engine::index_build::{BuildId, BuildRequest, BuildState, PlannedLoad};
use pyql_types::chunk::{ChunkReader, ChunkRef, changes};

use super::large::{LAYOUTS, add, indexes_of_every_kind, numbered_row};
use super::*;

struct Logged(Vec<Write>, Vec<ChunkRef>);

impl Logged {
    fn of(writes: &[Write]) -> Logged {
        let entries = (1..).zip(writes.chunks(1)).map(|(index, chunk)| ChunkRef {
            index: Index(index),
            changes: changes(chunk),
        });
        Logged(writes.to_vec(), entries.collect())
    }
}

impl ChunkReader for Logged {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn entries(&self) -> &[ChunkRef] {
        &self.1
    }

    fn read(&self, position: usize) -> Result<Vec<Write>, String> {
        Ok(vec![self.0[position].clone()])
    }
}

fn rows(ids: impl IntoIterator<Item = i64>) -> Write {
    let rows = ids.into_iter().map(numbered_row).collect();
    Write::Insert { table: TABLE, rows }
}

fn build(writer: &mut Writer, of: TransactionId, writes: &[Write]) {
    let chunks: Arc<dyn ChunkReader> = Arc::new(Logged::of(writes));
    let load = PlannedLoad {
        schema: writer.schema().version,
        table: TABLE,
        of,
        chunks: chunks.entries().to_vec(),
    };
    let request = BuildRequest::Load(BuildId(1), Arc::new(load));
    while let Ok(BuildState::Scanning(..) | BuildState::Loading(..)) =
        writer.build_ahead(&request, Some(chunks.clone()), &Runtime::real())
    {
        if !writer.upkeep().unwrap() {
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
    }
}

/// Commits `all` on a table with `old_rows`, with and without a build of `ahead`.
fn check(old_rows: i64, [ahead, all]: [&[Write]; 2], between: fn(&mut File), is_used: bool) {
    for (format, key) in LAYOUTS {
        let [built, plain] = [true, false].map(|builds| {
            let mut file = File::large_in(format, key, old_rows);
            file.change(indexes_of_every_kind().iter().map(add).collect());
            let id = file.id();
            let root = file.root_of("t");
            if builds {
                build(&mut file.writer, id, ahead);
            }
            between(&mut file);
            let schema = file.writer.schema().version;
            let writes = vec![rows([1000])];
            let outcomes = file.deliver(ApplyContent::Transactions {
                schema,
                transactions: &[Transaction { id, writes }],
                chunks: Some(&Logged::of(all)),
            });
            assert_eq!(file.root_of("t") != root, builds && is_used);
            let end = BuildRequest::End(BuildId(1));
            file.writer
                .build_ahead(&end, None, &Runtime::real())
                .unwrap();
            file.settle();
            let sum = hash::whole(file.writer.path(), TABLE);
            (outcomes.unwrap(), sum.rows, sum.hash)
        });
        assert_eq!(built, plain);
    }
}

#[test]
fn a_load_is_used_for_an_empty_or_truncated_table() {
    let tables = vec![TABLE];
    let all = [
        Write::Truncate { tables },
        rows(50..150),
        rows((3..50).rev()),
        rows([200]),
    ];
    check(0, [&all[1..3], &all[1..]], |_| {}, true);
    check(2, [&all, &all], |_| {}, true);
}

#[test]
fn a_load_may_have_long_keys() {
    let long = |id: i64| row(id, &format!("{id:0300}"), "60");
    let all = [Write::Insert {
        table: TABLE,
        rows: [2, 1, 3].map(long).to_vec(),
    }];
    check(0, [&all, &all], |_| {}, true);
}

#[test]
fn a_load_is_not_used_if_the_table_would_get_other_rows() {
    let all = [rows(10..20), rows(20..30)];
    check(2, [&all, &all], |_| {}, false);
    check(0, [&all, &all[..1]], |_| {}, false);
    check(
        0,
        [&all, &all],
        |file| drop(file.insert(numbered_row(1))),
        false,
    );
}

#[test]
fn a_load_is_refused_like_its_rows() {
    let one = |row| Write::Insert {
        table: TABLE,
        rows: vec![row],
    };
    let twin = one(row(77, &format!("{:060}", 5), "1"));
    for wrong in [rows([5]), rows([1000]), twin, one(vec![Value::Null; 3])] {
        let all = [rows(1..10), wrong];
        check(0, [&all, &all], |_| {}, false);
    }
}
