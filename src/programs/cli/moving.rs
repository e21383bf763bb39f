//! The command `pyql move`.

use std::time::Duration;

use clap::{Args, Subcommand};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable;
use pyql_catalog::consent::Consent;
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::ask::{Nodes, URL};
use super::backup::meter::say;
use super::consent::ask_for;
use super::run::print;
use super::secret::Login;
use super::status::table::{cell, table};
use super::tls::ClientFlags;

/// The time limit for a step, which may read all rows.
const STEP_MAX: Duration = Duration::from_secs(24 * 3600);

const EXAMPLES: &str = "\
Examples:
  # Show the current phase and the next step
  pyql move --database shop --user ann --password-file password

  # Compare all rows, and let pyql accept the writes
  pyql move verify --database shop --user ann --password-file password
  pyql move cutover --database shop --user ann --password-file password";

fn example(step: &str) -> String {
    format!(
        "Example:\n  pyql move {step} \\\n    --database shop --user ann --password-file password"
    )
}

#[derive(Args)]
// Global flags may come before or after the step.
#[command(after_help = EXAMPLES, mut_args(|flag| flag.global(true)))]
pub(super) struct Move {
    /// The REST addresses of one or more nodes, separated by commas
    #[arg(long, env = "PYQL_URL", value_delimiter = ',', default_value = URL)]
    url: Vec<String>,
    /// The name of the pyql database (required)
    #[arg(long = "database", env = "PYQL_DATABASE", value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    trust: ClientFlags,
    #[command(subcommand)]
    step: Option<Step>,
}

#[derive(Subcommand, Serialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Step {
    /// Compares all rows of the source with pyql's copy, and prints a report
    #[command(after_help = example("verify"))]
    Verify,
    /// Switches writes to pyql. The source then refuses direct writes
    #[command(after_help = example("cutover --accept source-rules"))]
    Cutover {
        /// Accepts that something stops working. Give the name that "pyql move" shows in brackets, such as
        /// job:nightly, or a whole kind, such as job. Repeat the flag for more names
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        accept: Vec<String>,
    },
    /// Switches writes back to the source
    #[command(after_help = example("cutback"))]
    Cutback {
        /// Cuts back even if the source is out of sync. Writes that the source lacks are lost
        #[arg(long)]
        discard: bool,
    },
    /// Imports tables from the source again, before the cutover or while it is the only replica
    #[command(after_help = example("reimport orders"))]
    Reimport {
        /// The tables to import [default: all]
        tables: Vec<String>,
    },
    /// Overwrites the rows of the source that differ from pyql's copy
    #[command(after_help = example("repair"))]
    Repair,
    /// Detaches the source, which becomes an ordinary database again. pyql keeps its copy
    #[command(after_help = example("remove"))]
    Remove,
    /// Releases the tables to an external replica, and makes the pyql database read-only
    #[command(after_help = example("hand-over 7"))]
    HandOver {
        /// The id of the external replica, as shown by "pyql move"
        #[arg(value_name = "REPLICA")]
        endpoint: String,
        /// Accepts that the database lacks something. Give the name that the error shows in brackets, such as
        /// primary-key:pages. Repeat the flag for more names
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        accept: Vec<String>,
    },
    /// Lets pyql accept writes again after a hand-over or a release. A released database accepts writes too, so use only one
    #[command(after_help = example("reopen"))]
    Reopen,
}

impl Step {
    /// Replaces the id of a replica by the uuid that the REST API takes. A uuid stays as it is.
    fn find_replica(&mut self, cluster: &str, state: &Result<Json>) -> Result<()> {
        let Step::HandOver { endpoint, .. } = self else {
            return Ok(());
        };
        if uuid::Uuid::parse_str(endpoint).is_ok() {
            return Ok(());
        }
        let mut replicas = list(&state.as_ref().map_err(Error::clone)?["databases"]);
        let Some(replica) = replicas.find(|replica| cell(replica, "id") == *endpoint) else {
            let message = format!("database {cluster} has no external replica {endpoint}");
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message)
                .hint("`pyql move` without a step shows the ids."));
        };
        *endpoint = cell(replica, "endpoint");
        Ok(())
    }

    /// On a terminal, asks for the consent that the flags lack. The leader checks the result.
    fn ask_for_consent(&mut self, state: &Json) {
        let Step::Cutover { accept } = self else {
            return;
        };
        let findings = serde_json::from_value(state["source"]["findings"].clone());
        let mut consent = Consent::new(std::mem::take(accept));
        ask_for(&mut consent, findings.unwrap_or_default());
        *accept = consent.names();
    }

    /// Says which rows the step overwrites, and with what.
    fn overwrites(&self, cluster: &str, state: &Json) -> Option<String> {
        let sources = source_count(state);
        let state = &state["source"];
        let database = &format!("database {cluster}");
        let source = &format!("the source {}", cell(state, "location"));
        let (what, with) = match self {
            Step::Repair if sources > 1 => {
                let which = "every source that is quarantined or has failed its verification";
                (format!("the differing rows of {which}"), database)
            }
            Step::Repair => (format!("the differing rows of {source}"), database),
            Step::Cutback { discard: true } => (
                format!("the writes to {database} that its source lacks"),
                source,
            ),
            Step::Reimport { tables } if tables.is_empty() => {
                (format!("all imported tables of {database}"), source)
            }
            Step::Reimport { tables } => (
                format!("the tables {} of {database}", tables.join(", ")),
                source,
            ),
            Step::Cutover { .. } if state["phase"] == "standby" => {
                (format!("all imported tables of {database}"), source)
            }
            Step::Verify
            | Step::Cutover { .. }
            | Step::Cutback { discard: false }
            | Step::Remove
            | Step::Reopen
            | Step::HandOver { .. } => return None,
        };
        Some(format!("will overwrite {what} with the rows of {with}"))
    }
}

