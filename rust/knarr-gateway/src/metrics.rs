//! The metrics that /metrics shows. A metric that kube-apiserver also has keeps kube-apiserver's name.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::{Equivalent, HashMap};
pub use knarr_metrics::write_header;
use knarr_metrics::{Family, Histogram, exponential_bounds, write_process_metrics, write_sample};
use parking_lot::RwLock;

/// The upper bounds of the buckets in seconds: kube-apiserver's, and four finer ones up to 10 ms.
const BUCKETS: [f64; 27] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0,
    8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
];
/// Buckets for a certificate's remaining lifetime, up to 360 days. Source: apiserver `pkg/authentication/request/x509`.
const CERTIFICATE_BUCKETS: [f64; 14] = [
    0.0,
    1_800.0,
    3_600.0,
    7_200.0,
    21_600.0,
    43_200.0,
    86_400.0,
    172_800.0,
    345_600.0,
    604_800.0,
    2_592_000.0,
    7_776_000.0,
    15_552_000.0,
    31_104_000.0,
];
const IMPERSONATION_BUCKETS: [f64; 15] = exponential_bounds(0.001);
/// The two latency histograms. They are identical here, whereas Kubernetes' SLI excludes queues and webhooks.
const DURATIONS: [(&str, &str); 2] = [
    ("apiserver_request_duration_seconds", "Time until the response was ready to be sent."),
    ("apiserver_request_sli_duration_seconds", "Response time as used for service levels."),
];
/// Maximum number of series. Only a cluster with many CRDs reaches this limit. Further requests are then counted
/// without resource labels.
const SERIES_MAX: usize = 4_096;

/// The labels under which a request is counted. They are not escaped, so they must be constants or validated names of
/// served kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Labels<S> {
    pub verb: S,
    pub group: S,
    pub version: S,
    pub resource: S,
    pub subresource: S,
    pub scope: S,
    pub code: u16,
}

type Key = Labels<String>;

impl<S> Labels<S> {
    fn map<'a, T>(&'a self, convert: impl Fn(&'a S) -> T) -> Labels<T> {
        Labels {
            verb: convert(&self.verb),
            group: convert(&self.group),
            version: convert(&self.version),
            resource: convert(&self.resource),
            subresource: convert(&self.subresource),
            scope: convert(&self.scope),
            code: self.code,
        }
    }
}

impl Equivalent<Key> for Labels<&str> {
    fn equivalent(&self, key: &Key) -> bool {
        *self == key.map(String::as_str)
    }
}

#[derive(Debug)]
struct Series {
    durations: Histogram,
    terminated: AtomicU64,
}

/// Adds further lines to /metrics.
pub type Source = Box<dyn Fn(&mut String) + Send + Sync>;

/// All counters of a server.
pub struct Metrics {
    series: RwLock<HashMap<Key, Series, FixedState>>,
    client_certificates: Histogram,
    impersonations: Family<Histogram, 2>,
    sources: RwLock<Vec<Source>>,
}

impl Default for Metrics {
    fn default() -> Self {
        let client_certificates = Histogram::new(&CERTIFICATE_BUCKETS);
        let impersonations = Family::new(["decision", "mode"], || Histogram::new(&IMPERSONATION_BUCKETS));
        Self { series: RwLock::default(), client_certificates, impersonations, sources: RwLock::default() }
    }
}

impl Metrics {
    /// Counts one finished request. For a watch, `duration` is the time until the response began.
    pub fn record_request(&self, labels: Labels<&str>, duration: Duration, terminated: bool) {
        let record = |series: &Series| {
            series.durations.observe(duration.as_secs_f64());
            if terminated {
                series.terminated.fetch_add(1, Ordering::Relaxed);
            }
        };
        if let Some(series) = self.series.read().get(&labels) {
            return record(series);
        }
        let mut all = self.series.write();
        let full = all.len() >= SERIES_MAX;
        let labels =
            if full { Labels { group: "", version: "", resource: "", subresource: "", ..labels } } else { labels };
        let new = || Series { durations: Histogram::new(&BUCKETS), terminated: AtomicU64::new(0) };
        record(all.entry(labels.map(|text| (*text).to_owned())).or_insert_with(new));
    }

    /// Removes the series of resources for which `is_served(group, version, resource)` is false.
    pub fn retain_resources(&self, is_served: impl Fn(&str, &str, &str) -> bool) {
        self.series
            .write()
            .retain(|key, _| key.resource.is_empty() || is_served(&key.group, &key.version, &key.resource));
    }

    /// Counts a request whose client certificate is valid for this many more seconds.
    pub fn record_client_certificate(&self, seconds_left: i64) {
        self.client_certificates.observe(seconds_left as f64);
    }

    /// Counts an impersonation attempt. `mode` is None if the attempt failed.
    pub fn record_impersonation(&self, mode: Option<&str>, duration: Duration) {
        let labels = mode.map_or(["denied", ""], |mode| ["allowed", mode]);
        self.impersonations.with(labels, |series| series.observe(duration.as_secs_f64()));
    }

    /// Lets another part of the server add lines to /metrics.
    pub fn add_source(&self, source: Source) {
        self.sources.write().push(source);
    }

