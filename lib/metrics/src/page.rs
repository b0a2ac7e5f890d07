//! The metric families of one response, and their encoding as OpenMetrics.

use crate::Histogram;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt;

/// The label names and values of one series.
pub type Labels = Vec<(&'static str, String)>;

/// The series of one metric.
#[derive(Debug)]
pub struct Family {
    pub name: &'static str,
    help: &'static str,
    kind: MetricType,
    pub values: Vec<(Labels, f64)>,
    histograms: Vec<(Labels, Histogram)>,
}

/// The metrics of one response.
#[derive(Debug, Default)]
pub struct Page {
    pub families: Vec<Family>,
    /// Whether gauges with whole values are written without `.0`.
    pub has_integers: bool,
}

impl Page {
    /// Adds a counter. Its name gets the suffix `_total`.
    pub fn counter(&mut self, name: &'static str, help: &'static str, values: Vec<(Labels, f64)>) {
        self.families.push(Family { name, help, kind: MetricType::Counter, values, histograms: Vec::new() });
    }

    pub fn gauge(&mut self, name: &'static str, help: &'static str, values: Vec<(Labels, f64)>) {
        self.families.push(Family { name, help, kind: MetricType::Gauge, values, histograms: Vec::new() });
    }

    pub fn histogram(&mut self, name: &'static str, help: &'static str, histograms: Vec<(Labels, Histogram)>) {
        self.families.push(Family { name, help, kind: MetricType::Histogram, values: Vec::new(), histograms });
    }

    /// Encodes the page as OpenMetrics.
    pub fn text(self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut page = String::new();
        text::encode(&mut page, &registry)?;
        Ok(page)
    }

    fn encode_value(&self, encoder: &mut MetricEncoder<'_>, kind: MetricType, value: f64) -> Result<(), fmt::Error> {
        match kind {
            MetricType::Counter => encoder.encode_counter::<[(&str, &str); 0], f64, f64>(&value, None),
            _ if self.has_integers && value == value as i64 as f64 => encoder.encode_gauge(&(value as i64)),
            _ => encoder.encode_gauge(&value),
        }
    }
}

impl Collector for Page {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        for Family { name, help, kind, values, histograms } in &self.families {
            let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
            for (labels, value) in values {
                if labels.is_empty() {
                    self.encode_value(&mut family, *kind, *value)?;
                } else {
                    self.encode_value(&mut family.encode_family(labels)?, *kind, *value)?;
                }
            }
            for (labels, Histogram { sum, count, buckets }) in histograms {
                if labels.is_empty() {
                    family.encode_histogram::<[(&str, &str); 0]>(*sum, *count, buckets, None)?;
                } else {
                    family.encode_family(labels)?.encode_histogram::<[(&str, &str); 0]>(*sum, *count, buckets, None)?;
                }
            }
        }
        Ok(())
    }
}

/// One series without labels, or none if the value is unknown.
pub fn plain(value: Option<f64>) -> Vec<(Labels, f64)> {
    value.map(|value| (Labels::new(), value)).into_iter().collect()
}
