//! A histogram as a plain value.

/// Counts of observations by size.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    pub sum: f64,
    pub count: u64,
    /// Upper bounds in ascending order, each with the number of values above the previous bound. The last bound is
    /// infinity, without which Prometheus computes no quantiles.
    pub buckets: Vec<(f64, u64)>,
}

impl Histogram {
    /// An empty histogram with these ascending upper bounds.
    pub fn new(bounds: &[f64]) -> Self {
        Self { sum: 0.0, count: 0, buckets: bounds.iter().chain(&[f64::INFINITY]).map(|bound| (*bound, 0)).collect() }
    }

    pub fn observe(&mut self, value: f64) {
        self.sum += value;
        self.count += 1;
        if let Some((_, count)) = self.buckets.iter_mut().find(|(bound, _)| value <= *bound) {
            *count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Histogram, Page};

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let mut histogram = Histogram::new(&[1.0, 5.0]);
        [0.5, 1.0, 3.0, 9.0].into_iter().for_each(|value| histogram.observe(value));
        let mut page = Page::default();
        page.histogram("t", "T", vec![(Vec::new(), histogram)]);
        let text = page.text().unwrap();
        for line in ["t_sum 13.5", "t_count 4", r#"le="1.0"} 2"#, r#"le="5.0"} 3"#, r#"le="+Inf"} 4"#] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }
}
