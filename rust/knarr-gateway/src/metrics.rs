//! What /metrics shows, in kube-apiserver's names where it has them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::{Equivalent, HashMap};
use parking_lot::RwLock;

/// The upper bounds of the buckets in seconds: some of kube-apiserver's, including the limits of its service levels (1,
/// 5 and 30).
const BUCKETS: [f64; 15] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 30.0, 60.0];
/// Two histograms with the same values. The second one excludes time that is not the server's fault (webhooks), which
/// does not exist here.
const DURATIONS: [(&str, &str); 2] = [
    ("apiserver_request_duration_seconds", "Time until the response was ready to be sent."),
    ("apiserver_request_sli_duration_seconds", "Response time as used for service levels."),
];
/// Maximum number of series; after that, requests are counted without a resource. There are only many if someone
/// creates many CRDs.
const SERIES_MAX: usize = 4_096;

/// The labels under which a request is counted. They are not escaped, so they must be constants or validated names of
/// served kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Labels<'a> {
    pub verb: &'a str,
    pub group: &'a str,
    pub version: &'a str,
    pub resource: &'a str,
    pub subresource: &'a str,
    pub scope: &'a str,
    pub code: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    verb: String,
    group: String,
    version: String,
    resource: String,
    subresource: String,
    scope: String,
    code: u16,
}

impl Key {
    fn labels(&self) -> Labels<'_> {
        Labels {
            verb: &self.verb,
            group: &self.group,
            version: &self.version,
            resource: &self.resource,
            subresource: &self.subresource,
            scope: &self.scope,
            code: self.code,
        }
    }
}

impl std::hash::Hash for Key {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.labels().hash(state);
    }
}

impl Equivalent<Key> for Labels<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        *self == key.labels()
    }
}

impl From<Labels<'_>> for Key {
    fn from(labels: Labels<'_>) -> Self {
        Self {
            verb: labels.verb.to_owned(),
            group: labels.group.to_owned(),
            version: labels.version.to_owned(),
            resource: labels.resource.to_owned(),
            subresource: labels.subresource.to_owned(),
            scope: labels.scope.to_owned(),
            code: labels.code,
        }
    }
}

#[derive(Debug, Default)]
struct Series {
    count: AtomicU64,
    nanoseconds: AtomicU64,
    buckets: [AtomicU64; BUCKETS.len()],
}

/// Adds further lines to /metrics.
pub type Source = Box<dyn Fn(&mut String) + Send + Sync>;

/// All counters of a server.
#[derive(Default)]
pub struct Metrics {
    series: RwLock<HashMap<Key, Arc<Series>, FixedState>>,
    sources: RwLock<Vec<Source>>,
}

