//! The client with a real server, and with one that breaks the protocol.

use std::time::Duration;

use postgres_types::Type;
use pyql_base::error::SqlState;
use pyql_conformance::TestServer;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::*;
use crate::Config;
use crate::session::Session;
use crate::testing::Server;

async fn connect(config: &Config) -> Connection {
    let runtime = Runtime::real();
    Connection::open(&config.address, &runtime).await.unwrap()
}

async fn value(connection: &Connection, sql: &str) -> String {
    connection.value(sql).await.unwrap().unwrap_or_default()
}

async fn becomes(connection: &Connection, sql: &str, expected: &str) {
    for _ in 0..3000 {
        if value(connection, sql).await == expected {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("{sql} does not become {expected}");
}

/// The first statement is cancelled, as if somebody had cancelled BEGIN.
#[tokio::test]
#[ignore = "run by ./test"]
async fn write_of_any_size_ends_at_its_first_error() {
    let server = Server::get();
    let config = server.database().await;
    let mut session = Session::connect(&config, &Runtime::real()).await.unwrap();
    session
        .run("CREATE TABLE public.t (data bytea)")
        .await
        .unwrap();
    let cancelled = "SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(60)";
    for bytes in [10, 33 << 10, 8 << 20] {
        for is_overlapping in [false, true] {
            session.queue(cancelled, Vec::new());
            for _ in 0..2 {
                let row = vec![Parameter::Binary(vec![7; bytes])];
                session.queue("INSERT INTO public.t VALUES ($1)", row);
            }
            session.queue("COMMIT", Vec::new());
            let done = if is_overlapping {
                session.start_pipeline().await.unwrap().await
            } else {
                session.send_pipeline(usize::MAX).await.map(drop)
            };
            assert!(done.unwrap_err().to_string().contains("57014"));
            let rows = session.fetch("TABLE public.t", Vec::new()).await.unwrap();
            assert_eq!(rows.len(), 0, "{bytes} bytes");
        }
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn pipeline_is_one_transaction_unless_it_opens_one() {
    let server = Server::get();
    let config = server.database().await;
    let [writer, reader] = [connect(&config).await, connect(&config).await];
    writer.run("CREATE TABLE t (id int UNIQUE)").await.unwrap();
    let send = |statements: &[&str]| {
        let add = |request: Request, sql: &&str| request.execute_once(sql, &[], &[]);
        writer.send(statements.iter().fold(Request::pipeline(), add))
    };
    let insert = "INSERT INTO t VALUES (1)";
    let refused = send(&[insert, insert]).finish().await.unwrap_err();
    assert_eq!(refused.state(), Some(SqlState::UNIQUE_VIOLATION));
    send(&["BEGIN", insert]).finish().await.unwrap();
    assert_eq!(value(&reader, "SELECT count(*) FROM t").await, "0");
    send(&["COMMIT"]).finish().await.unwrap();
    assert_eq!(value(&reader, "SELECT count(*) FROM t").await, "1");
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn full_buffers_in_both_directions_block_nobody() {
    let server = Server::get();
    let connection = connect(&server.database().await).await;
    let types = [Type::BYTEA.oid()];
    let echo = connection.prepare("SELECT $1", &types).await.unwrap();
    let large = [Parameter::Binary(vec![7; 1 << 20])];
    let request = || (0..32).fold(Request::pipeline(), |sent, _| sent.execute(&echo, &large));
    assert_eq!(connection.send(request()).rows().await.unwrap().len(), 32);

    let mut flushed = connection.send(request());
    connection.flush().await;
    assert_eq!(flushed.rows().await.unwrap().len(), 32);
    drop(connection.send(request()));
    assert_eq!(value(&connection, "SELECT 'next'").await, "next");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn each_request_gets_its_own_answer_whoever_stops_reading() {
    let server = Server::get();
    let config = server.database().await;
    let [connection, other] = [connect(&config).await, connect(&config).await];
    let runtime = Runtime::real();
    let mut readers = Vec::new();
    for number in 0..300 {
        let sql = match number % 5 {
            0 => "SELECT 1 / 0".to_owned(),
            _ => format!("SELECT {number} FROM generate_series(0, {number})"),
        };
        let mut answer = connection.send(Request::simple(&sql));
        match number % 3 {
            0 => drop(answer),
            1 => drop(futures::poll!(std::pin::pin!(answer.next()))),
            _ => readers.push(runtime.spawn("reader", async move {
                let rows = answer.rows().await.unwrap_or_default();
                let expected = if number % 5 == 0 { 0 } else { number + 1 };
                assert_eq!(rows.len(), expected);
            })),
        }
    }
    for reader in readers {
        reader.await.unwrap();
    }

    // The server finishes a request whose large answer nobody reads.
    let unread = "SELECT repeat('x', 1000) FROM generate_series(1, 30000); CREATE TABLE done ()";
    drop(connection.send(Request::simple(unread)));
    becomes(&other, "SELECT to_regclass('done')", "done").await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn copy_goes_both_ways() {
    let server = Server::get();
    let connection = connect(&server.database().await).await;
    let sql = "CREATE TABLE t (id int); COPY t FROM STDIN; COPY t TO STDOUT";
    let mut answer = connection.send(Request::simple(sql));
    while !matches!(answer.next().await.unwrap(), Some(Reply::Copying)) {}
    connection.send_copy_data(b"1\n2").unwrap();
    connection.send_copy_data(b"3\n").unwrap();
    connection.send_copy_done();
    let mut copied = Vec::new();
    while let Some(reply) = answer.next().await.unwrap() {
        if let Reply::CopyData(data) = reply {
            copied.extend(data);
        }
    }
    assert_eq!(copied, b"1\n23\n");
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn statements_and_sessions_end() {
    let server = Server::get();
    let config = server.database().await;
    let [connection, other] = [connect(&config).await, connect(&config).await];
    drop(connection.prepare("SELECT 1", &[]).await.unwrap());
    let count = "SELECT count(*) FROM pg_prepared_statements";
    let count = connection.prepare(count, &[]).await.unwrap();
    let mut answer = connection.send(Request::pipeline().execute(&count, &[]));
    assert_eq!(answer.rows().await.unwrap()[0].get::<i64>(0).unwrap(), 1);
    assert!(connection.run("SELECT '\0'").await.is_err());

    let process = value(&connection, "SELECT pg_backend_pid()").await;
    let mut sleeping = connection.send(Request::simple("SELECT pg_sleep(60)"));
    connection.flush().await;
    let waits = format!("SELECT wait_event FROM pg_stat_activity WHERE pid = {process}");
    becomes(&other, &waits, "PgSleep").await;
    let key = connection.cancel_key();
    key.cancel(&config.address).await.unwrap();
    let cancelled = sleeping.finish().await.unwrap_err();
    assert_eq!(cancelled.state(), Some(SqlState::QUERY_CANCELED));

    assert!(!connection.is_closed());
    value(&other, &format!("SELECT pg_terminate_backend({process})")).await;
    while !connection.is_closed() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(connection.run("").await.unwrap_err().state(), None);
}

#[tokio::test]
async fn server_that_breaks_the_protocol_is_left() {
    let admitted = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
    let offer = b"R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0";
    let cases: [(&[&[u8]], &str); 6] = [
        (&[b"E\0\x10\0\0"], "a message of 1048576 bytes"),
        (&[b"R\0\0\0\0"], "invalid message length"),
        // This server admits a client without having proved that it knows the password.
        (&[offer, admitted], "unexpected message"),
        (&[admitted, b"D\x7f\0\0\0"], "a message of 2130706432 bytes"),
        (&[admitted, b"D\0\0\0\x0a\0\x01\0\0\0\0"], "does not match"),
        (&[admitted, b"?\0\0\0\x04"], "unknown message tag"),
    ];
    for (messages, expected) in cases {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let url = format!("postgres://ann:secret@{at}/shop?sslmode=disable");
        let address = Address::parse(&url, &|_| None).unwrap();
        let serving = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&messages.concat()).await.unwrap();
            socket
        };
        let asking = async {
            let connection = Connection::open(&address, &Runtime::real()).await?;
            connection.run("SELECT 1").await
        };
        let error = tokio::join!(serving, asking).1.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
