//! The command line: subcommands, their flags and environment variables.
//!
//! It turns flags into configurations and prints results. No other crate reads a flag.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod admin;
mod agent;
mod approvals;
mod archive;
mod ask;
mod backup;
mod config;
mod consent;
mod doctor;
mod k8s;
mod listen;
mod logging;
mod manual;
mod moving;
mod node;
mod original;
mod pool;
mod proxy;
mod quantities;
mod recover;
mod release;
pub mod run;
mod s3;
mod sandbox;
mod secret;
mod shard;
mod sql_file;
mod status;
mod tls;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use pyql_base::error::Error;
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable_lines;

use logging::Logging;

const EXAMPLES: &str = "\
Examples:
  # Try pyql with sample data, until you press Ctrl-C
  pyql sandbox

  # Put pyql in front of your database
  pyql proxy --db postgres://ann@localhost/shop --data /var/lib/pyql

  # Create a cluster that keeps its data
  pyql node --init --data /var/lib/pyql

  # Check a running cluster
  pyql doctor --user admin --password-file admin-password

  # Read about a command, with examples
  pyql node --help";

/// A PostgreSQL-compatible SQL proxy that replicates your databases and fails over automatically.
///
/// Applications connect to any node with a PostgreSQL driver or through the REST API. Each database
/// (a "data cluster" in the REST API) has several replicas: SQLite files on the nodes, or your own
/// PostgreSQL, MariaDB, MySQL or SQLite databases. pyql repairs a failed replica automatically.
#[derive(Parser)]
#[command(name = "pyql", version, after_help = EXAMPLES)]
struct Arguments {
    /// The format of the log on standard error. Set RUST_LOG=info to log more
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
    /// Starts a local cluster with sample data, for trying pyql.
    ///
    /// The sandbox prints how to connect, and runs until you press Ctrl-C. With --nodes 3 you can
    /// kill a node and watch the failover. The passwords are public, so do not store real data.
    Sandbox(Box<sandbox::Sandbox>),
    /// Runs pyql in front of your PostgreSQL, MariaDB, MySQL or SQLite database.
    ///
    /// Your tables stay where they are, and each --mirror gets a copy. A write goes to all
    /// databases, and a read to one. Applications connect to pyql's port with the user, password
    /// and database name of --db. Your database refuses direct writes until you run "pyql release".
    ///
    /// The proxy is one node with its agents in one process, so it is not highly available until
    /// you add nodes and run the agents separately.
    Proxy(Box<proxy::Proxy>),
    /// Gives your database and its mirrors back, so that they accept direct writes again.
    ///
    /// Stop a proxy first, and name its databases with --db and --mirror. For a cluster with
    /// agents, keep everything running, and name the pyql database with --database.
    ///
    /// The command lists what exists only in pyql, such as roles and passwords. A release is
    /// final: a restart of the proxy or of an agent does not take your database back.
    Release(Box<release::Release>),
    /// Starts a node of a cluster.
    ///
    /// Start the first node with --init, and the other nodes with --join. Clients can connect to
    /// any node. Writes need a majority, so a cluster of three nodes survives the loss of one node.
    ///
    /// A SIZE is written as 512MB, 2GB or 2Gi (all powers of 1024), a DURATION as 30s, 5min, 6h or
    /// 2d, and a BOOL as true, false, on, off, yes, no, 1 or 0.
    Node(Box<node::Node>),
    /// Starts an agent beside your SQLite, PostgreSQL, MariaDB or MySQL database.
    ///
    /// The agent serves the REST API for your database. With --cluster-svc and --database, your
    /// database also becomes an external replica of a pyql database. Run "pyql doctor --db" first
    /// to see how its tables would be imported.
    #[command(visible_alias = "rest")]
    Agent(Box<agent::Agent>),
    /// Shows the state of nodes, databases and replicas.
    ///
    /// The output includes open transactions, and the progress of repairs and imports.
    Status(status::Status),
    /// Finds problems in a running cluster, or in a database before you import it.
    ///
    /// Log in as an admin to check nodes, clocks, disks, versions, certificates, replicas and open
    /// transactions. Use --db to see which parts of your database pyql would import, change or
    /// refuse. The command changes nothing, and exits with 1 if something needs attention.
    Doctor(doctor::Doctor),
    #[command(flatten)]
    Admin(admin::AdminCommand),
    /// Migrates an existing database: verify, cut over, cut back, finish.
    ///
    /// Start a migration with "pyql agent --action follow". Without a subcommand, this command
    /// shows the current phase and the next step.
    Move(moving::Move),
    /// Backs up a database to a directory, S3 or standard output, without blocking clients.
    Backup(backup::Backup),
    /// Restores a backup as a new database, or over an existing database.
    Restore(backup::Restore),
    /// Lists, verifies or restores the archive, for point-in-time and disaster recovery.
    ///
    /// Nodes started with --archive continuously save the users, and backups and logs of all
    /// databases. You can restore one database or a whole lost cluster to a point in time.
    Archive(archive::ArchiveCommand),
    /// Recovers a cluster or a database after a majority of its nodes is permanently lost.
    ///
    /// Writes that only the lost nodes had are gone. With --database, one database continues from
    /// its most recent replica. Otherwise the cluster continues from one stopped node, and all
    /// unreachable nodes are removed. Run with --dry-run first.
    Recover(recover::Recover),
    /// Spreads tables over several databases, with a PostgreSQL server as their coordinator.
    ///
    /// The command creates the shards or migrates them to your schema, and then prints or applies
    /// the coordinator's SQL. Applications connect to the coordinator. A transaction that spans
    /// several shards is not atomic, and has no common snapshot.
    Shard(Box<shard::Shard>),
    /// Generates Kubernetes objects, and applies them with kubectl.
    K8s(k8s::K8s),
    /// Prints a shell completion script.
    Completions(manual::Completions),
    /// Writes a man page for each command.
    Man(manual::Man),
}

