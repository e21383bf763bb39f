//! The command line: subcommands, their flags and environment variables.

mod ask;
mod doctor;
mod k8s;
mod listen;
mod logging;
mod node;
mod original;
mod recover;
mod rest;
mod run;
mod sandbox;
mod secret;
mod status;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::error::Error;
use crate::runtime::Runtime;
use logging::Logging;

/// One SQL endpoint over copies of the same rows.
#[derive(Parser)]
#[command(name = "pyql", version, about)]
struct Arguments {
    /// The form of the log on standard error. RUST_LOG=info logs more
    #[arg(
        long,
        global = true,
        env = "PYQL_LOG_FORMAT",
        value_name = "FORMAT",
        default_value = "text",
        display_order = 100
    )]
    log_format: logging::Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Starts a local cluster with three embedded replicas and sample data.
    Sandbox(sandbox::Sandbox),
    /// Starts a node of a group.
    Node(node::Node),
    /// Serves the REST API over one SQLite, PostgreSQL, MariaDB or MySQL database.
    Rest(rest::Rest),
    /// Shows the nodes, data clusters and replicas.
    Status(status::Status),
    /// Checks a running group, or a database before it joins, and says what to do.
    ///
    /// Of a group it checks the nodes, clocks, disks, versions, certificates, replicas and open
    /// transactions; this needs an admin. With --db it tells what a data cluster would carry, limit,
    /// alter or refuse of that database. It changes nothing. The exit code is 0 if nothing needs
    /// attention, and otherwise 1.
    Doctor(doctor::Doctor),
    /// Makes a stopped node the only one of its group, after most nodes were lost for good.
    Recover(recover::Recover),
    /// Generates objects of Kubernetes, and applies them with kubectl.
    K8s(k8s::K8s),
}

/// Runs the command that the arguments select and returns the exit code of the
/// process.
pub fn run() -> ExitCode {
    let matches = Arguments::command()
        .mut_subcommand("node", original::with_defaults)
        .get_matches();
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let serves = matches!(
        arguments.command,
        Command::Sandbox(_) | Command::Node(_) | Command::Rest(_)
    );
    let logging = Logging::start(arguments.log_format, serves);
    let runtime = Runtime::real();
    runtime.disk().keep_new_files_private();
    let ran = runtime.block_on({
        let runtime = runtime.clone();
        async move {
            match arguments.command {
                Command::Sandbox(sandbox) => sandbox.run(runtime).await,
                Command::Node(node) => node.run(runtime).await,
                Command::Rest(rest) => rest.run(runtime).await,
                Command::Doctor(doctor) => doctor.run(runtime).await,
                Command::Recover(recover) => recover.run(runtime).await,
                Command::K8s(k8s) => k8s.run(),
                Command::Status(status) => status.run(runtime).await,
            }
        }
    });
    let failed = match ran {
        Ok(Ok(())) => return ExitCode::SUCCESS,
        Ok(Err(error)) => explained(&error),
        Err(error) => error.to_string(),
    };
    logging.report(&failed);
    ExitCode::FAILURE
}

/// Returns the text of an error with its detail and hint.
fn explained(error: &Error) -> String {
    let report = error.report();
    let mut text = error.to_string();
    for (label, more) in [("DETAIL", &report.detail), ("HINT", &report.hint)] {
        if let Some(more) = more {
            text.push_str(&format!("\n{label}:  {more}"));
        }
    }
    text
}
