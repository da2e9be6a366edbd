//! A histogram that threads share without a lock.

use std::fmt::Write as _;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::write_sample;

/// Returns `N` upper bounds. They start at `first`, and each is twice the previous one.
#[must_use]
pub const fn exponential_bounds<const N: usize>(first: f64) -> [f64; N] {
    let mut bounds = [first; N];
    let mut at = 1;
    while at < N {
        bounds[at] = 2.0 * bounds[at - 1];
        at += 1;
    }
    bounds
}

/// A histogram. Each value is counted in the first bucket whose upper bound is at least that value.
#[derive(Debug)]
pub struct Histogram {
    bounds: &'static [f64],
    /// One bucket per bound, and one for infinity. The total count is computed as the sum of the buckets, so it always
    /// agrees with them.
    buckets: Box<[AtomicU64]>,
    sum_bits: AtomicU64,
}

impl Histogram {
    /// Creates an empty histogram with these upper bucket bounds, which must be ascending and finite.
    #[must_use]
    pub fn new(bounds: &'static [f64]) -> Self {
        Self { bounds, buckets: (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect(), sum_bits: AtomicU64::new(0) }
    }

    pub fn observe(&self, value: f64) {
        self.buckets[self.bounds.partition_point(|bound| *bound < value)].fetch_add(1, Relaxed);
        self.add_to_sum(value);
    }

    /// Adds the values of `other`, which must have the same bounds.
    pub fn merge(&self, other: &Self) {
        for (total, bucket) in self.buckets.iter().zip(&other.buckets) {
            total.fetch_add(bucket.load(Relaxed), Relaxed);
        }
        self.add_to_sum(other.sum());
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    /// Appends the lines of its buckets, sum and count. `labels` has the same form as for [`write_sample`].
    pub fn write(&self, out: &mut String, name: &str, labels: &str) {
        let comma = if labels.is_empty() { "" } else { "," };
        let mut count = 0;
        for (at, bucket) in self.buckets.iter().enumerate() {
            count += bucket.load(Relaxed);
            let _ = match self.bounds.get(at) {
                Some(bound) => writeln!(out, "{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {count}"),
                None => writeln!(out, "{name}_bucket{{{labels}{comma}le=\"+Inf\"}} {count}"),
            };
        }
        write_sample(out, &format!("{name}_sum"), labels, self.sum());
        write_sample(out, &format!("{name}_count"), labels, count);
    }

    fn sum(&self) -> f64 {
        f64::from_bits(self.sum_bits.load(Relaxed))
    }

    fn add_to_sum(&self, value: f64) {
        let _ = self.sum_bits.try_update(Relaxed, Relaxed, |bits| Some((f64::from_bits(bits) + value).to_bits()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_bound_and_all_lower_buckets() {
        const BOUNDS: [f64; 2] = exponential_bounds(0.5);
        let (histogram, mut text) = (Histogram::new(&BOUNDS), String::new());
        [-1.0, 0.5, 0.75, 8.0].into_iter().for_each(|value| histogram.observe(value));
        histogram.write(&mut text, "t", "");
        let buckets = "t_bucket{le=\"0.5\"} 2\nt_bucket{le=\"1\"} 3\nt_bucket{le=\"+Inf\"} 4\n";
        assert_eq!(text, format!("{buckets}t_sum 8.25\nt_count 4\n"));
    }
}
