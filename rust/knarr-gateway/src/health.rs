//! /livez, /readyz and /healthz, and their individual checks. /metrics/slis shows their results.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use http::HeaderValue;
use knarr_metrics::{Family, write_header, write_process_metrics, write_sample};
use knarr_standby::header::{GROUP, LEASE_INTERVAL, LEAVING, POLL_FACTOR};
use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::conn::listen::Peer;
use crate::query::Query;
use crate::request_info::RequestInfo;
use crate::wire::reply::{self, Reply, text};

/// The check that fails while a master hands its nodes over. kube-apiserver has the same name.
pub(crate) const SHUTDOWN_CHECK: &str = "shutdown";
/// A host without a hold polls /readyz: an agent of 0.6, or one whose certificate has expired. It pauses a second longer
/// for every this many nodes of the cluster.
const NODES_PER_POLL_SECOND: u64 = 200;
/// With a longer pause, an agent of 0.6 would let its renewals replace the polls, and stay at a master that stops.
const POLL_SECONDS_MAX: u32 = 10;

/// The named health checks. Each part of the server reports its own result.
pub struct Health {
    checks: RwLock<Vec<Check>>,
    results: Family<CheckResults, 2>,
    group: RwLock<Option<HeaderValue>>,
    /// The value of [`LEASE_INTERVAL`]; 0 if no interval is announced.
    lease_interval_seconds: AtomicU32,
    poll_seconds: AtomicU32,
    /// Each connection on which a node polls /readyz holds a clone.
    polling_nodes: Arc<()>,
    changed: Notify,
}

struct Check {
    name: String,
    passed: bool,
    /// Whether the check is also part of /livez.
    live: bool,
}

/// The results of one check of one endpoint.
#[derive(Default)]
struct CheckResults {
    last: AtomicBool,
    /// Failures and successes.
    counts: [AtomicU64; 2],
}

impl Default for Health {
    fn default() -> Self {
        Self {
            checks: RwLock::default(),
            results: Family::new(["name", "type"], CheckResults::default),
            group: RwLock::default(),
            lease_interval_seconds: AtomicU32::new(0),
            poll_seconds: AtomicU32::new(1),
            polling_nodes: Arc::default(),
            changed: Notify::new(),
        }
    }
}

impl Health {
    /// Sets a check of /readyz (and /healthz). A check does not exist before it is first set.
    pub fn set(&self, name: &str, passed: bool) {
        self.upsert_check(Check { name: name.to_owned(), passed, live: false });
    }

    /// Sets a check of all three endpoints.
    pub fn set_live(&self, name: &str, passed: bool) {
        self.upsert_check(Check { name: name.to_owned(), passed, live: true });
    }

    /// Sets the header [`GROUP`]. Errors: the text is not a valid header value.
    pub fn set_group(&self, text: &str) -> Result<(), http::header::InvalidHeaderValue> {
        *self.group.write() = Some(text.parse()?);
        Ok(())
    }

    /// Whether this master is in the group with this id.
    pub(crate) fn is_in_group(&self, id: &str) -> bool {
        self.group.read().as_ref().and_then(|group| group.to_str().ok()?.split('/').next()) == Some(id)
    }

    /// Sets the headers [`LEASE_INTERVAL`] and [`POLL_FACTOR`].
    pub(crate) fn announce(&self, lease_interval_seconds: u32, nodes: u64) {
        self.lease_interval_seconds.store(lease_interval_seconds, Relaxed);
        let poll_seconds = u32::try_from(nodes / NODES_PER_POLL_SECOND + 1).unwrap_or(u32::MAX);
        self.poll_seconds.store(poll_seconds.min(POLL_SECONDS_MAX), Relaxed);
    }

    /// Counts the connection if a node polls /readyz on it. An agent that can have a hold asks with `?once`.
    pub(crate) fn record_poll(&self, peer: Option<&Peer>, request: &RequestInfo<'_>) {
        let is_poll = request.path == "/readyz" && request.query.get("once").is_none();
        if let Some(peer) = peer.filter(|peer| is_poll && peer.certificate.is_node()) {
            peer.counted_as_node.get_or_init(|| self.polling_nodes.clone());
        }
    }

    pub(crate) fn polling_nodes(&self) -> usize {
        Arc::strong_count(&self.polling_nodes) - 1
    }

    /// Whether the named checks pass, except for this one.
    pub(crate) fn passes_all_but(&self, name: &str) -> bool {
        self.checks.read().iter().all(|check| check.passed || check.name == name)
    }

