//! Whether the rules that a user holds cover those that the user wants to grant.
//!
//! A rule stands for the product of its groups, resources, verbs and names, which can be billions of permissions. So the
//! product is never built. Nested loops walk the four lists, and each level keeps only the user's rules that still
//! match. The walk ends early when it has found enough missing permissions for a message, or has taken too many steps.
//!
//! Source: component-helpers `auth/rbac/validation/policy_comparator.go`, kubernetes
//! `pkg/registry/rbac/validation/policy_compact.go`.

use std::collections::BTreeMap;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use knarr_base::limits::ESCALATION_STEPS_MAX;

use crate::rule::{Rule, url_matches};

/// The size limit for the missing permissions in a message. It is enough for the role `admin`.
const MISSING_BYTES_MAX: usize = 64 << 10;
/// Hashing or comparing this many bytes counts as one more step.
const STEP_BYTES: usize = 64;

/// The result of a comparison. The rules are covered only if `complete` is true and `missing` is empty.
pub(crate) struct Coverage {
    /// The missing permissions. Each rule has one resource and name with its verbs, or one URL and verb.
    pub missing: Vec<Rule>,
    pub complete: bool,
}

pub(crate) fn check_coverage(held: &[Rule], requested: &[Rule]) -> Coverage {
    let held: Vec<HeldRule<'_>> = held.iter().map(HeldRule::new).collect();
    let held: Vec<&HeldRule<'_>> = held.iter().collect();
    let mut walk = CoverageCheck::default();
    let complete = requested
        .iter()
        .all(|rule| walk.check_resources(&held, rule).and_then(|()| walk.check_urls(&held, rule)).is_some());
    let resources = walk.missing_verbs.into_iter().map(|((group, resource, name), verbs)| Rule {
        names: name.into_iter().map(str::to_owned).collect(),
        ..Rule::for_resources(&verbs, group, &[resource])
    });
    Coverage { missing: resources.chain(walk.missing_urls).collect(), complete }
}

type Set<'a> = HashSet<&'a str, FixedState>;

/// A rule that the user holds, with its lists as hash sets.
struct HeldRule<'a> {
    verbs: Set<'a>,
    groups: Set<'a>,
    resources: Set<'a>,
    /// The subresources of wildcard entries, such as `scale` for `*/scale`.
    subresources: Set<'a>,
    names: Set<'a>,
    urls: &'a [String],
}

impl<'a> HeldRule<'a> {
    fn new(rule: &'a Rule) -> Self {
        let set = |texts: &'a [String]| texts.iter().map(String::as_str).collect();
        Self {
            verbs: set(&rule.verbs),
            groups: set(&rule.groups),
            resources: set(&rule.resources),
            subresources: rule.resources.iter().filter_map(|resource| resource.strip_prefix("*/")).collect(),
            names: set(&rule.names),
            urls: &rule.urls,
        }
    }

    fn has_resource(&self, resource: &str) -> bool {
        contains_or_wildcard(&self.resources, resource)
            || resource.split_once('/').is_some_and(|(_, sub)| self.subresources.contains(sub))
    }
}

fn contains_or_wildcard(set: &Set<'_>, text: &str) -> bool {
    set.contains("*") || set.contains(text)
}

/// The state of a coverage check. Its methods return None once a step or size limit is reached.
#[derive(Default)]
struct CoverageCheck<'a> {
    /// Missing verbs by (group, resource, name).
    missing_verbs: BTreeMap<(&'a str, &'a str, Option<&'a str>), Vec<&'a str>>,
    missing_urls: Vec<Rule>,
    missing_bytes: usize,
    steps: usize,
}

impl<'a> CoverageCheck<'a> {
    fn check_resources(&mut self, held: &[&HeldRule<'_>], rule: &'a Rule) -> Option<()> {
        for group in &rule.groups {
            let held = self.matching_rules(held, group, |held| contains_or_wildcard(&held.groups, group))?;
            for resource in &rule.resources {
                let held = self.matching_rules(&held, resource, |held| held.has_resource(resource))?;
                for verb in &rule.verbs {
                    let held = self.matching_rules(&held, verb, |held| contains_or_wildcard(&held.verbs, verb))?;
                    self.check_names(&held, [group, resource, verb], &rule.names)?;
                }
            }
        }
        Some(())
    }

    /// Records the names that `held` does not cover. `held` is already filtered by group, resource and verb.
    fn check_names(&mut self, held: &[&HeldRule<'_>], permission: [&'a str; 3], names: &'a [String]) -> Option<()> {
        if held.iter().any(|held| held.names.is_empty()) {
            return Some(());
        }
        if names.is_empty() {
            return self.add_missing(permission, None);
        }
        for name in names {
            if self.matching_rules(held, name, |held| held.names.contains(name.as_str()))?.is_empty() {
                self.add_missing(permission, Some(name))?;
            }
        }
        Some(())
    }

    fn check_urls(&mut self, held: &[&HeldRule<'_>], rule: &Rule) -> Option<()> {
        for url in &rule.urls {
            self.count_steps(held.iter().map(|held| held.urls.len()).sum(), url)?;
            let held =
                self.matching_rules(held, url, |held| held.urls.iter().any(|pattern| url_matches(pattern, url)))?;
            for verb in &rule.verbs {
                if self.matching_rules(&held, verb, |held| contains_or_wildcard(&held.verbs, verb))?.is_empty() {
                    self.missing_urls.push(Rule {
                        verbs: vec![verb.clone()],
                        urls: vec![url.clone()],
                        ..Rule::default()
                    });
                    self.count_missing(&[url, verb])?;
                }
            }
        }
        Some(())
    }

    fn matching_rules<'h>(
        &mut self,
        held: &[&'h HeldRule<'h>],
        text: &str,
        matches: impl Fn(&HeldRule<'_>) -> bool,
    ) -> Option<Vec<&'h HeldRule<'h>>> {
        self.count_steps(held.len() + 1, text)?;
        Some(held.iter().copied().filter(|held| matches(held)).collect())
    }

    fn add_missing(&mut self, [group, resource, verb]: [&'a str; 3], name: Option<&'a str>) -> Option<()> {
        self.missing_verbs.entry((group, resource, name)).or_default().push(verb);
        self.count_missing(&[group, resource, verb, name.unwrap_or_default()])
    }

    fn count_steps(&mut self, comparisons: usize, text: &str) -> Option<()> {
        self.steps += comparisons * (1 + text.len() / STEP_BYTES);
        (self.steps <= ESCALATION_STEPS_MAX).then_some(())
    }

    fn count_missing(&mut self, texts: &[&str]) -> Option<()> {
        self.missing_bytes += texts.iter().map(|text| text.len() + r#"[""], "#.len()).sum::<usize>();
        (self.missing_bytes <= MISSING_BYTES_MAX).then_some(())
    }
}
