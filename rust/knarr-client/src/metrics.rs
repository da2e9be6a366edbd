//! Request metrics for all clients in this process. The metrics have the same names as in client-go.
//!
//! Source: component-base `metrics/prometheus/restclient`.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::{Method, StatusCode};
use knarr_metrics::{Family, Histogram, write_header, write_sample};

use crate::config::ServerAddress;

const DURATION_BUCKETS: [f64; 12] = [0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0];

static RESULTS: Family<AtomicU64, 3> = Family::new(["code", "method", "host"], AtomicU64::default);
static DURATIONS: Family<Histogram, 2> = Family::new(["verb", "host"], || Histogram::new(&DURATION_BUCKETS));

static RELOADS: Family<AtomicU64, 2> = Family::new(["resource", "reason"], AtomicU64::default);

/// Counts that a feed's replica of a table was loaded again.
pub(crate) fn record_reload(resource: &str, reason: &str) {
    RELOADS.with([resource, reason], |count| _ = count.fetch_add(1, Relaxed));
}

/// Records one request. `status` is None if there was no response.
pub(crate) fn record(method: &Method, server: &ServerAddress, status: Option<StatusCode>, took: Duration) {
    let (code, host) = (status.as_ref().map_or("<error>", StatusCode::as_str), server.authority.as_str());
    RESULTS.with([code, method.as_str(), host], |count| _ = count.fetch_add(1, Relaxed));
    DURATIONS.with([method.as_str(), host], |histogram| histogram.observe(took.as_secs_f64()));
}

/// Appends the clients' metrics in Prometheus' text format.
pub fn write_metrics(out: &mut String) {
    let name = "rest_client_requests_total";
    write_header(out, name, "counter", "Requests to API servers, by HTTP code.");
    RESULTS.for_each(|labels, count| write_sample(out, name, labels, count.load(Relaxed)));
    let name = "rest_client_request_duration_seconds";
    write_header(out, name, "histogram", "Time until the response of an API server began.");
    DURATIONS.for_each(|labels, histogram| histogram.write(out, name, labels));
    let (name, mut samples) = ("knarr_feed_reloads_total", String::new());
    RELOADS.for_each(|labels, count| write_sample(&mut samples, name, labels, count.load(Relaxed)));
    if !samples.is_empty() {
        write_header(out, name, "counter", "Tables that were loaded again, after drift or for being too far behind.");
        out.push_str(&samples);
    }
}
