//! Histograms with logarithmic buckets, 2 KiB each. openraft records its batch sizes and stage latencies in them.
//!
//! Replaces the crate of the same name: its version 0.2.3 fills tables for every bucket width at first use, which take
//! 26 MiB, 40 % of an idle node's memory. Contains only the functions that openraft calls.
//!
//! The width of a bucket is an eighth to a quarter of the values in it: there are four buckets for each power of two.
#![forbid(unsafe_code)]

use std::fmt;

/// The number of buckets into which the range between two consecutive powers of two is divided.
const STEPS: u64 = 4;
/// The total number of buckets: one for each value below [`STEPS`], and four for each of the 62 higher powers of two.
const BUCKETS: usize = 4 + 62 * 4;

/// A histogram of `u64` values, with buckets that grow logarithmically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Box<[u64; BUCKETS]>,
    total: u64,
    kept: std::marker::PhantomData<T>,
}

/// Percentiles of the recorded values, each rounded down to the lower end of its bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PercentileStats {
    /// The number of recorded values.
    pub samples: u64,
    /// The 0.1th percentile.
    pub p0_1: u64,
    /// The 1st percentile.
    pub p1: u64,
    /// The 5th percentile.
    pub p5: u64,
    /// The 10th percentile.
    pub p10: u64,
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p99_9: u64,
}

fn bucket(value: u64) -> usize {
    if value < STEPS {
        return value as usize;
    }
    let power = value.ilog2();
    // The two bits after the highest one.
    let step = (value >> (power - 2)) & (STEPS - 1);
    (u64::from(power - 1) * STEPS + step) as usize
}

fn lower_end(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    if bucket < STEPS {
        return bucket;
    }
    let (power, step) = (bucket / STEPS + 1, bucket % STEPS);
    (STEPS + step) << (power - 2)
}

impl<T> Histogram<T> {
    /// An empty histogram.
    #[must_use]
    pub fn new() -> Self {
        Self {
            counts: Box::new([0; BUCKETS]),
            total: 0,
            kept: std::marker::PhantomData,
        }
    }

    /// Counts a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records `times` occurrences of `value`.
    pub fn record_n(&mut self, value: u64, times: u64) {
        if let Some(count) = self.counts.get_mut(bucket(value)) {
            *count += times;
            self.total += times;
        }
    }

    /// Returns the number of recorded values.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the percentile given in thousandths (500 is the median), rounded down to the lower end of its bucket.
    /// Returns 0 if nothing was recorded.
    fn percentile(&self, per_mille: u64) -> u64 {
        let wanted = (u128::from(self.total) * u128::from(per_mille)).div_ceil(1000).max(1);
        let mut seen = 0_u128;
        for (bucket, count) in self.counts.iter().enumerate() {
            seen += u128::from(*count);
            if seen >= wanted {
                return lower_end(bucket);
            }
        }
        0
    }

    /// Returns the number of recorded values and their percentiles, from the 0.1th to the 99.9th.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total,
            p0_1: self.percentile(1),
            p1: self.percentile(10),
            p5: self.percentile(50),
            p10: self.percentile(100),
            p50: self.percentile(500),
            p90: self.percentile(900),
            p99: self.percentile(990),
            p99_9: self.percentile(999),
        }
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} values: p10 {}, p50 {}, p90 {}, p99 {}, p99.9 {}",
            self.samples, self.p10, self.p50, self.p90, self.p99, self.p99_9
        )
    }
}

/// A text summary of several histograms, which prints one line for each.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart {
    series: Vec<(String, PercentileStats)>,
}

impl AsciiChart {
    /// An empty chart.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a histogram to the chart, under the label `name`.
    #[must_use]
    #[expect(clippy::needless_pass_by_value, reason = "the signature that openraft calls")]
    pub fn add(mut self, name: &str, histogram: Histogram) -> Self {
        self.series.push((name.to_owned(), histogram.percentile_stats()));
        self
    }

    /// Returns the chart itself, which can be printed with `Display`.
    #[must_use]
    pub fn detailed(&self) -> &Self {
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, stats) in &self.series {
            writeln!(f, "{name}: {stats}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bucket_begins_where_the_one_before_ends() {
        for index in 0..BUCKETS {
            let low = lower_end(index);
            assert_eq!(bucket(low), index);
            if index > 0 {
                assert_eq!(bucket(low - 1), index - 1);
            }
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn percentiles_are_within_a_quarter_of_the_value() {
        let mut histogram: Histogram = Histogram::new();
        for value in 1..=10_000 {
            histogram.record(value);
        }
        let stats = histogram.percentile_stats();
        assert_eq!(stats.samples, 10_000);
        for (found, exact) in [
            (stats.p1, 100),
            (stats.p50, 5_000),
            (stats.p99, 9_900),
            (stats.p99_9, 9_990),
        ] {
            assert!(found <= exact && exact - found <= exact / 4, "{found} for {exact}");
        }
    }

    #[test]
    fn an_empty_histogram_has_zeros() {
        assert_eq!(Histogram::<()>::new().percentile_stats(), PercentileStats::default());
    }
}
