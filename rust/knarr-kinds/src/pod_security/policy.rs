//! Resolves a namespace's Pod Security levels from its labels and the cluster's defaults.

use std::collections::BTreeMap;

use knarr_schema::FieldError;
use knarr_schema::rules::NULL;
use knarr_value::Value;
use serde::Deserialize;

pub const LABEL: &str = "pod-security.kubernetes.io/";

/// A Pod Security level, ordered from least to most strict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

const LEVELS: [(&str, Level); 3] =
    [("privileged", Level::Privileged), ("baseline", Level::Baseline), ("restricted", Level::Restricted)];

/// A Pod Security level and the Kubernetes minor version of its checks. No version means the latest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LevelVersion {
    pub level: Level,
    pub version: Option<u32>,
}

impl std::fmt::Display for LevelVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = LEVELS.iter().find(|(_, level)| *level == self.level).map_or("", |(name, _)| name);
        match self.version {
            Some(minor) => write!(f, "{name}:v1.{minor}"),
            None => write!(f, "{name}:latest"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    pub enforce: LevelVersion,
    pub audit: LevelVersion,
    pub warn: LevelVersion,
}

/// The policy for a namespace that has no labels. The plugin's settings use the same keys as the labels, but without
/// the prefix.
#[derive(Default, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct Defaults(pub Policy);

impl TryFrom<BTreeMap<String, String>> for Defaults {
    type Error = String;

    fn try_from(given: BTreeMap<String, String>) -> Result<Self, String> {
        let labels = Value::Map(given.iter().map(|(key, value)| (format!("{LABEL}{key}"), value.as_str())).collect());
        let (policy, errors) = Policy::default().override_with(&labels);
        errors.first().map_or(Ok(Self(policy)), |error| Err(error.to_string()))
    }
}

pub fn labels(namespace: &Value) -> &Value {
    namespace.path(&["metadata", "labels"]).unwrap_or(&NULL)
}

fn mode_label<'v>(labels: &'v Value, mode: &str, suffix: &str) -> Option<&'v str> {
    labels.as_map()?.iter().find_map(|(key, value)| {
        (key.strip_prefix(LABEL)?.strip_prefix(mode)? == suffix).then(|| value.as_str()).flatten()
    })
}

fn parse_level(name: &str) -> Option<Level> {
    LEVELS.iter().find(|(known, _)| *known == name).map(|(_, level)| *level)
}

fn parse_minor_version(version: &str) -> Option<u32> {
    let minor = version.strip_prefix("v1.")?;
    let canonical = minor.bytes().all(|b| b.is_ascii_digit()) && (minor == "0" || !minor.starts_with('0'));
    minor.parse().ok().filter(|_| canonical)
}

impl Policy {
    /// Applies a namespace's labels to this policy. Also returns the errors of invalid labels.
    pub fn with_labels(self, labels: &Value) -> (Self, Vec<FieldError>) {
        let (mut policy, errors) = self.override_with(labels);
        // Without a warn label, raise the warn level to the enforce level.
        let enforced = mode_label(labels, "enforce", "").and_then(parse_level);
        if mode_label(labels, "warn", "").is_none() && enforced.is_some_and(|level| level > policy.warn.level) {
            policy.warn.level = policy.enforce.level;
            if mode_label(labels, "warn", "-version").is_none() {
                policy.warn.version = policy.enforce.version;
            }
        }
        (policy, errors)
    }

    /// Overrides the policy with labels. An invalid level means restricted for enforce, and privileged otherwise.
    fn override_with(self, labels: &Value) -> (Self, Vec<FieldError>) {
        let mut errors = Vec::new();
        let mut read = |mode: &str, mut standard: LevelVersion, fallback: Level| {
            let mut wrong = |suffix: &str, value: &str, detail: &str| {
                errors.push(FieldError::invalid(format!("metadata.labels[{LABEL}{mode}{suffix}]"), value, detail));
            };
            if let Some(given) = mode_label(labels, mode, "") {
                standard.level = parse_level(given).unwrap_or_else(|| {
                    wrong("", given, "must be one of privileged, baseline, restricted");
                    fallback
                });
            }
            if let Some(given) = mode_label(labels, mode, "-version") {
                standard.version = parse_minor_version(given);
                if standard.version.is_none() && given != "latest" {
                    wrong("-version", given, "must be \"latest\" or \"v1.x\"");
                }
            }
            standard
        };
        let enforce = read("enforce", self.enforce, Level::Restricted);
        let audit = read("audit", self.audit, Level::Privileged);
        let warn = read("warn", self.warn, Level::Privileged);
        (Self { enforce, audit, warn }, errors)
    }

    fn levels_by_mode(&self) -> [(&'static str, LevelVersion); 3] {
        [("enforce", self.enforce), ("audit", self.audit), ("warn", self.warn)]
    }

    /// Describes the levels that the labels set. Returns None if the policy checks nothing or equals the default.
    pub fn describe_labels(&self, default: &Policy, labels: &Value) -> Option<String> {
        let checked = |policy: &Policy| {
            policy.levels_by_mode().into_iter().filter(|(_, one)| one.level != Level::Privileged).collect::<Vec<_>>()
        };
        let modes = checked(self);
        let given = modes
            .iter()
            .filter(|(mode, _)| mode_label(labels, mode, "").or(mode_label(labels, mode, "-version")).is_some());
        let given: Vec<String> = given.map(|(mode, standard)| format!("{mode}={standard}")).collect();
        (!modes.is_empty() && modes != checked(default)).then(|| given.join(", "))
    }
}
