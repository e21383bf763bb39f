//! Runs a program until it is stopped.

use std::io::Write;

use pyql_auth::audit;
use pyql_base::error::{Error, Result};
use pyql_base::terminal::{printable, printable_lines};
use pyql_base::tls::TlsError;
use pyql_node::Node;

use super::tls::Hangups;

/// Prints lines for people. They may quote a database or a server, so control characters are shown as
/// escapes. A part that must stay on its line needs [`printable`] too.
pub(super) fn print(text: &str) {
    print_data(&printable_lines(text));
}

/// Prints what a program reads, such as JSON or SQL, unchanged. Ignores that the reader may have gone.
pub(super) fn print_data(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(text.as_bytes());
    let _ = out.flush();
}

/// Prints a line for each note.
pub(super) fn print_notes(notes: &[String]) {
    for note in notes {
        print(&format!("Note: {}\n", printable(note)));
    }
}

/// Runs a startup task, and runs a node until a signal ends it, or until its log or that task
/// fails.
pub(super) async fn until_stopped(
    node: &Node,
    hangups: Hangups,
    begin: impl Future<Output = Result<()>>,
) -> Result<()> {
    let failing = async {
        match begin.await {
            Ok(()) => std::future::pending().await,
            Err(error) => error,
        }
    };
    let stopped = tokio::select! {
        stopped = wait_for_signal() => stopped,
        error = node.failed() => Err(error),
        error = failing => Err(error),
        never = hangups.serve(|| reload(node)) => match never {},
    };
    node.stop().await;
    stopped
}

/// Reads the host rules again, and then the certificate.
fn reload(node: &Node) -> Result<bool, TlsError> {
    match node
        .groups
        .parts()
        .host_rules
        .as_ref()
        .map(|file| file.reload())
    {
        Some(Ok(())) => tracing::info!(target: audit::TARGET, "the host rules were reloaded"),
        Some(Err(error)) => {
            tracing::warn!(%error, "the host rules were not reloaded; the old rules stay")
        }
        None => {}
    }
    node.reload_certificate()
}

/// Waits for SIGINT or SIGTERM.
pub(super) async fn wait_for_signal() -> Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let failed = |error: std::io::Error| {
        Error::internal(format!("cannot install a signal handler: {error}"))
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}
