//! The clients, which record every call. Each stays with its node, also while that is cut off.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_postgres::Statement;

use super::connection::{self, Failure, column, connect, send, url};
use super::lists::Step;
use super::load::{LEVELS, LISTS, Load, WORKS, Work, numbers};
use super::register::Access;
use super::stage::NODES;
use crate::harness::replicas::Told;
use crate::harness::sandbox::http;

/// A client that waits longer for an answer reports a hang.
const ANSWER_MAX: Duration = Duration::from_secs(45);

/// The longest pause between two calls of a client.
const PAUSE_MAX: Duration = Duration::from_millis(200);

struct Client {
    load: Arc<Load>,
    node: usize,
    random: StdRng,
    http: reqwest::Client,
    sessions: [Option<Arc<Session>>; NODES.len()],
}

struct Session {
    sql: tokio_postgres::Client,
    read: Statement,
    write: Statement,
}

pub(super) fn start(load: &Arc<Load>, clients: &mut JoinSet<()>) {
    let mut random = StdRng::seed_from_u64(crate::seed());
    for node in NODES {
        for work in WORKS {
            let client = Client {
                load: load.clone(),
                node,
                random: StdRng::from_rng(&mut random),
                http: http(),
                sessions: Default::default(),
            };
            clients.spawn(client.run(work));
        }
    }
}

impl Client {
    async fn run(mut self, work: Work) {
        while !self.load.is_stopped() {
            let began = self.load.now();
            let call = async {
                match work {
                    Work::Reads | Work::Writes | Work::Rest => self.register(work).await,
                    Work::ReadsInTransactions => self.read_in_transaction().await,
                    Work::Transactions => self.transaction().await,
                    Work::Repeats => self.insert_repeatedly().await,
                    Work::Inserts => self.insert_once().await,
                }
            };
            match timeout(ANSWER_MAX, call).await {
                Ok(Ok(())) => drop(
                    self.load
                        .seen
                        .lock()
                        .served
                        .insert((self.node, work), began),
                ),
                Ok(Err(failure)) => self.load.note((self.node, work), &failure),
                Err(_) => {
                    return self
                        .load
                        .note((self.node, work), &Failure::new("hang", "no answer"));
                }
            }
            sleep(PAUSE_MAX.mul_f64(self.random.random()) * self.load.sharers).await;
        }
    }

    async fn session(&mut self, node: usize) -> Result<Arc<Session>, Failure> {
        if let Some(open) = self.sessions[node]
            .clone()
            .filter(|session| !session.sql.is_closed())
        {
            return Ok(open);
        }
        let sql = connect(node, self.load.database).await?;
        let read = sql.prepare("SELECT v FROM register WHERE k = 0").await?;
        let write = sql
            .prepare("UPDATE register SET v = $1 WHERE k = 0")
            .await?;
        Ok(self.sessions[node]
            .insert(Arc::new(Session { sql, read, write }))
            .clone())
    }

    async fn register(&mut self, work: Work) -> Result<(), Failure> {
        let session = if work == Work::Rest {
            None
        } else {
            Some(self.session(self.node).await?)
        };
        let asked = match (work, self.random.random()) {
            (Work::Reads, _) | (Work::Rest, true) => Access::Read(0),
            (_, true) => Access::Swap(self.load.seen.lock().value, self.load.new_value()),
            (_, false) => Access::Write(self.load.new_value()),
        };
        let mut call = self.load.begin(asked, |seen| &mut seen.register);
        let answer = match session {
            Some(session) => session.access(asked).await,
            None => self.access_over_rest(asked).await,
        };
        call.what = *answer.as_ref().unwrap_or(&asked);
        call.end(self.load.told(&answer));
        if let Access::Read(value) | Access::Write(value) | Access::Swap(_, value) = answer? {
            self.load.seen.lock().value = value;
        }
        Ok(())
    }

    /// Each read is a call of its own, so none may be stale or see less than the one before.
    async fn read_in_transaction(&mut self) -> Result<(), Failure> {
        let session = self.session(self.node).await?;
        let reads = async {
            column(&session.sql, "BEGIN").await?;
            for _ in 0..self.random.random_range(1..=3) {
                if self.random.random_ratio(1, 8) {
                    // The transaction moves to the leader.
                    column(&session.sql, "SELECT random()").await?;
                }
                let began = self.load.now();
                let read = session.access(Access::Read(0)).await?;
                let call = self.load.call(read, Told::Done, began);
                self.load.seen.lock().register.push(call);
            }
            Ok::<_, Failure>(())
        };
        let ran = reads.await;
        let ended = column(&session.sql, "COMMIT").await;
        ran.and(ended).map(drop)
    }

    async fn access_over_rest(&self, asked: Access) -> Result<Access, Failure> {
        let row = url(
            self.node,
            &format!("/cluster/{}/table/register/0", self.load.database),
        );
        if let Access::Write(value) = asked {
            return send(self.http.post(row).json(&json!({"v": value})))
                .await
                .map(|_| asked);
        }
        let text = send(self.http.get(row)).await?;
        connection::json(&text)["data"][0]["v"]
            .as_i64()
            .map(Access::Read)
            .ok_or(Failure::new("no value", text))
    }

