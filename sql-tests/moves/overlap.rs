//! Deliveries to a distant mirror overlap, and none commits unless its predecessor has.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures::future::join_all;
use tokio_postgres::Client;

use super::Kind;
use super::proxy::{Server, directly, port, with_port};
use crate::harness::proxied::{Proxied, connect};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

const TABLES: &str = "
CREATE TABLE notes (id int PRIMARY KEY, body text, n int DEFAULT 0);
INSERT INTO notes SELECT g, '' FROM generate_series(1, 4) g";

const ALL_NOTES: &str = "SELECT * FROM notes ORDER BY id";

/// The relay holds back the answer to a request with this text. It is also the text by which the relay
/// recognises an answer that it is to lose.
const MUTING: &str = "Batch";

/// The number of deliveries that must be on their way together.
const WRITES: usize = 3;

/// The leader must first measure the distance, and a health check ends an overlap. So the best run counts.
const RUNS_MAX: usize = 30;

/// The time after which a run is given up, before the mirror would count as too slow.
const MUTED_MAX: Duration = Duration::from_secs(1);

/// A proxy whose mirror is behind a relay.
struct Distant {
    clients: Vec<Client>,
    relay: Arc<Proxy>,
    mirror: Client,
    /// The mirror's URL for a superuser.
    owner: String,
    runs: Cell<usize>,
    proxy: Proxied,
    _server: Server,
}

impl Distant {
    async fn start() -> Distant {
        let server = Server::start(Kind::Postgres).await;
        let urls = [server.create("shop").await, server.create("copy").await];
        directly(&urls[0], TABLES).await;
        let relay = Proxy::to(port(&urls[1])).await;
        let proxy = Proxied::start(&urls[0], &[&with_port(&urls[1], relay.port)]).await;
        Distant {
            clients: join_all([(); WRITES].map(|()| proxy.client())).await,
            relay,
            mirror: connect(&urls[1]).await,
            owner: format!("postgres://test@127.0.0.1:{}/copy", port(&urls[1])),
            runs: Cell::new(0),
            proxy,
            _server: server,
        }
    }

