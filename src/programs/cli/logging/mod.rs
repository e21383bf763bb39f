//! Sets up the log, which goes to standard error, and the export of traces.

#[cfg(feature = "otel")]
mod otlp;

use std::io::{IsTerminal, Write};
use std::sync::OnceLock;

use clap::ValueEnum;
use pyql_auth::audit;
use pyql_base::terminal::printable;
use pyql_session::LOGGED_STATEMENTS;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt};

use super::original::variable;
use super::quantities::boolean;

/// The target under which a command logs its progress, if [`logs_progress`].
pub(super) const PROGRESS: &str = "pyql::progress";

/// The format of this process's log, once logging has started.
static FORMAT: OnceLock<Format> = OnceLock::new();

/// Whether progress is logged instead of printed, so that standard error has only JSON.
pub(super) fn logs_progress() -> bool {
    FORMAT.get() == Some(&Format::Json)
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(super) enum Format {
    Text,
    Json,
}

/// The log of this process. When it is dropped, the last spans are sent.
pub(super) struct Logging {
    format: Format,
    #[cfg(feature = "otel")]
    _exporter: Option<otlp::Exporter>,
}

impl Logging {
    /// Starts the log. If the command `serves` clients, its traces are sent to the collector that
    /// the environment names.
    pub(super) fn start(format: Format, serves: bool) -> Logging {
        FORMAT.get_or_init(|| format);
        let wants_traces = serves && wants_traces();
        let subscriber = Registry::default().with(lines(format));
        #[cfg(feature = "otel")]
        let started = wants_traces.then(otlp::Exporter::start).transpose();
        #[cfg(feature = "otel")]
        let installed = match &started {
            Ok(Some(exporter)) => subscriber.with(exporter.layer()).try_init(),
            // A layer that is `None` would enable every event, and each statement would be traced.
            _ => subscriber.try_init(),
        };
        #[cfg(not(feature = "otel"))]
        let installed = subscriber.try_init();
        // This fails only if a test has already installed a subscriber.
        drop(installed);
        if format == Format::Json {
            std::panic::set_hook(Box::new(|panic| tracing::error!("{panic}")));
        }
        if wants_traces && !cfg!(feature = "otel") {
            tracing::warn!("no traces are sent: this program was built without the feature otel");
        }
        Logging {
            format,
            #[cfg(feature = "otel")]
            _exporter: started
                .inspect_err(|error| tracing::warn!(%error, "no traces are sent"))
                .unwrap_or(None),
        }
    }

    /// Tells why the command has failed.
    pub(super) fn report(&self, failure: &str) {
        if self.format == Format::Json && tracing::event_enabled!(tracing::Level::ERROR) {
            tracing::error!("{failure}")
        } else {
            drop(writeln!(std::io::stderr(), "pyql: {failure}"))
        }
    }
}

/// Writes the messages that `RUST_LOG` selects. Those of openraft repeat what our own say, many
/// times a second while a node is away.
fn lines(format: Format) -> impl Layer<Registry> {
    let debug = variable("PYQL_DEBUG").filter(|value| boolean(value) != Ok(false));
    let level = debug.map_or("warn", |_| "info");
    let filter = EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| EnvFilter::new(format!("{level},openraft=off")));
    let filter = match format!("{PROGRESS}=info").parse() {
        Ok(progress) if format == Format::Json => filter.add_directive(progress),
        _ => filter,
    };
    // RUST_LOG turns these off only by name.
    let chosen = variable("RUST_LOG").unwrap_or_default();
    let filter = [audit::TARGET, LOGGED_STATEMENTS]
        .into_iter()
        .filter(|target| !chosen.contains(target))
        .flat_map(|target| format!("{target}=info").parse())
        .fold(filter, EnvFilter::add_directive);
    let layer = fmt::layer().with_writer(std::io::stderr);
    let layer = match format {
        Format::Text => {
            let layer = layer.with_ansi(std::io::stderr().is_terminal());
            layer.fmt_fields(PrintableFields).boxed()
        }
        Format::Json => {
            let layer = layer.json().flatten_event(true);
            layer.with_span_list(false).boxed()
        }
    };
    layer.with_filter(filter)
}

/// Writes the fields of a message in one line, whatever names and errors they quote.
struct PrintableFields;

impl<'w> FormatFields<'w> for PrintableFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'w>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

/// Whether OpenTelemetry's variables name a collector and do not turn traces off.
fn wants_traces() -> bool {
    let is =
        |name, value| variable(name).is_some_and(|setting| setting.eq_ignore_ascii_case(value));
    let endpoint = variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT");
    let endpoint = endpoint.or_else(|| variable("OTEL_EXPORTER_OTLP_ENDPOINT"));
    endpoint.is_some() && !is("OTEL_SDK_DISABLED", "true") && !is("OTEL_TRACES_EXPORTER", "none")
}
