//! The options for retaining and exporting a node's container logs.

use anyhow::Context as _;
use dhow_node::{LogConfig, LogExport, LogRetention};
use dhow_spans::Settings;
use std::time::Duration;

/// The smallest size that holds more than a few files or batches.
const SIZE_MIN: u64 = 1 << 20;

/// The same for `dhow up` and `dhow agent`.
#[derive(clap::Args)]
pub(crate) struct NodeLogArgs {
    /// The retention time of the logs of deleted Pods; 0 disables retention
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration)]
    log_retention: Duration,
    /// Maximum disk space for the logs of deleted Pods, on each node
    #[arg(long, value_name = "SIZE", default_value = "256Mi", value_parser = size)]
    log_retention_size: u64,
    /// Export container logs to this OpenTelemetry collector with OTLP over HTTP, e.g. http://127.0.0.1:4318; can also
    /// be set with OTEL_EXPORTER_OTLP_LOGS_ENDPOINT
    #[arg(long, value_name = "URL")]
    otlp_logs_endpoint: Option<String>,
    /// Maximum disk space for unsent lines of logs that are removed and not retained, on each node
    #[arg(long, value_name = "SIZE", default_value = "16Mi", value_parser = size)]
    otlp_logs_buffer: u64,
}

impl NodeLogArgs {
    pub(crate) fn config(&self) -> anyhow::Result<LogConfig> {
        let collector = Settings::read_for_logs(self.otlp_logs_endpoint.as_deref(), |name| std::env::var(name).ok());
        let collector = collector.context("setting up log export")?;
        let mut config = LogConfig::default();
        config.retention = LogRetention { time: self.log_retention, bytes_max: self.log_retention_size };
        config.export = collector.map(|collector| LogExport { collector, buffer_bytes: self.otlp_logs_buffer });
        Ok(config)
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    dhow_types::duration_ms(text).map(Duration::from_millis).ok_or("expected a duration such as 30m or 72h")
}

fn size(text: &str) -> Result<u64, String> {
    let bytes = dhow_node::parse_size(text)?;
    if bytes < SIZE_MIN { Err("expected at least 1Mi".to_owned()) } else { Ok(bytes) }
}
