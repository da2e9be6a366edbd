//! The host names that a namespace may serve.

use knarr_value::Value;

use crate::annotation;

/// The annotation with the granted names, separated by commas. `*.example.com` grants every name below `example.com`,
/// at any depth.
const ANNOTATION: &str = "knarr.dev/hosts";

/// Whether a name or wildcard includes `host`.
pub fn matches_host(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) => suffix.starts_with('.') && host.ends_with(suffix),
        None => host == pattern,
    }
}

pub struct GrantedHosts(Vec<String>);

impl GrantedHosts {
    /// Returns None for a namespace without the annotation, which may serve any name.
    pub fn of(namespace: &Value) -> Option<Self> {
        let names = annotation(namespace, ANNOTATION)?.split(',').map(str::trim).filter(|name| !name.is_empty());
        Some(Self(names.map(str::to_ascii_lowercase).collect()))
    }

    /// Whether every name that `host` matches is granted. `host` may be a wildcard.
    pub fn covers(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        self.0.iter().any(|granted| matches_host(granted, &host))
    }

    /// Whether the grant lists this exact name. A match through a wildcard does not count.
    pub fn has_exact_name(&self, host: &str) -> bool {
        !host.starts_with('*') && self.0.iter().any(|granted| granted == host)
    }

    /// Checks that a name is granted. `field` says where the name is. An empty name means every host.
    pub fn check(&self, field: &str, host: &str) -> Result<(), String> {
        match host {
            "" => Err(format!("{field} is required, because {}", self.describe())),
            _ if self.covers(host) => Ok(()),
            _ => Err(format!("{field} names {host}, but {}", self.describe())),
        }
    }

    pub fn describe(&self) -> String {
        match &self.0[..] {
            [] => "this namespace may serve no host name".to_owned(),
            names => format!("this namespace may serve only {}", names.join(", ")),
        }
    }
}
