//! Random histories.

use std::collections::BTreeMap;

use pyql_base::error::SqlState;
use pyql_expression::context::RandomState;
use pyql_types::encode::row_hash;
use pyql_types::write::{Assigned, Assignment, RowChange};

use super::*;

/// The number of deliveries in a history.
const ROUNDS: usize = 60;

/// Tables with every type and every kind of constraint.
const TABLES: &str = "
CREATE TABLE parent (
    id int PRIMARY KEY,
    code text UNIQUE,
    a int,
    b numeric(6,2) CHECK (b < 100 OR b = 'NaN'),
    UNIQUE (a, b)
);
CREATE TABLE child (
    id int8 PRIMARY KEY,
    parent int REFERENCES parent,
    code text REFERENCES parent (code) DEFERRABLE INITIALLY DEFERRED,
    above int8 REFERENCES child ON DELETE CASCADE,
    a int,
    b numeric,
    place int UNIQUE DEFERRABLE,
    FOREIGN KEY (a, b) REFERENCES parent (a, b) MATCH FULL
);
CREATE TABLE leaf (
    id int PRIMARY KEY,
    parent int REFERENCES parent,
    code text REFERENCES parent (code)
);
CREATE TABLE value (
    id numeric,
    part text,
    flag bool NOT NULL,
    i2 int2,
    f4 float4,
    f8 float8 UNIQUE,
    n numeric,
    t text,
    v varchar(5),
    c char(3),
    bytes bytea,
    d date,
    clock time,
    ts timestamp(0),
    tz timestamptz,
    span interval UNIQUE,
    u uuid,
    j json,
    jb jsonb,
    PRIMARY KEY (id, part)
);
CREATE UNIQUE INDEX ON value (lower(t)) WHERE flag;
CREATE UNIQUE INDEX ON value (jb, u) NULLS NOT DISTINCT;
CREATE INDEX ON value (n, d DESC);
CREATE TABLE keyless (a int, b text UNIQUE);
";

/// Texts of values for each type, among them the extreme ones.
fn texts(ty: &Type) -> &'static [&'static str] {
    match ty {
        Type::Bool => &["t", "f"],
        Type::Int2 => &["-32768", "0", "1", "32767"],
        Type::Int4 | Type::Int8 => &["0", "1", "2", "3", "4", "5", "6", "2147483647"],
        Type::Float4 => &["0", "NaN", "-Infinity", "0.1", "1e-45", "3.4028235e38"],
        Type::Float8 => &["0", "NaN", "Infinity", "-1e308", "5e-324", "0.1", "-2"],
        Type::Numeric(Some(_)) => &["0", "1", "1.5", "-1.50", "99.99", "NaN", "100"],
        Type::Numeric(None) => &[
            "0",
            "0.00",
            "1",
            "1.0",
            "1.5",
            "NaN",
            "-Infinity",
            "Infinity",
            "1e400",
            "-123456789012345678901234567890.0987654321",
            "1e-300",
        ],
        Type::Text => &[
            "",
            "a",
            "A",
            "a ",
            "ä",
            "Ä",
            "\u{1f600}",
            "it's \\ \"x\"",
            "\n\t\u{1}",
            "\\N",
            "{}",
        ],
        Type::Varchar(_) | Type::Char(_) => &["", "a", "b  ", "ß\u{1f600}c"],
        Type::Bytea => &["", "\\x00", "\\xff0027", "\\x5c"],
        Type::Uuid => &[
            "00000000-0000-0000-0000-000000000000",
            "ffffffff-ffff-ffff-ffff-ffffffffffff",
        ],
        Type::Json => &[
            "{\"a\": 1,  \"a\": 2}",
            " [ ]",
            "null",
            "1.50",
            "\"\\u00e9\"",
        ],
        Type::Jsonb => &[
            "{\"b\": 1, \"aa\": [1.0, null]}",
            "{\"b\": 1, \"aa\": [1, null]}",
            "null",
            "1e30",
            "\"\\u00e9\\n\"",
            "[]",
        ],
        _ => times(ty),
    }
}