    /// Updates the first notes, each when the mirror was sent the note before, and holds back the mirror's
    /// answers. `None` unless all notes are sent. Otherwise returns the result of `meanwhile`.
    async fn write_muted<T>(&self, meanwhile: impl Future<Output = T>) -> Option<T> {
        let number = self.runs.replace(self.runs.get() + 1);
        assert!(number < RUNS_MAX, "deliveries do not overlap");
        let body = |id: usize| format!("{MUTING} {number} {id}");
        let is_over = Cell::new(false);
        let sent = async |id: usize| {
            while id > 0 && !is_over.get() && !self.relay.has_recorded(body(id).as_bytes()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let answered = Cell::new(0);
        let write = async |(before, client): (usize, &Client)| {
            sent(before).await;
            run(client, &update(before + 1, &body(before + 1))).await;
            answered.set(answered.get() + 1);
        };
        let watch = async {
            let all = async {
                sent(WRITES).await;
                meanwhile.await
            };
            let result = tokio::time::timeout(MUTED_MAX, all).await.ok();
            is_over.set(true);
            *self.relay.muted_by.lock() = None;
            // A busy machine may have taken the mirror out of sync.
            if answered.get() == 0 { result } else { None }
        };
        *self.relay.recorded.lock() = Some(Vec::new());
        *self.relay.muted_by.lock() = Some(MUTING.as_bytes());
        let writes = join_all(self.clients.iter().enumerate().map(write));
        tokio::join!(writes, watch).1
    }

    /// Makes the mirror distant, and writes until its deliveries overlap again after a failure.
    async fn warm_up(&self) {
        self.proxy.await_sync().await;
        self.relay.delay.store(20, SeqCst);
        for number in 0..50 {
            run(&self.clients[0], &update(4, &number.to_string())).await;
        }
    }

    /// Completes when the mirror has committed the last note of [`Distant::write_muted`].
    async fn last_committed(&self) {
        let sql = format!("SELECT n FROM notes WHERE id = {WRITES}");
        while answer(&self.mirror, &sql).await != self.runs.get().to_string() {}
    }

    /// Checks that each write has counted once, and that no comparison has found a difference.
    async fn expect_equal(&self) {
        self.proxy.await_sync().await;
        let counts = format!("SELECT DISTINCT n FROM notes WHERE id <= {WRITES}");
        let runs = self.runs.get().to_string();
        assert_eq!(answer(&self.mirror, &counts).await, runs);
        let log = self.proxy.log.text();
        assert!(!log.contains("differs"), "{log}");
    }
}

fn update(id: usize, body: &str) -> String {
    format!("UPDATE notes SET body = '{body}', n = n + 1 WHERE id = {id}")
}

async fn overlapping() {
    let distant = Distant::start().await;
    loop {
        distant.warm_up().await;
        if distant
            .write_muted(distant.last_committed())
            .await
            .is_some()
        {
            break;
        }
    }
    distant.expect_equal().await;
}

async fn lost_answers() {
    let distant = Distant::start().await;
    loop {
        distant.warm_up().await;
        let lose = async {
            distant.last_committed().await;
            distant.relay.delay.store(0, SeqCst);
            distant.relay.losses.store(1, SeqCst);
        };
        if distant.write_muted(lose).await.is_some() {
            break;
        }
    }
    assert_eq!(distant.relay.losses.load(SeqCst), 0);
    distant.expect_equal().await;
}

/// Fails each change of the first note once, at its COMMIT. After any earlier error, the aborted
/// transaction would still be open, and stop the next delivery by itself.
const FAILING_COMMIT: &str = "
CREATE SCHEMA faults;
CREATE SEQUENCE faults.tries;
CREATE FUNCTION faults.fail() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
    IF nextval('faults.tries') % 2 = 1 THEN RAISE 'not now'; END IF;
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER fail AFTER UPDATE ON notes INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION faults.fail();
ALTER TABLE notes ENABLE ALWAYS TRIGGER fail";

async fn failed_predecessor() {
    let distant = Distant::start().await;
    directly(&distant.owner, FAILING_COMMIT).await;
    loop {
        distant.warm_up().await;
        let speed_up = async { distant.relay.delay.store(0, SeqCst) };
        if distant.write_muted(speed_up).await.is_some() {
            break;
        }
    }
    distant.expect_equal().await;
    // A copy would have replaced the table, and not have come to the second try.
    let tries = directly(&distant.owner, "SELECT last_value FROM faults.tries").await;
    assert_eq!(tries, (2 * distant.runs.get()).to_string());
}

async fn differing_row() {
    let distant = Distant::start().await;
    loop {
        distant.warm_up().await;
        if distant.write_muted(async {}).await.is_some() {
            break;
        }
    }
    let damage =
        "BEGIN; ALTER TABLE notes DISABLE TRIGGER ALL; UPDATE notes SET n = -5 WHERE id = 2;
        UPDATE pg_trigger SET tgenabled = 'A' WHERE tgrelid = 'notes'::regclass; COMMIT";
    directly(&distant.owner, damage).await;
    distant.write_muted(async {}).await;
    let is_noticed = async || distant.proxy.log.text().contains("its answer differs");
    eventually("the mirror differs", is_noticed).await;
    distant.relay.delay.store(0, SeqCst);
    let expected = answer(&distant.clients[0], ALL_NOTES).await;
    assert!(!expected.contains('-'), "{expected}");
    becomes(&distant.mirror, ALL_NOTES, &expected).await;
}

tests! {
    #![ignore = "run by ./test"]
    distant_mirror_commits_deliveries_before_the_first_is_answered: overlapping().await,
    overlapping_deliveries_apply_once_if_their_answers_are_lost: lost_answers().await,
    delivery_does_not_commit_after_its_predecessor_has_failed: failed_predecessor().await,
    overlapping_delivery_notices_a_row_that_differs: differing_row().await,
}