fn source_count(state: &Json) -> usize {
    list(&state["databases"])
        .filter(|database| database["is_source"] == true)
        .count()
}

impl Move {
    pub(super) async fn run(mut self, runtime: Runtime) -> Result<()> {
        // clap cannot require a global flag.
        let missing = || {
            Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "the database is missing: set --database",
            )
        };
        let cluster = self.cluster.ok_or_else(missing)?;
        let mut nodes = Nodes::new(&self.url, self.trust.roots()?, &runtime)?;
        nodes.post_max = STEP_MAX;
        let login = self.login.required()?;
        let path = format!(
            "/cluster/{}/source",
            utf8_percent_encode(&cluster, NON_ALPHANUMERIC)
        );
        let mut taken = Ok(());
        let mut earlier_verification = Json::Null;
        if let Some(step) = &mut self.step {
            let before = nodes.ask(&path, Some(&login)).await;
            let before = before.and_then(|answer| parsed(&answer.1));
            step.find_replica(&cluster, &before)?;
            // If the request has failed, the step itself gives the better error.
            let before = before.unwrap_or_default();
            if let Some(plan) = step.overwrites(&cluster, &before) {
                say(&plan);
            }
            step.ask_for_consent(&before);
            earlier_verification = before["source"]["verified"].clone();
            let answer = nodes
                .post(&format!("{path}/step"), &login, &json!(step))
                .await;
            taken = answer
                .and_then(|body| parsed(&body))
                .map(|answer| print(&lines("", &answer["notes"])));
        }
        let is_verified = matches!(self.step, Some(Step::Verify));
        if taken.is_ok() || is_verified {
            let state = parsed(&nodes.ask(&path, Some(&login)).await?.1)?;
            // The rows were not compared, so the report would be that of an earlier verification.
            if taken.is_err() && state["source"]["verified"] == earlier_verification {
                return taken;
            }
            let report = if is_verified {
                verification(&state)
            } else {
                String::new()
            };
            let notes = if self.step.is_none() {
                notes(&state["source"])
            } else {
                String::new()
            };
            let parts = [
                report,
                standing(&cluster, &state),
                databases(&state),
                notes,
                format!("Next: {}\n", next(&state)),
            ];
            print(
                &parts
                    .into_iter()
                    .filter(|part| !part.is_empty())
                    .collect::<Vec<_>>()
                    .join("\n"),
            );
        }
        taken
    }
}

fn parsed(answer: &str) -> Result<Json> {
    serde_json::from_str(answer).map_err(|error| {
        Error::internal(format!(
            "the node gives another answer than expected: {error}"
        ))
    })
}

fn list(value: &Json) -> impl Iterator<Item = &Json> {
    value.as_array().into_iter().flatten()
}

/// Texts that may come from a database, each in a line.
fn lines(indent: &str, texts: &Json) -> String {
    let texts = list(texts).filter_map(Json::as_str);
    texts
        .map(|text| format!("{indent}{}\n", printable(text)))
        .collect()
}