fn times(ty: &Type) -> &'static [&'static str] {
    match ty {
        Type::Date => &[
            "infinity",
            "-infinity",
            "0044-03-15 BC",
            "4713-01-01 BC",
            "5874897-12-31",
            "2000-02-29",
        ],
        Type::Time(_) => &["00:00", "24:00", "12:34:56.789012"],
        Type::Timestamp(_) | Type::Timestamptz(_) => &[
            "infinity",
            "-infinity",
            "4713-01-01 00:00:00 BC",
            "294276-12-31 23:59:59",
            "1999-12-31 23:59:59.999999",
        ],
        Type::Interval(_) => &[
            "0",
            "1 mon",
            "30 days",
            "720:00:00",
            "-1 year 2 days 03:04:05.006",
            "178000000 years",
            "-2147483648 days",
        ],
        _ => panic!("no texts for {ty}"),
    }
}

/// Generates writes for the tables of a pair.
struct Generator {
    random: RandomState,
    /// Hidden keys are never used twice.
    hidden: i64,
}

impl Generator {
    fn below(&mut self, limit: usize) -> usize {
        (self.random.draw() % limit as u64) as usize
    }

    fn value(&mut self, column: &pyql_catalog::schema::Column) -> Value {
        if column.hidden {
            self.hidden += 1;
            return Value::Int(self.hidden);
        }
        let null_in = if column.not_null { 50 } else { 4 };
        if self.below(null_in) == 0 {
            return Value::Null;
        }
        let texts = texts(&column.ty);
        value(texts[self.below(texts.len())], &column.ty)
    }

    fn row(&mut self, table: &Table) -> Row {
        table
            .columns
            .iter()
            .map(|column| self.value(column))
            .collect()
    }

    /// The key of a row that probably exists.
    fn key(&mut self, table: &Table, rows: &[Row]) -> Row {
        if rows.is_empty() || self.below(8) == 0 {
            key_of(table, &self.row(table))
        } else {
            key_of(table, &rows[self.below(rows.len())])
        }
    }

    fn write(&mut self, table: &Table, rows: &[Row]) -> Write {
        match self.below(10) {
            0..4 => Write::Insert {
                table: table.id,
                rows: (0..=self.below(3)).map(|_| self.row(table)).collect(),
            },
            4 | 5 => self.update(table, rows),
            6 => Write::Delete {
                table: table.id,
                key: self.key(table, rows),
            },
            7 => Write::EndOfStatement,
            _ => Write::Rows {
                table: table.id,
                changes: self.changes(table, rows),
            },
        }
    }

    fn update(&mut self, table: &Table, rows: &[Row]) -> Write {
        let position = self.below(table.visible().count());
        let column = &table.columns[position];
        let expression = match &column.ty {
            Type::Int4 | Type::Int8 => Some(format!("({} + 1)", quote(&column.name))),
            // Gives a negative zero.
            Type::Float8 => Some(format!("({} * $1)", quote(&column.name))),
            _ => None,
        };
        let value = match expression {
            Some(text) if self.below(2) == 0 => Assigned::Expression {
                text: text.into(),
                parameters: vec![Value::Float(-1.0)],
            },
            _ => Assigned::Constant(self.value(column)),
        };
        Write::Update {
            table: table.id,
            key: self.key(table, rows),
            set: vec![Assignment {
                column: position as u16,
                value,
            }],
        }
    }

    /// Changes of several rows: some are deleted, some get new values, and some
    /// exchange the values of a column.
    fn changes(&mut self, table: &Table, rows: &[Row]) -> Vec<RowChange> {
        let mut changes: Vec<RowChange> = Vec::new();
        let first = self.below(rows.len().max(1));
        let some: Vec<&Row> = rows.iter().skip(first).take(self.below(4)).collect();
        let visible = table.visible().count();
        let swapped = self.below(visible);
        for (number, row) in some.iter().enumerate() {
            let mut after = (*row).clone();
            match self.below(4) {
                0 => {
                    let position = self.below(visible);
                    after[position] = self.value(&table.columns[position]);
                }
                _ => after[swapped] = some[(number + 1) % some.len()][swapped].clone(),
            }
            changes.push(RowChange {
                key: key_of(table, row),
                before: Some(row_hash(row)),
                after: (self.below(5) > 0).then_some(after),
            });
        }
        if self.below(4) == 0 {
            let row = self.row(table);
            let key = key_of(table, &row);
            let is_new = |change: &RowChange| encode_key(&change.key) != encode_key(&key);
            if changes.iter().all(is_new) {
                changes.push(RowChange {
                    key,
                    before: None,
                    after: Some(row),
                });
            }
        }
        changes
    }
}

