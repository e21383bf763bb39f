//! Sends the same messages of COPY to pyql and to PostgreSQL, and compares all that they answer.

use pyql_fixtures::Postgres;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::copy_files;
use crate::harness::sandbox::Sandbox;
use crate::harness::wire::{Login, authenticate, connect, message, read_message};

const FILES: usize = 600;

/// The number of differences after which a test ends.
const DIFFERENCES_MAX: usize = 20;

const SCHEMA: &str = "
    CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
    CREATE TABLE t (id int PRIMARY KEY, v text NOT NULL DEFAULT 'usual' CHECK (v <> 'no'));
    CREATE TABLE used (LIKE t INCLUDING ALL);
    INSERT INTO used VALUES (1, 'one'), (2, 'two');
    CREATE TABLE typed (id int GENERATED ALWAYS AS IDENTITY, p positive DEFAULT 7, s varchar(2));
    CREATE TABLE child (id int REFERENCES used);
    CREATE TABLE nothing ();
    CREATE TABLE parted (id int PRIMARY KEY, v text NOT NULL) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (10);
    CREATE TABLE high PARTITION OF parted FOR VALUES FROM (10) TO (20);
    CREATE TABLE watched (id int, v text NOT NULL DEFAULT 'usual');
    CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.v = TG_WHEN THEN RAISE 'refused'; END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER early BEFORE INSERT ON watched FOR EACH ROW EXECUTE FUNCTION watch();
    CREATE TRIGGER late AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION watch()";