/// Runs the command that the arguments select and returns the exit code of the
/// process.
pub fn run() -> ExitCode {
    let (settings, program) = settings();
    let arguments =
        Arguments::from_arg_matches(&settings.matches).unwrap_or_else(|error| error.exit());
    let flags = settings
        .matches
        .subcommand()
        .map(|(_, flags)| flags.clone());
    let flags = flags.unwrap_or_default();
    let serves = matches!(
        arguments.command,
        Command::Sandbox(_) | Command::Proxy(_) | Command::Node(_) | Command::Agent(_)
    );
    let logging = Logging::start(arguments.log_format, serves);
    config::warn_of_unknown_variables(&program);
    drop(program);
    let runtime = Runtime::real();
    if !matches!(arguments.command, Command::Man(_)) {
        runtime.disk().keep_new_files_private();
    }
    let ran = runtime.block_on({
        let runtime = runtime.clone();
        async move {
            match arguments.command {
                Command::Sandbox(sandbox) => sandbox.run(runtime).await,
                Command::Proxy(proxy) => Box::pin(proxy.run(runtime)).await,
                Command::Release(release) => Box::pin(release.run(&flags, runtime)).await,
                Command::Node(node) => node.run(runtime).await,
                Command::Agent(agent) => agent.run(runtime).await,
                Command::Doctor(doctor) => doctor.run(runtime).await,
                Command::Admin(admin) => Box::pin(admin.run(runtime)).await,
                Command::Move(moving) => moving.run(runtime).await,
                Command::Recover(recover) => recover.run(runtime).await,
                Command::Backup(backup) => backup.run(runtime).await,
                Command::Restore(restore) => restore.run(runtime).await,
                Command::Archive(archive) => archive.run(runtime).await,
                Command::Shard(shard) => Box::pin(shard.run(runtime)).await,
                Command::K8s(k8s) => k8s.run(),
                Command::Status(status) => status.run(runtime).await,
                Command::Completions(completions) => completions.run(Arguments::command()),
                Command::Man(man) => man.run(config::with_booleans(Arguments::command())),
            }
        }
    });
    let failed = match ran {
        Ok(Ok(())) => {
            run::print_data(&settings.report);
            return ExitCode::SUCCESS;
        }
        Ok(Err(error)) => explained(&error),
        Err(error) => printable_lines(&error.to_string()),
    };
    logging.report(&failed);
    ExitCode::FAILURE
}