impl Metrics {
    /// Counts one finished request. For a watch, `duration` is the time until the response began.
    pub fn request(&self, labels: Labels<'_>, duration: Duration) {
        // The read lock ends with this statement, because the code below writes.
        let known = self.series.read().get(&labels).cloned();
        let series = match known {
            Some(series) => series,
            None => {
                let mut all = self.series.write();
                let full = all.len() >= SERIES_MAX;
                let labels = if full {
                    Labels { group: "", version: "", resource: "", subresource: "", ..labels }
                } else {
                    labels
                };
                all.entry(labels.into()).or_default().clone()
            }
        };
        series.count.fetch_add(1, Ordering::Relaxed);
        series.nanoseconds.fetch_add(duration.as_nanos() as u64, Ordering::Relaxed);
        let seconds = duration.as_secs_f64();
        if let Some(at) = BUCKETS.iter().position(|bound| seconds <= *bound) {
            series.buckets[at].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Lets another part of the server add lines to /metrics.
    pub fn add_source(&self, source: Source) {
        self.sources.write().push(source);
    }

    /// The text of /metrics.
    pub fn render(&self) -> String {
        let mut out = String::with_capacity(16 << 10);
        let series = self.series.read();
        head(&mut out, "apiserver_request_total", "counter", "Requests by verb, resource and HTTP code.");
        for (key, series) in series.iter() {
            let Key { verb, group, version, resource, subresource, scope, code } = key;
            // Writing to a String cannot fail, so the results below are ignored.
            let _ = writeln!(
                out,
                "apiserver_request_total{{code=\"{code}\",component=\"apiserver\",dry_run=\"\",group=\"{group}\",resource=\"{resource}\",scope=\"{scope}\",subresource=\"{subresource}\",verb=\"{verb}\",version=\"{version}\"}} {}",
                series.count.load(Ordering::Relaxed)
            );
        }
        let sums = durations(&series);
        for (name, help) in DURATIONS {
            head(&mut out, name, "histogram", help);
            for (labels, Sum { count, nanoseconds, buckets }) in &sums {
                let mut below = 0;
                for (bound, count) in BUCKETS.iter().zip(buckets) {
                    below += count;
                    let _ = writeln!(out, "{name}_bucket{{{labels},le=\"{bound}\"}} {below}");
                }
                let seconds = *nanoseconds as f64 / 1e9;
                let _ = writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {count}");
                let _ = writeln!(out, "{name}_sum{{{labels}}} {seconds}\n{name}_count{{{labels}}} {count}");
            }
        }
        drop(series);
        process(&mut out);
        for source in self.sources.read().iter() {
            source(&mut out);
        }
        out
    }
}

/// The durations of requests, whatever their codes.
#[derive(Default)]
struct Sum {
    count: u64,
    nanoseconds: u64,
    buckets: [u64; BUCKETS.len()],
}

fn durations(series: &HashMap<Key, Arc<Series>, FixedState>) -> BTreeMap<String, Sum> {
    let mut sums: BTreeMap<String, Sum> = BTreeMap::new();
    for (key, series) in series {
        let Key { verb, group, version, resource, subresource, scope, .. } = key;
        let labels = format!(
            "component=\"apiserver\",dry_run=\"\",group=\"{group}\",resource=\"{resource}\",scope=\"{scope}\",subresource=\"{subresource}\",verb=\"{verb}\",version=\"{version}\""
        );
        let sum = sums.entry(labels).or_default();
        sum.count += series.count.load(Ordering::Relaxed);
        sum.nanoseconds += series.nanoseconds.load(Ordering::Relaxed);
        for (total, bucket) in sum.buckets.iter_mut().zip(&series.buckets) {
            *total += bucket.load(Ordering::Relaxed);
        }
    }
    sums
}

/// The HELP and TYPE lines of a metric.
pub fn head(out: &mut String, name: &str, kind: &str, help: &str) {
    let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

/// CPU time and memory of this process, like in every Prometheus client library. Omitted if /proc cannot be read.
fn process(out: &mut String) {
    let Ok(stat) = std::fs::read_to_string("/proc/self/stat") else { return };
    // The command's name may contain spaces, so skip to its closing parenthesis.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let number = |at: usize| fields.get(at).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    // utime, stime in ticks of 10 ms, which is fixed on x86-64 and arm64.
    let cpu = (number(11) + number(12)) as f64 / 100.0;
    head(out, "process_cpu_seconds_total", "counter", "User and system CPU time.");
    let _ = writeln!(out, "process_cpu_seconds_total {cpu}");
    // This file counts in KiB. The one above counts pages, whose size differs between arm64 kernels.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    if let Some(bytes) = resident_bytes(&status) {
        head(out, "process_resident_memory_bytes", "gauge", "Resident memory.");
        let _ = writeln!(out, "process_resident_memory_bytes {bytes}");
    }
}

fn resident_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        metrics.request(labels, Duration::from_millis(2));
        metrics.request(labels, Duration::from_millis(200));
        metrics.request(Labels { code: 404, ..labels }, Duration::from_millis(2));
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
            assert!(counts[2].ends_with("le=\"0.0025\"} 2") && counts[8].ends_with("le=\"0.25\"} 3"), "{counts:?}");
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
            metrics.request(labels, Duration::ZERO);
        }
        assert_eq!(metrics.series.read().len(), SERIES_MAX + 1);
    }

    #[test]
    fn resident_memory_does_not_depend_on_the_page_size() {
        assert_eq!(resident_bytes("VmHWM:\t    4096 kB\nVmRSS:\t    2048 kB\n"), Some(2 << 20));
    }
}
