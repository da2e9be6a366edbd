//! /livez, /readyz and /healthz, and their individual checks. /metrics/slis shows their results.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use knarr_metrics::{Family, head, process, sample};
use parking_lot::RwLock;

use crate::query::Query;
use crate::reply::{self, Reply, text};

/// Named readiness checks, which parts of the server set. The server is alive if it responds.
pub struct Health {
    checks: RwLock<Vec<(String, bool)>>,
    results: Family<Results, 2>,
}

/// Of one check of one endpoint.
#[derive(Default)]
struct Results {
    last: AtomicBool,
    /// Failures and successes.
    counts: [AtomicU64; 2],
}

impl Default for Health {
    fn default() -> Self {
        Self { checks: RwLock::default(), results: Family::new(["name", "type"], Results::default) }
    }
}

impl Health {
    /// Sets a check of /readyz (and /healthz). A check does not exist before it is first set.
    pub fn set(&self, name: &str, passed: bool) {
        let mut checks = self.checks.write();
        match checks.iter_mut().find(|(known, _)| known == name) {
            Some(check) => check.1 = passed,
            None => checks.push((name.to_owned(), passed)),
        }
    }

    /// The response for `/readyz`, `/readyz/NAME` etc.; None if `path` is not a health path. `store`: whether the store
    /// serves, which is kube-apiserver's check `etcd`.
    pub fn answer(&self, path: &str, query: &Query<'_>, store: bool) -> Option<Reply> {
        if path == "/metrics/slis" {
            return Some(reply::metrics(self.slis()));
        }
        let (endpoint, name) = path.trim_matches('/').split_once('/').unwrap_or((path.trim_matches('/'), ""));
        if !matches!(endpoint, "livez" | "readyz" | "healthz") {
            return None;
        }
        let mut checks = vec![("ping".to_owned(), true)];
        if endpoint != "livez" {
            checks.push(("etcd".to_owned(), store));
            checks.extend(self.checks.read().iter().cloned());
        }
        if !name.is_empty() {
            let (_, passed) = checks.iter().find(|(known, _)| known == name)?;
            return Some(if *passed {
                text(200, "ok")
            } else {
                text(500, format!("internal server error: {name} failed\n"))
            });
        }
        let verbose = query.flag("verbose");
        let mut lines = String::new();
        let mut healthy = true;
        for (name, passed) in &checks {
            if query.all("exclude").any(|excluded| excluded == name) {
                lines.push_str(&format!("[+]{name} excluded: ok\n"));
                continue;
            }
            self.results.with([name, endpoint], |results| {
                results.last.store(*passed, Relaxed);
                results.counts[usize::from(*passed)].fetch_add(1, Relaxed);
            });
            if *passed {
                lines.push_str(&format!("[+]{name} ok\n"));
            } else {
                lines.push_str(&format!("[-]{name} failed: reason withheld\n"));
                healthy = false;
            }
        }
        Some(match (healthy, verbose) {
            (true, false) => text(200, "ok"),
            (true, true) => text(200, format!("{lines}{endpoint} check passed\n")),
            (false, _) => text(500, format!("{lines}{endpoint} check failed\n")),
        })
    }

    /// The results of the checks that clients have requested. Source: component-base `metrics/prometheus/slis`.
    fn slis(&self) -> String {
        let mut out = String::new();
        let name = "kubernetes_healthcheck";
        head(&mut out, name, "gauge", "Whether a health check passed the last time.");
        self.results.each(|labels, results| sample(&mut out, name, labels, u8::from(results.last.load(Relaxed))));
        let name = "kubernetes_healthchecks_total";
        head(&mut out, name, "counter", "Health checks by result.");
        self.results.each(|labels, results| {
            for (status, count) in ["error", "success"].iter().zip(&results.counts) {
                sample(&mut out, name, &format!("{labels},status=\"{status}\""), count.load(Relaxed));
            }
        });
        process(&mut out);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(health: &Health, path: &str, query: &str) -> u16 {
        health.answer(path, &Query::parse(query), true).map_or(0, |reply| reply.status().as_u16())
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
        let without_store =
            |path: &str| health.answer(path, &Query::default(), false).map_or(0, |reply| reply.status().as_u16());
        assert_eq!(["/readyz", "/readyz/etcd", "/healthz", "/livez"].map(without_store), [500, 500, 500, 200]);
        let slis = health.slis();
        assert!(slis.contains("kubernetes_healthcheck{name=\"etcd\",type=\"readyz\"} 0\n"), "{slis}");
        assert!(slis.contains("_total{name=\"etcd\",type=\"readyz\",status=\"success\"} 2\n"), "{slis}");
    }
}