    /// Runs a transaction on a few lists, statement by statement.
    async fn transaction(&mut self) -> Result<(), Failure> {
        let session = self.session(self.node).await?;
        // All clients move on together, so that they conflict and the lists stay short.
        let began = self.load.now();
        let level = began.as_secs() as usize % LEVELS.len();
        let first = began.as_secs() as i64 / 4;
        let name = LEVELS[level].1;
        let writes = self.random.random_ratio(3, 4);
        let access = if writes { "" } else { "READ ONLY" };
        let mut call = self
            .load
            .begin(Vec::new(), move |seen| &mut seen.lists[level]);
        let steps = &mut call.what;
        let statements = async {
            column(
                &session.sql,
                &format!("BEGIN ISOLATION LEVEL {name} {access}"),
            )
            .await?;
            for _ in 0..self.random.random_range(1..=4) {
                let key = (first + self.random.random_range(0..3)) % LISTS;
                if writes && self.random.random() {
                    let value = self.load.new_value();
                    steps.push(Step::Append(key, value));
                    column(
                        &session.sql,
                        &format!("UPDATE \"{name}\" SET v = v || ' {value}' WHERE k = {key}"),
                    )
                    .await?;
                } else {
                    let lock = match (self.random.random_ratio(1, 4), writes) {
                        (true, true) => "FOR UPDATE",
                        // The transaction moves to the leader, with its snapshot.
                        (true, false) => "AND random() < 2",
                        (false, _) => "",
                    };
                    let list = column(
                        &session.sql,
                        &format!("SELECT v FROM \"{name}\" WHERE k = {key} {lock}"),
                    )
                    .await?;
                    steps.push(Step::Read(key, numbers(&list.concat())));
                }
            }
            Ok::<_, Failure>(())
        };
        let ran = statements.await;
        let commits = ran.is_ok() && self.random.random_ratio(9, 10);
        let ended = column(&session.sql, if commits { "COMMIT" } else { "ROLLBACK" }).await;
        let told = if commits {
            self.load.told(&ended)
        } else {
            Told::Refused
        };
        call.end(told);
        ran.and(ended).map(drop)
    }

    async fn insert_once(&mut self) -> Result<(), Failure> {
        let value = self.load.new_value();
        let steps = vec![Step::Append(0, value)];
        let call = self.load.begin(steps, |seen| &mut seen.inserts);
        let answer = self.insert(self.node, value, false).await;
        call.end(self.load.told(&answer));
        answer
    }

    /// Also repeats a request that is still under way.
    async fn insert_repeatedly(&mut self) -> Result<(), Failure> {
        let value = self.load.new_value();
        let steps = vec![Step::Append(0, value)];
        let call = self.load.begin(steps, |seen| &mut seen.inserts);
        let mut patience = PAUSE_MAX.mul_f64(self.random.random_range(0.01..0.3));
        for node in NODES.into_iter().cycle().skip(self.node) {
            match timeout(patience, self.insert(node, value, true)).await {
                Ok(Ok(())) => break,
                Ok(Err(failure)) => {
                    self.load.note((node, Work::Repeats), &failure);
                    sleep(PAUSE_MAX).await;
                }
                Err(_) => patience = (patience * 2).max(PAUSE_MAX * 5),
            }
        }
        call.end(Told::Done);
        Ok(())
    }

    async fn insert(&mut self, node: usize, value: i64, has_id: bool) -> Result<(), Failure> {
        if value % 2 == 0 {
            let request = self
                .http
                .post(url(
                    node,
                    &format!("/cluster/{}/table/inserts", self.load.database),
                ))
                .json(&json!({"v": value}));
            return send(if has_id {
                request.header("Idempotency-Key", value)
            } else {
                request
            })
            .await
            .map(drop);
        }
        let id = if has_id {
            format!("SET LOCAL pyql.request_id = '{value}';")
        } else {
            String::new()
        };
        let session = self.session(node).await?;
        let returned = column(
            &session.sql,
            &format!("{id} INSERT INTO inserts (v) VALUES ({value}) RETURNING v"),
        )
        .await?;
        assert_eq!(returned, [value.to_string()]);
        Ok(())
    }
}

impl Session {
    async fn access(&self, asked: Access) -> Result<Access, Failure> {
        match asked {
            Access::Write(value) => assert_eq!(self.sql.execute(&self.write, &[&value]).await?, 1),
            Access::Swap(old, new) => {
                let swap =
                    format!("UPDATE register SET v = {new} WHERE k = 0 AND v = {old} RETURNING v");
                if column(&self.sql, &swap).await?.is_empty() {
                    return Ok(Access::Miss(old));
                }
            }
            _ => {
                return Ok(Access::Read(
                    self.sql.query(&self.read, &[]).await?[0].get(0),
                ));
            }
        }
        Ok(asked)
    }
}