/// Statements, each with the bytes that it reads. Each runs in a transaction that is rolled back.
#[rustfmt::skip]
const STATEMENTS: &[(&str, &[u8])] = &[
    ("COPY t FROM STDIN CSV HEADER; TABLE t ORDER BY 1", b"id,v\r1,a\r2,b\r"),
    ("COPY t FROM STDIN (HEADER, DELIMITER ','); TABLE t ORDER BY 1", b"id,v\r1,a\r2,b\r"),
    ("COPY t (id) FROM STDIN; TABLE t ORDER BY 1", b"1\r2\r"),
    ("COPY t FROM STDIN CSV", b"1,a\r\r\n"),
    ("COPY t FROM STDIN (HEADER 'match', NULL 0)", b""),
    ("COPY t FROM STDIN BINARY", b""),
    ("COPY t FROM STDIN BINARY", b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\xff\xffPGCOPY\n"),
    ("COPY t FROM STDIN BINARY", b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x02\x7f\0\0\0"),
    ("COPY t FROM STDIN (DELIMITER 'X'); TABLE t", b"1Xa\n"),
    ("COPY nothing FROM STDIN", b"\n\n"),
    ("COPY nothing FROM STDIN", b"\nx\n"),
    // The line of an error.
    ("COPY t FROM STDIN CSV", b"1,a\n1,b\n"),
    ("COPY t FROM STDIN CSV HEADER", b"id,v\n1,\"a\nb\"\n2,\n"),
    ("COPY t FROM STDIN CSV", b"1,a\n2,no\nx,b\n"),
    ("COPY used FROM STDIN CSV", b"3,a\n2,b\n"),
    ("COPY used FROM STDIN CSV WHERE 1 / (id - 4) <> 0", b"3,a\n4,b\n"),
    ("COPY parted FROM STDIN CSV", b"1,a\n11,b\n2,\n"),
    ("COPY parted FROM STDIN CSV", b"1,a\n21,b\n"),
    ("COPY watched FROM STDIN CSV", b"1,a\n2,BEFORE\n"),
    ("COPY watched FROM STDIN CSV", b"1,a\n2,AFTER\n"),
    ("COPY watched FROM STDIN CSV", b"1,a\n2,\n"),
    ("COPY child FROM STDIN", b"1\n5\n"),
    // ON_ERROR and LOG_VERBOSITY.
    ("COPY t FROM STDIN (FORMAT csv, ON_ERROR ignore); TABLE t", b"x,a\n2,b\n"),
    ("COPY t FROM STDIN (FORMAT csv, ON_ERROR ignore)", b"x,a\n2,no\n"),
    ("COPY t FROM STDIN (FORMAT csv, ON_ERROR 'IGNORE')", b"1,a\n2\n"),
    ("COPY t FROM STDIN (FORMAT csv, ON_ERROR stop, LOG_VERBOSITY default)", b"x,a\n"),
    ("COPY watched FROM STDIN (FORMAT csv, ON_ERROR ignore); TABLE watched", b"x,a\n2,b\ny,c\n"),
    ("COPY typed (p, s) FROM STDIN (FORMAT csv, ON_ERROR ignore, LOG_VERBOSITY verbose); SELECT p, s FROM typed",
        b"1,ab\n0,long\n,a\n2,long\n"),
    ("CREATE TEMP TABLE named (r regclass); COPY named FROM STDIN (ON_ERROR ignore); COPY named TO STDOUT", b"t\ngone\n"),
    ("COPY t FROM STDIN (ON_ERROR skip)", b""),
    ("COPY t FROM STDIN (ON_ERROR ignore, FORMAT binary)", b""),
    ("COPY t FROM STDIN (ON_ERROR ignore, ON_ERROR ignore)", b""),
    ("COPY t FROM STDIN (LOG_VERBOSITY loud)", b""),
    ("COPY t TO STDOUT (ON_ERROR stop)", b""),
    ("COPY t TO STDOUT (LOG_VERBOSITY verbose)", b""),
    // DEFAULT and FORCE.
    ("COPY t FROM STDIN (FORMAT csv, DEFAULT '-'); TABLE t ORDER BY 1", b"1,-\n2,\"-\"\n"),
    ("COPY watched (v, id) FROM STDIN (DEFAULT '\\D'); TABLE watched", b"\\D\t1\n"),
    ("COPY typed (id, p) FROM STDIN (DEFAULT '-', ON_ERROR ignore); SELECT id > 0, p FROM typed", b"-\t-\n"),
    ("COPY t FROM STDIN (DEFAULT '-')", b"-\ta\n"),
    ("COPY t FROM STDIN (DEFAULT '\\N')", b""),
    ("COPY t FROM STDIN (DEFAULT E'\\n')", b""),
    ("COPY t FROM STDIN (DEFAULT 'a,b', FORMAT csv)", b""),
    ("COPY t FROM STDIN (DEFAULT '\"', FORMAT csv)", b""),
    ("COPY t FROM STDIN (DEFAULT '-', FORMAT binary)", b""),
    ("COPY t TO STDOUT (DEFAULT '-')", b""),
    ("COPY t FROM STDIN (FORMAT csv, FORCE_NULL *)", b"1,\"\"\n"),
    ("COPY t FROM STDIN CSV FORCE NOT NULL *; TABLE t", b"1,\n"),
    ("COPY t FROM STDIN (FORMAT csv, FORCE_QUOTE *)", b""),
    ("COPY t TO STDOUT (FORMAT csv, FORCE_NULL *)", b""),
    // COPY TO.
    ("COPY (DELETE FROM used WHERE id = 1 RETURNING *) TO STDOUT CSV HEADER; TABLE used", b""),
    ("COPY (DELETE FROM used WHERE id = 9 RETURNING *) TO STDOUT BINARY", b""),
    ("COPY (INSERT INTO t VALUES (1) RETURNING v, 't'::regclass) TO STDOUT; TABLE t", b""),
    ("COPY (UPDATE used SET v = 'no' WHERE id = 1 RETURNING v) TO STDOUT", b""),
    ("COPY (WITH n AS (SELECT 2 AS id) UPDATE used SET v = 'new' FROM n WHERE n.id = used.id RETURNING v) TO STDOUT", b""),
    ("COPY (MERGE INTO t USING used ON false WHEN NOT MATCHED AND used.id = 1 THEN INSERT VALUES (5) RETURNING merge_action(), t.*) TO STDOUT", b""),
    ("COPY (WITH gone AS (DELETE FROM used RETURNING id) SELECT sum(id) FROM gone) TO STDOUT; TABLE used", b""),
    ("COPY (INSERT INTO watched VALUES (1) RETURNING *) TO STDOUT", b""),
    ("COPY (SELECT * FROM used ORDER BY 1 FOR UPDATE) TO STDOUT", b""),
    ("COPY (SELECT ARRAY['t'::regclass], ROW('int4'::regtype)) TO STDOUT", b""),
    ("COPY (DELETE FROM used) TO STDOUT", b""),
    ("SET TRANSACTION READ ONLY; COPY (DELETE FROM used RETURNING id) TO STDOUT", b""),
];

/// Requests outside of a transaction block, in order.
const COMMITTED: &[&str] = &[
    "COPY (INSERT INTO t VALUES (1, '€') RETURNING id) TO STDOUT",
    "COPY (DELETE FROM t RETURNING v) TO STDOUT (ENCODING 'LATIN1')",
    "COPY (DELETE FROM t RETURNING v) TO STDOUT",
    "TABLE t",
];

/// A session with each server.
struct Servers {
    pyql: TcpStream,
    postgres: TcpStream,
    differences: Vec<String>,
    _processes: (Sandbox, Postgres),
}

pub(super) async fn statements() -> Result<Vec<String>, String> {
    let mut servers = Servers::start(SCHEMA).await?;
    for (sql, file) in STATEMENTS {
        servers.compare_rolled_back(sql, &[file]).await;
    }
    // The error is in a later batch, and its line is cut off in the context.
    let rows: String = (3..2500).map(|id| format!("{id},a\n")).collect();
    for last in ["7,b".to_owned(), format!("0{},", "0".repeat(120))] {
        let chunks = [rows.as_bytes(), last.as_bytes()];
        servers
            .compare_rolled_back("COPY t FROM STDIN CSV", &chunks)
            .await;
    }
    for sql in COMMITTED {
        servers.compare(sql, &query(sql), 1).await;
    }

    // Describe finds no rows, and the row limit of Execute does not apply.
    let sql = "COPY (INSERT INTO t SELECT * FROM used ORDER BY 1 RETURNING id) TO STDOUT";
    let extended = [
        message(b'P', format!("\0{sql}\0\0\0").as_bytes()),
        message(b'B', &[0; 8]),
        message(b'D', b"P\0"),
        message(b'E', b"\0\0\0\0\x01"),
        message(b'S', b""),
        query("TABLE t ORDER BY 1"),
    ];
    servers.compare(sql, &extended.concat(), 2).await;
    Ok(servers.differences)
}

pub(super) async fn generated_files(seed: u64) -> Result<Vec<String>, String> {
    let mut servers = Servers::start(copy_files::TABLE).await?;
    let shortened: [(&str, &[u8]); 2] = [
        ("text", b"a\\.\nb\n"),
        ("binary", b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0"),
    ];
    for (format, file) in shortened {
        let sql = format!("COPY filled (a) FROM STDIN (FORMAT {format})");
        servers.compare_rolled_back(&sql, &[file]).await;
        let difference = servers.differences.pop().unwrap_or_default();
        assert!(
            is_stricter_on_purpose(&difference, file),
            "{sql}: {difference}"
        );
    }

    let mut random = StdRng::seed_from_u64(seed);
    let mut accepted = 0;
    for _ in 0..FILES {
        let (statement, file) = if random.random_ratio(1, 8) {
            copy_files::binary(&mut random)
        } else {
            copy_files::lines(&mut random)
        };
        let sql = format!(
            "{statement}; SELECT right(a, 20) COLLATE \"C\", length(a), right(b, 20) COLLATE \"C\", \
             length(b), i FROM filled ORDER BY 1, 2, 3, 4, 5"
        );
        let chunks = copy_files::chunks(&mut random, &file);
        let expected = servers.compare_rolled_back(&sql, &chunks).await;
        accepted += usize::from(!expected.iter().any(|line| line.starts_with('E')));
        servers
            .differences
            .pop_if(|difference| is_stricter_on_purpose(difference, &file));
        if servers.differences.len() >= DIFFERENCES_MAX {
            return Ok(servers.differences);
        }
    }
    let is_mixed = (FILES / 4..FILES * 3 / 4).contains(&accepted);
    assert!(is_mixed, "{accepted} of the files are valid");
    Ok(servers.differences)
}

/// Whether pyql has refused a file whose last rows PostgreSQL 17 drops without a word.
fn is_stricter_on_purpose(difference: &str, file: &[u8]) -> bool {
    let inner_marker = regex::bytes::Regex::new(r"(?-u)([^\r\n]|\\[\r\n])\\\.[\r\n]");
    let has_inner_marker = inner_marker.expect("it is valid").is_match(file);
    let is_cut = file.starts_with(b"PGCOPY") && !file.ends_with(b"\xff\xff");
    (has_inner_marker && difference.contains("22P04 end-of-copy marker is not alone on its line"))
        || (is_cut && difference.contains("22P04 COPY data end in a row's field count"))
}

impl Servers {
    async fn start(schema: &str) -> Result<Servers, String> {
        let sandbox = Sandbox::start();
        let reference = Postgres::reference();
        let (port, login) = sandbox.address();
        let mut servers = Servers {
            pyql: connect(port).await?,
            postgres: connect(reference.port).await?,
            differences: Vec::new(),
            _processes: (sandbox, reference),
        };
        authenticate(&mut servers.pyql, &login).await?;
        authenticate(&mut servers.postgres, &Login::postgres()).await?;
        for stream in [&servers.pyql, &servers.postgres] {
            stream.set_nodelay(true).expect("it is a TCP socket");
        }
        servers.compare(schema, &query(schema), 1).await;
        servers.differences.pop().map_or(Ok(servers), Err)
    }

    /// A server ignores the chunks if the statement reads none.
    async fn compare_rolled_back(&mut self, sql: &str, chunks: &[&[u8]]) -> Vec<String> {
        let mut request = [query("BEGIN"), query(sql)].concat();
        request.extend(chunks.iter().flat_map(|chunk| message(b'd', chunk)));
        request.extend(message(b'c', b""));
        request.extend(query("ROLLBACK"));
        let file = chunks.concat();
        let end = file[file.len().saturating_sub(200)..].escape_ascii();
        self.compare(&format!("{sql}\n{end}"), &request, 3).await
    }

    /// Returns PostgreSQL's answer to messages that hold this many requests.
    async fn compare(&mut self, title: &str, messages: &[u8], requests: usize) -> Vec<String> {
        let (found, expected) = tokio::join!(
            exchange(&mut self.pyql, messages, requests),
            exchange(&mut self.postgres, messages, requests)
        );
        if found != expected {
            let difference = format!("{title}\n  pyql: {found:?}\n  PostgreSQL: {expected:?}");
            self.differences.push(difference);
        }
        expected
    }
}

fn query(sql: &str) -> Vec<u8> {
    message(b'Q', format!("{sql}\0").as_bytes())
}

/// Returns a line for each message of the answer.
async fn exchange(stream: &mut TcpStream, messages: &[u8], mut requests: usize) -> Vec<String> {
    stream.write_all(messages).await.expect("the server reads");
    let mut lines = Vec::new();
    while requests > 0 {
        let (tag, body) = read_message(stream).await.expect("the server answers");
        requests -= usize::from(tag == b'Z');
        match tag {
            // Oids differ, and PostgreSQL begins a COPY TO before its statement can fail.
            b'T' | b'H' => {}
            b'N' => lines.push(format!("N {}", field(&body, b'M'))),
            b'E' => {
                let has_skipped = lines.iter().any(|line| line.starts_with("N skipping"));
                let error = error_line(&body);
                lines.push(if has_skipped {
                    up_to_line_number(&error).to_owned()
                } else {
                    error
                });
            }
            _ => lines.push(format!("{} {}", char::from(tag), body.escape_ascii())),
        }
    }
    lines
}

/// The SQLSTATE and the message of an error, and the part of its context that COPY adds.
fn error_line(body: &[u8]) -> String {
    let state = field(body, b'C');
    let mut message = field(body, b'M');
    if state == "22021" {
        // PostgreSQL also lists the bytes after the invalid one.
        message.truncate(message.find(" 0x").map_or(0, |start| start + " 0xff".len()));
    }
    let context = field(body, b'W');
    let of_copy = context.find("COPY ").map_or("", |start| &context[start..]);
    format!("E {state} {message} {of_copy}")
}

/// After it has skipped a row, PostgreSQL 17 adds that row's column to the context of any error.
fn up_to_line_number(error: &str) -> &str {
    let Some((_, number)) = error.split_once(", line ") else {
        return error;
    };
    let rest = number.trim_start_matches(|character: char| character.is_ascii_digit());
    &error[..error.len() - rest.len()]
}

fn field(body: &[u8], code: u8) -> String {
    let mut fields = body.split(|byte| *byte == 0);
    let found = fields.find_map(|field| field.strip_prefix(&[code]));
    String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
}