    /// Waits until a check has been set. Only one task may wait.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    fn upsert_check(&self, check: Check) {
        let mut checks = self.checks.write();
        match checks.iter_mut().find(|known| known.name == check.name) {
            Some(known) => *known = check,
            None => checks.push(check),
        }
        self.changed.notify_one();
    }

    /// Serves a health path such as `/readyz` or `/readyz/NAME`; returns None for other paths. The callback `store`
    /// runs the `etcd` check. Its argument is true for /livez.
    pub fn respond(&self, path: &str, query: &Query<'_>, store: impl FnOnce(bool) -> bool) -> Option<Reply> {
        let mut is_store_healthy = false;
        let mut reply = self.report_checks(path, query, |live| {
            is_store_healthy = store(live);
            is_store_healthy
        })?;
        if path != "/readyz" {
            return Some(reply);
        }
        if !reply.status().is_success() && is_store_healthy && self.passes_all_but(SHUTDOWN_CHECK) {
            reply.headers_mut().insert(LEAVING, HeaderValue::from_static("1"));
        }
        if let Some(group) = self.group.read().as_ref() {
            reply.headers_mut().insert(GROUP, group.clone());
        }
        if let seconds @ 1.. = self.lease_interval_seconds.load(Relaxed) {
            reply.headers_mut().insert(LEASE_INTERVAL, seconds.into());
        }
        if let seconds @ 2.. = self.poll_seconds.load(Relaxed) {
            reply.headers_mut().insert(POLL_FACTOR, seconds.into());
        }
        Some(reply)
    }

    fn report_checks(&self, path: &str, query: &Query<'_>, store: impl FnOnce(bool) -> bool) -> Option<Reply> {
        if path == "/metrics/slis" {
            return Some(reply::metrics(self.render_slis()));
        }
        let (endpoint, name) = path.trim_matches('/').split_once('/').unwrap_or((path.trim_matches('/'), ""));
        if !matches!(endpoint, "livez" | "readyz" | "healthz") {
            return None;
        }
        let live = endpoint == "livez";
        let mut checks = vec![("ping", true), ("etcd", store(live))];
        let named = self.checks.read();
        checks.extend(named.iter().filter(|check| check.live || !live).map(|check| (&*check.name, check.passed)));
        if !name.is_empty() {
            let (_, passed) = checks.iter().find(|(known, _)| *known == name)?;
            return Some(if *passed {
                text(200, "ok")
            } else {
                text(500, format!("internal server error: {name} failed\n"))
            });
        }
        let verbose = query.flag("verbose");
        let is_excluded = |name: &str| query.all("exclude").any(|excluded| excluded == name);
        let mut healthy = true;
        for &(name, passed) in checks.iter().filter(|(name, _)| !is_excluded(name)) {
            self.results.with([name, endpoint], |results| {
                results.last.store(passed, Relaxed);
                results.counts[usize::from(passed)].fetch_add(1, Relaxed);
            });
            healthy &= passed;
        }
        if healthy && !verbose {
            return Some(text(200, "ok"));
        }
        let line = |&(name, passed): &(&str, bool)| match (is_excluded(name), passed) {
            (true, _) => format!("[+]{name} excluded: ok\n"),
            (false, true) => format!("[+]{name} ok\n"),
            (false, false) => format!("[-]{name} failed: reason withheld\n"),
        };
        let lines: String = checks.iter().map(line).collect();
        let (code, result) = if healthy { (200, "passed") } else { (500, "failed") };
        Some(text(code, format!("{lines}{endpoint} check {result}\n")))
    }

    /// The results of the checks that clients have requested. Source: component-base `metrics/prometheus/slis`.
    fn render_slis(&self) -> String {
        let mut out = String::new();
        let name = "kubernetes_healthcheck";
        write_header(&mut out, name, "gauge", "Whether a health check passed the last time.");
        self.results
            .for_each(|labels, results| write_sample(&mut out, name, labels, u8::from(results.last.load(Relaxed))));
        let name = "kubernetes_healthchecks_total";
        write_header(&mut out, name, "counter", "Health checks by result.");
        self.results.for_each(|labels, results| {
            for (status, count) in ["error", "success"].iter().zip(&results.counts) {
                write_sample(&mut out, name, &format!("{labels},status=\"{status}\""), count.load(Relaxed));
            }
        });
        write_process_metrics(&mut out);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(health: &Health, path: &str, query: &str) -> u16 {
        health.respond(path, &Query::parse(query), |_| true).map_or(0, |reply| reply.status().as_u16())
    }

    #[test]
    fn many_nodes_are_told_to_poll_less_often() {
        let factor = |nodes| {
            let health = Health::default();
            health.announce(60, nodes);
            health.respond("/readyz", &Query::default(), |_| true)?.headers().get(POLL_FACTOR).cloned()
        };
        assert_eq!([3, 200, 900, 50_000].map(factor), [None, Some(2.into()), Some(5.into()), Some(10.into())]);
    }

    #[test]
    fn a_liveness_check_belongs_to_every_endpoint() {
        let health = Health::default();
        health.set_live("hook/one", false);
        let codes = || ["/livez", "/readyz", "/healthz", "/livez/hook/one"].map(|path| code(&health, path, ""));
        assert_eq!(codes(), [500; 4]);
        assert_eq!(code(&health, "/livez", "exclude=hook/one"), 200);
        health.set_live("hook/one", true);
        assert_eq!(codes(), [200; 4]);
    }

    #[test]
    fn ready_is_all_checks_and_alive_is_none_of_them() {
        let health = Health::default();
        health.set("store", true);
        health.set("kinds", false);
        assert_eq!(code(&health, "/readyz", ""), 500);
        assert_eq!(code(&health, "/readyz", "exclude=kinds&verbose"), 200);
        assert_eq!(code(&health, "/readyz/store", ""), 200);
        assert_eq!(code(&health, "/readyz/kinds", ""), 500);
        assert_eq!(code(&health, "/readyz/other", ""), 0);
        assert_eq!(code(&health, "/livez", ""), 200);
        health.set("kinds", true);
        assert_eq!(code(&health, "/healthz/", ""), 200);
        assert_eq!(code(&health, "/metrics", ""), 0);
        let without_store = |path: &str| {
            health.respond(path, &Query::default(), |live| live).map_or(0, |reply| reply.status().as_u16())
        };
        assert_eq!(["/readyz", "/readyz/etcd", "/healthz", "/livez"].map(without_store), [500, 500, 500, 200]);
        let slis = health.render_slis();
        assert!(slis.contains("kubernetes_healthcheck{name=\"etcd\",type=\"readyz\"} 0\n"), "{slis}");
        assert!(slis.contains("_total{name=\"etcd\",type=\"readyz\",status=\"success\"} 2\n"), "{slis}");
    }
}
