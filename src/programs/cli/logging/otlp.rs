//! Sends spans to an OpenTelemetry collector, by OTLP over HTTP.
//!
//! The library reads the variables `OTEL_*`. It sends batches from a thread of its own, and drops
//! spans when its queue is full, so that no statement waits for the collector.

use std::time::Duration;

use opentelemetry::trace::TracerProvider;
use opentelemetry::{Key, KeyValue};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use pyql_session::SPANS;
use tracing::{Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::registry::LookupSpan;

/// The time limit for sending the last spans.
const SHUTDOWN_MAX: Duration = Duration::from_secs(3);

pub(super) struct Exporter(SdkTracerProvider);

impl Exporter {
    pub(super) fn start() -> Result<Exporter, ExporterBuildError> {
        pyql_base::tls::install_provider();
        let exporter = SpanExporter::builder().with_http().build()?;
        let provider = SdkTracerProvider::builder()
            .with_resource(resource())
            .with_batch_exporter(exporter);
        Ok(Exporter(provider.build()))
    }

    /// Returns the layer that hands the spans of requests and statements to this exporter.
    pub(super) fn layer<S>(&self) -> impl Layer<S> + use<S>
    where
        S: Subscriber + for<'span> LookupSpan<'span>,
    {
        tracing_opentelemetry::layer()
            .with_tracer(self.0.tracer("pyql"))
            .with_location(false)
            .with_target(false)
            .with_threads(false)
            .with_tracked_inactivity(false)
            .with_filter(Targets::new().with_target(SPANS, Level::DEBUG))
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown_with_timeout(SHUTDOWN_MAX) {
            tracing::warn!(%error, "the last spans were not sent");
        }
    }
}

/// Describes this process. The service is called `pyql` unless the environment names it.
fn resource() -> Resource {
    let name = Resource::builder().build().get(&Key::new("service.name"));
    let version = KeyValue::new("service.version", env!("CARGO_PKG_VERSION"));
    let resource = Resource::builder().with_attribute(version);
    match name.filter(|name| !name.as_str().starts_with("unknown_service")) {
        Some(_) => resource.build(),
        None => resource.with_service_name("pyql").build(),
    }
}
