//! Runs `pyql agent` and kills it on drop.

use std::path::Path;
use std::process::{Child, Command};
use std::time::Instant;

use pyql_fixtures::send_signal;

use super::sandbox;
use super::wait::{LOOK_EVERY, REACH_MAX};

/// A running `pyql agent`.
pub(crate) struct Agent {
    pub(crate) child: Child,
    pub(crate) log: sandbox::ServerLog,
}

impl Agent {
    pub(crate) fn start(database: &str, data: &Path, extra: &[&str]) -> Agent {
        Agent::spawn(|command| {
            command
                .args(["--db", database, "--data"])
                .arg(data)
                .args(extra)
        })
    }

    pub(crate) fn spawn(configure: impl FnOnce(&mut Command) -> &mut Command) -> Agent {
        let log = sandbox::ServerLog::create();
        let mut command = Command::new(crate::program());
        let child = configure(command.args(["agent", "--http", "127.0.0.1:0"]))
            .stdout(log.writer())
            .stderr(log.writer())
            .spawn()
            .expect("pyql starts");
        Agent { child, log }
    }

    /// Waits until the agent has printed a text. Returns its messages if it ends.
    pub(crate) async fn says(&mut self, expected: &str) -> Result<(), String> {
        let began = Instant::now();
        loop {
            let ended = !matches!(self.child.try_wait(), Ok(None));
            let said = self.log.text();
            if said.contains(expected) {
                return Ok(());
            }
            if ended || began.elapsed() > REACH_MAX {
                return Err(said);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Sends a signal, such as `-STOP`.
    pub(crate) fn signal(&self, signal: &str) {
        send_signal(&self.child, signal);
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The code for `--rejoin` that the agent of a released database names when it ends.
pub(crate) fn rejoin_code<T>(joined: Result<T, String>) -> String {
    let said = joined.err().expect("a released database does not join");
    let after = said.split_once("--rejoin ").map(|(_, after)| after);
    let after = after.unwrap_or_else(|| panic!("it names no code: {said}"));
    after
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect()
}