fn standing(cluster: &str, state: &Json) -> String {
    let source = &state["source"];
    if source.is_null() {
        return format!("{cluster} has no source.\n");
    }
    let is_partial = list(&state["verification"]).any(|table| table["is_equal"].is_null());
    let verified = source["verified"][1].as_u64().map(|unequal| match unequal {
        0 if is_partial => "nothing differed, but some columns were not compared".to_owned(),
        0 => "all tables were equal".to_owned(),
        _ => format!("{unequal} tables were not equal"),
    });
    let facts = [
        ("Source", Some(cell(source, "location"))),
        ("Doing", Some(cell(source, "activity"))),
        (
            "Copied",
            (source["rows"].is_array() && !source["activity"].is_null())
                .then(|| format!("{} of about {} rows", source["rows"][0], source["rows"][1])),
        ),
        (
            "Lag",
            source["lag_seconds"]
                .as_f64()
                .map(|seconds| format!("{seconds:.1} s")),
        ),
        (
            "Retained",
            source["retained_bytes"]
                .as_u64()
                .map(|bytes| format!("{} MiB", bytes.div_ceil(1 << 20))),
        ),
        ("Verified", verified),
        ("Error", Some(cell(source, "error"))),
    ];
    let facts = facts.into_iter().filter_map(|(name, fact)| {
        Some(format!(
            "  {name}: {}\n",
            fact.filter(|fact| !fact.is_empty())?
        ))
    });
    format!(
        "{cluster} is {}.\n{}",
        cell(source, "phase").replace("standby", "on standby"),
        facts.into_iter().collect::<String>()
    )
}

fn databases(state: &Json) -> String {
    let rows = list(&state["databases"]).map(|database| {
        let has_own = source_count(state) > 1 && database["error"].is_string();
        let note = if has_own { "error" } else { "reason" };
        let [engine, address, state, note] =
            ["engine", "address", "state", note].map(|name| cell(database, name));
        [cell(database, "id"), engine, address, state, note]
    });
    table(["REPLICA", "ENGINE", "ADDRESS", "STATE", "NOTE"], rows)
}

fn verification(state: &Json) -> String {
    let rows = list(&state["verification"]).map(|table| {
        let [name, in_source, in_cluster, checksum, differences] = [
            "table",
            "source_rows",
            "cluster_rows",
            "checksum",
            "differences",
        ]
        .map(|name| cell(table, name));
        [
            name,
            in_source,
            in_cluster,
            checksum,
            match table["is_equal"].as_bool() {
                Some(true) => "equal".to_owned(),
                Some(false) => format!("differs {differences}"),
                None => format!("incomplete {differences}"),
            },
        ]
    });
    table(
        [
            "TABLE",
            "SOURCE ROWS",
            "PYQL ROWS",
            "SOURCE CHECKSUM",
            "RESULT",
        ],
        rows,
    )
}

fn notes(source: &Json) -> String {
    let notes = list(&source["notes"]).map(|note| {
        json!(format!(
            "{}: {}",
            note[0].as_str().unwrap_or_default(),
            note[1].as_str().unwrap_or_default()
        ))
    });
    lines("  ", &notes.into_iter().collect::<Json>())
}

fn next(state: &Json) -> &'static str {
    let source = &state["source"];
    let is_in_sync = list(&state["databases"])
        .any(|database| database["is_source"] == true && database["state"] == "in_sync");
    match (source["phase"].as_str(), source["verified"][1].as_u64()) {
        (None, _) if list(&state["databases"]).next().is_some() => {
            "nothing, or `hand-over REPLICA` to go on without pyql."
        }
        (None, _) => {
            "nothing. A move begins with `pyql doctor --db URL` and `pyql agent --action follow`."
        }
        (Some("following"), None) => "`verify` compares all rows.",
        (Some("following"), Some(0)) => "`cutover`, when the application is ready to use pyql.",
        (Some("following"), Some(_)) => "`reimport` the tables that differ, and `verify` again.",
        (Some("standby"), _) => "`cutover` imports the source again, or `remove` gives it back.",
        (Some("serving"), _) if state["is_shared"] == true => {
            "nothing while all sources are in sync. `repair` overwrites the differing rows of all quarantined sources, \
             and `pyql replicas remove` gives a source back."
        }
        (Some("serving"), _) if is_in_sync => "`cutback` goes back, and `remove` ends the move.",
        (Some("serving"), _) => {
            "wait until the source is in sync. If it is quarantined or was emptied, run `pyql move repair`, which overwrites its rows. \
             Only if it still has its tables and its rows are right, use `cutback --discard` instead."
        }
        (Some("handed over"), _) => {
            "point the application at that database. Once it works there, drop the pyql database. \
             If a failed hand-over has left it refusing writes, stop its agent, and run `pyql release --force --db URL`; \
             or go on with pyql after `reopen`."
        }
        _ if !source["error"].is_null() => {
            "fix the error above; the step is retried. `remove` abandons it."
        }
        _ => "wait; `pyql status --watch` shows the progress.",
    }
}
