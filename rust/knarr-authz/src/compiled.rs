//! A set of rules, indexed by resource: what a group of users may do in one scope.

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::attributes::{Attributes, Target};
use crate::rule::{Rule, url_matches};

/// The common verbs, each of which has a bit in `Verbs`. Other verbs are kept as strings.
const VERBS: [&str; 12] = [
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "bind",
    "escalate",
    "impersonate",
    "use",
];
const ALL_VERBS: u16 = u16::MAX;

#[derive(Debug, Default)]
struct Verbs {
    bits: u16,
    others: Vec<String>,
}

impl Verbs {
    fn new(verbs: &[String]) -> Self {
        let mut this = Self::default();
        for verb in verbs {
            match verb_bit(verb) {
                _ if verb == "*" => this.bits = ALL_VERBS,
                Some(bit) => this.bits |= bit,
                None => this.others.push(verb.clone()),
            }
        }
        this
    }

    fn has(&self, verb: &str) -> bool {
        if self.bits == ALL_VERBS {
            return true;
        }
        match verb_bit(verb) {
            Some(bit) => self.bits & bit != 0,
            None => self.others.iter().any(|known| known == verb),
        }
    }
}

fn verb_bit(verb: &str) -> Option<u16> {
    VERBS.iter().position(|known| *known == verb).map(|position| 1 << position)
}

/// The verbs, groups and names of one rule. All resources of the rule share one `Grant`, so that memory use is linear
/// in the size of the rule.
#[derive(Debug)]
struct Grant {
    verbs: Verbs,
    /// The allowed API groups; empty allows all.
    groups: Vec<String>,
    /// The allowed object names; empty allows all.
    names: Vec<String>,
}

impl Grant {
    fn allows(&self, verb: &str, group: &str, name: &str) -> bool {
        self.verbs.has(verb)
            && (self.groups.is_empty() || self.groups.iter().any(|known| known == group))
            && (self.names.is_empty() || self.names.iter().any(|known| known == name))
    }
}

/// Rules by resource name. `*` and `*/sub` are ordinary keys, which are looked up after the exact name.
#[derive(Debug, Default)]
pub(crate) struct Grants {
    by_resource: HashMap<String, Vec<Arc<Grant>>, FixedState>,
    urls: Vec<(Verbs, Vec<String>)>,
}

impl Grants {
    pub(crate) fn compile<'a>(rules: impl IntoIterator<Item = &'a Rule>) -> Self {
        let mut this = Self::default();
        for rule in rules {
            let everywhere = rule.groups.iter().any(|group| group == "*");
            // A rule without API groups matches no resource: it is about URLs.
            if !rule.groups.is_empty() {
                let grant = Arc::new(Grant {
                    verbs: Verbs::new(&rule.verbs),
                    groups: if everywhere { Vec::new() } else { rule.groups.clone() },
                    names: rule.names.clone(),
                });
                for resource in &rule.resources {
                    let grants = this.by_resource.entry(resource.clone()).or_default();
                    if !grants.last().is_some_and(|last| Arc::ptr_eq(last, &grant)) {
                        grants.push(grant.clone());
                    }
                }
            }
            if !rule.urls.is_empty() {
                this.urls.push((Verbs::new(&rule.verbs), rule.urls.clone()));
            }
        }
        this
    }

    /// Whether a rule allows the request. Equals `any(Rule::allows)` over the compiled rules.
    pub(crate) fn allow(&self, attributes: &Attributes<'_>) -> bool {
        match attributes.target {
            Target::Path(path) => self.urls.iter().any(|(verbs, patterns)| {
                verbs.has(attributes.verb) && patterns.iter().any(|pattern| url_matches(pattern, path))
            }),
            Target::Resource { group, resource, subresource, name, .. } => {
                let granted = |word: &str| {
                    self.by_resource
                        .get(word)
                        .is_some_and(|grants| grants.iter().any(|grant| grant.allows(attributes.verb, group, name)))
                };
                if subresource.is_empty() {
                    return granted(resource) || granted("*");
                }
                granted(&format!("{resource}/{subresource}")) || granted("*") || granted(&format!("*/{subresource}"))
            }
        }
    }
}
