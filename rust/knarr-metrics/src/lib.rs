//! Counters and histograms in Prometheus' text format, version 0.0.4.
//!
//! Knows: buckets, labels, and the figures of this process. Does not know: what is measured, or who serves the text.
//! Recording takes two atomic operations, and allocates only for the first use of a label value. Start reading at
//! [`Histogram`].

mod family;
mod histogram;
mod process;

use std::fmt::{Display, Write as _};

pub use family::Family;
pub use histogram::{Histogram, exponential_bounds};
pub use process::write_process_metrics;

/// Appends the HELP and TYPE lines of a metric.
pub fn write_header(out: &mut String, name: &str, kind: &str, help: &str) {
    let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}"); // writing to a String cannot fail
}

/// Appends one sample. `labels` holds escaped `name="value"` pairs, separated by commas, and may be empty.
pub fn write_sample(out: &mut String, name: &str, labels: &str, value: impl Display) {
    let _ =
        if labels.is_empty() { writeln!(out, "{name} {value}") } else { writeln!(out, "{name}{{{labels}}} {value}") };
}
