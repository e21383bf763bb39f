//! Tests of streams that share a connection.

use futures::FutureExt;
use pyql_base::runtime::Task;
use tokio::sync::mpsc;

use super::*;

/// Returns the end that opens streams, the streams at the other end, and the task of both.
fn connect() -> (Multiplexer, mpsc::Receiver<Stream>, Task<()>) {
    // Frames arrive in parts.
    let (near, far) = tokio::io::duplex(1000);
    let client = Multiplexer::default();
    let server = Multiplexer::default();
    let own = client.clone();
    let (accept, accepted) = mpsc::channel(8);
    let task = Runtime::real().spawn("ends", async move {
        tokio::join!(
            own.run(near, Side::Opens, drop),
            server.run(far, Side::Accepts, |stream| drop(accept.try_send(stream)))
        );
    });
    (client, accepted, task)
}

#[tokio::test]
async fn a_stream_that_is_not_read_delays_only_its_writer() {
    let (client, mut accepted, task) = connect();
    let mut slow = client.open().unwrap();
    let mut quick = client.open().unwrap();
    let sent: Vec<u8> = (0..3 * WINDOW_BYTES)
        .map(|position| (position % 251) as u8)
        .collect();
    let (first, rest) = sent.split_at(WINDOW_BYTES);
    slow.write_all(first).await.unwrap();
    quick.write_u8(7).await.unwrap();
    let mut slow_there = accepted.recv().await.unwrap();
    assert_eq!(accepted.recv().await.unwrap().read_u8().await.unwrap(), 7);
    assert!(slow.write_u8(0).now_or_never().is_none());
    drop(quick);

    let is_at_end = slow_there.watch_end();
    let mut received = Vec::new();
    assert!(!is_at_end());
    tokio::try_join!(
        async move { slow.write_all(rest).await },
        slow_there.read_to_end(&mut received)
    )
    .unwrap();
    assert!(received == sent && is_at_end());
    client.end_when_unused();
    assert!(client.open().is_none());
    task.await.unwrap();
}

#[tokio::test]
async fn streams_end_with_their_connection() {
    let (client, mut accepted, task) = connect();
    let mut stream = client.open().unwrap();
    let _there = accepted.recv().await;
    drop(task);
    assert!(stream.read_u8().await.is_err() && stream.write_u8(1).await.is_err());
    assert!(client.open().is_none());
}

#[test]
fn a_silent_connection_ends_and_an_idle_one_does_not() {
    let runtime = Runtime::simulated(1);
    let ran = runtime.block_on(async {
        let client = Multiplexer::default();
        let server = Multiplexer::default();
        let (near, far) = tokio::io::duplex(1000);
        let mut near = std::pin::pin!(client.run(near, Side::Opens, drop));
        let mut far = std::pin::pin!(server.run(far, Side::Accepts, drop));
        let both = futures::future::select(&mut near, &mut far);
        assert!(runtime.timeout(PING_EVERY.get() * 60, both).await.is_err());
        let mut stream = client.open().unwrap();
        assert!(runtime.timeout(PING_EVERY.get() * 8, near).await.is_ok());
        assert!(stream.read_u8().await.is_err() && client.open().is_none());
    });
    ran.unwrap();
}

#[test]
fn invalid_frames_are_errors() {
    for (kind, length) in [(OPEN, 0), (READ, 1), (DATA, WINDOW_BYTES + 1), (0, 0)] {
        let mut sender = ConnectionState::default();
        drop((sender.put(OPEN, 1, 0), sender.put(kind, 1, length)));
        let taken = ConnectionState::default().take_frames(
            &mut sender.out[..].into(),
            &mut Vec::new(),
            &mut Vec::new(),
        );
        assert!(taken.is_err(), "{kind}");
    }
}

#[tokio::test]
async fn a_writer_learns_that_its_bytes_were_read() {
    let (client, mut accepted, _task) = connect();
    let mut near = client.open().unwrap();
    let mut far = accepted.recv().await.unwrap();
    let delivery = far.delivery();
    far.write_u8(1).await.unwrap();
    near.read_u8().await.unwrap();
    assert!(!delivery.is_complete());
    near.write_u8(2).await.unwrap();
    far.read_u8().await.unwrap();
    assert!(delivery.is_complete(), "the next write tells it");

    far.write_u16(3).await.unwrap();
    near.read_u8().await.unwrap();
    let wait = Duration::from_millis(20);
    let waited = tokio::time::timeout(wait, delivery.complete()).await;
    assert!(waited.is_err(), "a byte is left");
    tokio::try_join!(delivery.complete(), near.read_u8()).unwrap();

    far.write_u8(4).await.unwrap();
    drop(near);
    assert!(delivery.complete().await.is_err());
}
