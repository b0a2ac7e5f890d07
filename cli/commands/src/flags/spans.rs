//! The option for exporting request spans to a collector.

use anyhow::Context as _;
use dhow_spans::{Exporter, Settings, Tracer};

/// The same for `dhow up`, `dhow server` and `dhow agent`.
#[derive(clap::Args)]
pub(crate) struct SpanArgs {
    /// Export request spans to this OpenTelemetry collector with OTLP over HTTP, e.g. http://127.0.0.1:4318; can also
    /// be set with the OTEL_* variables
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
}

/// Sends what the tracer is told of, until it is stopped.
pub(crate) struct Spans {
    pub(crate) tracer: Tracer,
    exporter: Option<Exporter>,
}

impl SpanArgs {
    pub(crate) fn start(&self) -> anyhow::Result<Spans> {
        let settings = Settings::read(self.otlp_endpoint.as_deref(), |name| std::env::var(name).ok());
        let settings = settings.context("setting up span export")?;
        if cfg!(all(feature = "minimal", not(feature = "traces"))) {
            let missing = dhow_node::NodeError::MissingFeature { setting: "span export", feature: "traces" };
            anyhow::ensure!(settings.is_none(), missing);
            return Ok(Spans { tracer: Tracer::default(), exporter: None });
        }
        let (tracer, exporter) = settings.map(Exporter::start).unzip();
        Ok(Spans { tracer: tracer.unwrap_or_default(), exporter })
    }
}

impl Spans {
    pub(crate) async fn stop(self) {
        if let Some(exporter) = self.exporter {
            exporter.stop().await;
        }
    }
}