/// Reads the settings, and returns them with their definitions. Exits if they are invalid.
fn settings() -> (config::Settings, clap::Command) {
    let program = config::with_original_variables(config::with_booleans(Arguments::command()))
        .mut_subcommand("node", original::with_defaults);
    match config::parse(&program, std::env::args_os().collect()) {
        Ok(settings) => (settings, program),
        Err(error) => {
            // A misspelled variable may be the reason why a flag is missing.
            if error.use_stderr() {
                let _logging = Logging::start(logging::Format::Text, false);
                config::warn_of_unknown_variables(&program);
            }
            error.exit()
        }
    }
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
    printable_lines(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails unless a command and those below it have examples that can be parsed.
    fn check_examples(command: &clap::Command) {
        let text = command.get_after_help().map(ToString::to_string);
        let text = text.unwrap_or_default().replace("\\\n", " ");
        let examples = text.lines().filter(|line| line.starts_with("  pyql "));
        assert!(examples.clone().count() > 0, "{command} has no examples");
        for example in examples {
            let words = example.split_whitespace();
            let parsed =
                Arguments::try_parse_from(words.take_while(|word| !["|", ">"].contains(word)));
            let error = parsed.err().filter(|error| error.use_stderr());
            assert!(error.is_none(), "{example}: {error:?}");
        }
        command.get_subcommands().for_each(check_examples);
    }

    #[test]
    fn errors_have_no_escape_sequences() {
        let text = explained(&Error::unavailable("a\x1b[2J\rb\nc"));
        assert!(text.contains("a\\x1B[2J\\rb\nc"), "{text:?}");
    }

    #[test]
    fn flags_may_come_before_or_after_a_step() {
        for line in [
            "pyql move repair --url a:1 --database shop --user ann",
            "pyql move --url a:1 --database shop repair --user ann",
        ] {
            let matches = Arguments::command()
                .try_get_matches_from(line.split(' '))
                .unwrap();
            let flags = matches.subcommand_matches("move").unwrap();
            let values = ["url", "cluster", "user"]
                .map(|name| flags.get_one::<String>(name).unwrap().as_str());
            assert_eq!(values, ["a:1", "shop", "ann"]);
        }
        for command in Arguments::command().get_subcommands() {
            if command.has_subcommands() && !command.is_args_conflicts_with_subcommands_set() {
                assert!(
                    command
                        .get_arguments()
                        .all(|argument| argument.is_global_set()),
                    "{command}"
                );
            }
        }
    }

    /// The commands that a line names: in backticks all words, and otherwise the subcommands and flags.
    fn advised<'a>(line: &'a str, program: &clap::Command) -> Vec<Vec<&'a str>> {
        let mut found = Vec::new();
        for (start, _) in line.match_indices("pyql ") {
            let is_quoted = line[..start].ends_with('`');
            let text = line[start..]
                .split(['`', '"', '\\', ',', ';', '.'])
                .next()
                .unwrap();
            let mut command = program;
            let words = text.split_whitespace().skip(1).take_while(|word| {
                let below = command.find_subcommand(word);
                command = below.unwrap_or(command);
                is_quoted
                    || below.is_some()
                    || word.starts_with("--") && command.get_name() != "pyql"
            });
            found.push(["pyql"].into_iter().chain(words).collect::<Vec<_>>());
        }
        found.retain(|words| words.len() > 1);
        found
    }

    /// A message may leave out values and required flags, which the parser then asks for.
    #[test]
    fn messages_advise_only_commands_and_flags_that_exist() {
        use clap::error::ErrorKind::{ArgumentConflict, InvalidSubcommand, UnknownArgument};
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
        let mut paths = vec![root.join("src"), root.join("k8s/monitoring")];
        let program = Arguments::command();
        let mut count = 0;
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else if path
                .extension()
                .is_some_and(|extension| extension == "rs" || extension == "yaml")
            {
                let text = std::fs::read_to_string(&path).unwrap();
                let lines = text
                    .lines()
                    .filter(|line| !line.trim_start().starts_with("//"));
                for words in lines.flat_map(|line| advised(line, &program)) {
                    let kind = Arguments::try_parse_from(&words)
                        .err()
                        .map(|error| error.kind());
                    let is_wrong = matches!(
                        kind,
                        Some(ArgumentConflict | InvalidSubcommand | UnknownArgument)
                    );
                    assert!(!is_wrong, "{}: {words:?}: {kind:?}", path.display());
                    count += 1;
                }
            }
        }
        assert!(count > 50, "only {count} commands were found");
    }

    /// `next_help_heading` on a flattened struct would also apply to all later flags.
    #[test]
    fn archive_heading_has_only_the_flags_of_the_archive() {
        let program = Arguments::command();
        for flag in program.find_subcommand("node").unwrap().get_arguments() {
            let name = flag.get_id().as_str();
            let belongs = name.starts_with("archive") || name.starts_with("backup");
            assert_eq!(
                flag.get_help_heading() == Some("Archive"),
                belongs,
                "{name}"
            );
        }
    }

    #[test]
    fn commands_have_valid_examples() {
        check_examples(&Arguments::command());
    }
}