    /// The text of /metrics.
    pub fn render(&self) -> String {
        let mut out = String::with_capacity(16 << 10);
        self.write_requests(&mut out);
        let name = "apiserver_client_certificate_expiration_seconds";
        write_header(&mut out, name, "histogram", "Remaining lifetime of the client certificates of requests.");
        self.client_certificates.write(&mut out, name, "");
        let name = "apiserver_impersonation_attempts_total";
        write_header(&mut out, name, "counter", "Attempts to impersonate, by decision and mode.");
        self.impersonations.for_each(|labels, series| write_sample(&mut out, name, labels, series.count()));
        let name = "apiserver_impersonation_attempts_duration_seconds";
        write_header(&mut out, name, "histogram", "Time to authorize an impersonation.");
        self.impersonations.for_each(|labels, series| series.write(&mut out, name, labels));
        write_process_metrics(&mut out);
        for source in self.sources.read().iter() {
            source(&mut out);
        }
        out
    }

    fn write_requests(&self, out: &mut String) {
        let (total, terminations) = ("apiserver_request_total", "apiserver_request_terminations_total");
        let mut terminated = String::new();
        let mut durations = BTreeMap::new(); // the durations of all codes together
        write_header(out, total, "counter", "Requests by verb, resource and HTTP code.");
        for (Key { verb, group, version, resource, subresource, scope, code }, series) in self.series.read().iter() {
            let request = format!(
                "group=\"{group}\",resource=\"{resource}\",scope=\"{scope}\",subresource=\"{subresource}\",verb=\"{verb}\",version=\"{version}\""
            );
            let labels = format!("component=\"apiserver\",dry_run=\"\",{request}");
            write_sample(out, total, &format!("code=\"{code}\",{labels}"), series.durations.count());
            if let count @ 1.. = series.terminated.load(Ordering::Relaxed) {
                write_sample(
                    &mut terminated,
                    terminations,
                    &format!("code=\"{code}\",component=\"apiserver\",{request}"),
                    count,
                );
            }
            durations.entry(labels).or_insert_with(|| Histogram::new(&BUCKETS)).merge(&series.durations);
        }
        write_header(
            out,
            terminations,
            "counter",
            "Requests that the server ended to protect itself: limits and timeouts.",
        );
        out.push_str(&terminated);
        for (name, help) in DURATIONS {
            write_header(out, name, "histogram", help);
            durations.iter().for_each(|(labels, histogram)| histogram.write(out, name, labels));
        }
    }
}

#[cfg(test)]
mod tests {
    use knarr_machinery::Status;

    use super::*;
    use crate::wire::reply::{self, is_terminated, rejection};

    #[test]
    fn requests_are_counted_by_resource_and_code() {
        let metrics = Metrics::default();
        let labels = Labels {
            verb: "GET",
            group: "",
            version: "v1",
            resource: "pods",
            subresource: "",
            scope: "resource",
            code: 200,
        };
        metrics.record_request(labels, Duration::from_millis(2), false);
        metrics.record_request(labels, Duration::from_millis(200), false);
        metrics.record_request(Labels { code: 404, ..labels }, Duration::from_millis(2), false);
        metrics.add_source(Box::new(|out| out.push_str("other 1\n")));
        let text = metrics.render();
        assert!(
            text.contains("resource=\"pods\",scope=\"resource\",subresource=\"\",verb=\"GET\",version=\"v1\"} 2\n"),
            "{text}"
        );
        for name in ["duration", "sli_duration"] {
            let bucket = format!(
                "apiserver_request_{name}_seconds_bucket{{component=\"apiserver\",dry_run=\"\",group=\"\",resource=\"pods\","
            );
            let counts: Vec<_> = text.lines().filter(|line| line.starts_with(&bucket)).collect();
            assert!(counts[2].ends_with("le=\"0.0025\"} 2") && counts[8].ends_with("le=\"0.2\"} 3"), "{counts:?}");
        }
        assert!(text.contains("process_resident_memory_bytes ") && text.ends_with("other 1\n"));
    }

    #[test]
    fn the_number_of_series_is_bounded() {
        let metrics = Metrics::default();
        for number in 0..2 * SERIES_MAX {
            let resource = &format!("custom{number}");
            let labels = Labels {
                verb: "GET",
                group: "a.example",
                version: "v1",
                resource,
                subresource: "",
                scope: "cluster",
                code: 200,
            };
            metrics.record_request(labels, Duration::ZERO, false);
        }
        assert_eq!(metrics.series.read().len(), SERIES_MAX + 1);
    }

    #[test]
    fn the_series_of_a_resource_end_with_it() {
        let metrics = Metrics::default();
        for resource in ["kept", "deleted", ""] {
            let labels =
                Labels { verb: "GET", group: "", version: "", resource, subresource: "", scope: "", code: 200 };
            metrics.record_request(labels, Duration::ZERO, false);
        }
        metrics.retain_resources(|_, _, resource| resource == "kept");
        let text = metrics.render();
        assert!(text.contains(r#"resource="kept""#) && text.contains(r#",resource="""#) && !text.contains("deleted"));
    }

    #[test]
    fn only_the_gateways_own_limits_and_timeouts_are_terminations() {
        let (metrics, busy) = (Metrics::default(), Status::too_many_requests("busy", 1));
        let responses = [
            rejection(&busy),
            reply::status(&busy),
            rejection(&Status::timeout("late")),
            rejection(&Status::unauthorized()),
        ];
        for response in &responses {
            let code = response.status().as_u16();
            let labels = Labels { verb: "GET", group: "", version: "", resource: "", subresource: "", scope: "", code };
            metrics.record_request(labels, Duration::ZERO, is_terminated(response));
        }
        let text = metrics.render();
        let lines = text.lines().filter_map(|line| line.strip_prefix("apiserver_request_terminations_total{code=\""));
        let counts: BTreeMap<_, _> = lines.map(|line| (&line[..3], &line[line.len() - 2..])).collect();
        assert_eq!(counts, BTreeMap::from([("429", " 1"), ("504", " 1")]));
    }
}