/// The tables `parent` and `leaf`, with their rows.
struct Family<'a> {
    parent: (&'a Table, &'a [Row]),
    leaf: (&'a Table, &'a [Row]),
}

impl Generator {
    /// Writes that give rows parents which exist, or delete a parent together
    /// with its children, sometimes all but one.
    fn family(&mut self, family: &Family<'_>) -> Vec<Write> {
        let (parent, parents) = family.parent;
        let (leaf, leaves) = family.leaf;
        if parents.is_empty() {
            return Vec::new();
        }
        let first = &parents[self.below(parents.len())];
        if self.below(3) > 0 {
            let second = &parents[self.below(parents.len())];
            let id = self.value(&leaf.columns[0]);
            return vec![Write::Insert {
                table: leaf.id,
                rows: vec![vec![id, first[0].clone(), second[1].clone()]],
            }];
        }
        let delete = |table: &Table, row: &Row| Write::Delete {
            table: table.id,
            key: key_of(table, row),
        };
        let refers = |row: &&Row| row[1] == first[0] || row[2] == first[1];
        let children = leaves.iter().filter(refers).skip(self.below(2));
        let children = children.map(|row| delete(leaf, row));
        std::iter::once(delete(parent, first))
            .chain(children)
            .collect()
    }
}

/// Delivers random entries, divided in different ways, and compares everything
/// after each delivery. Counts the outcomes by SQLSTATE.
async fn history<R: TestServer>(seed: u64, outcomes: &mut BTreeMap<SqlState, usize>) {
    let tables = if R::HAS_SIDE_TABLES {
        TABLES.to_owned()
    } else {
        TABLES.replace("CREATE UNIQUE INDEX", "CREATE INDEX")
    };
    let mut pair = ReplicaPair::<R>::new(&tables).await;
    let mut generator = Generator {
        random: RandomState(seed),
        hidden: 0,
    };
    for round in 0..ROUNDS {
        let tables: Vec<Arc<Table>> = pair.embedded.schema().tables.values().cloned().collect();
        let rows: Vec<Vec<Row>> = tables.iter().map(|table| pair.rows(table)).collect();
        let position = |name: &str| tables.iter().position(|table| table.name == name).unwrap();
        let parent = position("parent");
        let leaf = position("leaf");
        let family = Family {
            parent: (&tables[parent], &rows[parent]),
            leaf: (&tables[leaf], &rows[leaf]),
        };
        let mut entries = Vec::new();
        for _ in 0..=generator.below(3) {
            let mut transactions = Vec::new();
            for _ in 0..generator.below(8) {
                let mut writes = Vec::new();
                for _ in 0..=generator.below(3) {
                    let position = generator.below(tables.len());
                    writes.push(generator.write(&tables[position], &rows[position]));
                }
                if generator.below(3) == 0 {
                    writes = generator.family(&family);
                }
                if generator.below(60) == 0 {
                    let tables = ["parent", "child", "leaf"].map(|name| pair.table(name).id);
                    writes.push(Write::Truncate {
                        tables: tables.into(),
                    });
                }
                transactions.push(pair.transaction(writes));
            }
            entries.push(transactions);
        }
        let contents = entries.iter().map(|entry| pair.batch(entry)).collect();
        for outcome in pair.deliver(contents).await {
            let state = match outcome.result {
                Ok(_) => SqlState::SUCCESS,
                Err(failure) => failure.sql_state(),
            };
            *outcomes.entry(state).or_default() += 1;
        }
        pair.compare(&format!("round {round} of seed {seed}")).await;
        if generator.below(40) == 0 {
            pair = pair.reopen().await;
        }
    }
}

/// Runs histories that together have outcomes of every kind.
async fn histories<R: TestServer>(seeds: std::ops::Range<u64>) {
    let mut outcomes = BTreeMap::new();
    for seed in seeds {
        history::<R>(seed, &mut outcomes).await;
    }
    for state in [
        b"00000", b"22003", b"23502", b"23503", b"23505", b"23514", b"40001",
    ] {
        assert!(outcomes.contains_key(&SqlState(*state)), "{outcomes:?}");
    }
}

/// Random transactions have the same outcomes and leave the same rows on both engines.
pub async fn random_histories_have_the_same_results<R: TestServer>() {
    histories::<R>(1..5).await;
}

/// Run by hand after changes of what is searched for.
pub async fn many_random_histories_have_the_same_results_nightly<R: TestServer>() {
    histories::<R>(100..200).await;
}
