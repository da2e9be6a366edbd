//! The current roles and bindings, and an index of the bindings for each user.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use knarr_base::User;
use knarr_value::Value;

use crate::rule::Rule;

/// The four kinds in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RbacKind {
    Role,
    ClusterRole,
    RoleBinding,
    ClusterRoleBinding,
}

impl RbacKind {
    /// Parses the plural in a store key or URL.
    pub fn from_plural(plural: &str) -> Option<Self> {
        Some(match plural {
            "roles" => Self::Role,
            "clusterroles" => Self::ClusterRole,
            "rolebindings" => Self::RoleBinding,
            "clusterrolebindings" => Self::ClusterRoleBinding,
            _ => return None,
        })
    }
}

/// The role that a binding grants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleRef {
    /// Whether the role is a ClusterRole.
    pub cluster: bool,
    pub name: String,
}

impl RoleRef {
    /// The `roleRef` of a binding.
    pub fn from_binding(binding: &Value) -> Self {
        Self {
            cluster: binding.str_at(&["roleRef", "kind"]) == "ClusterRole",
            name: binding.str_at(&["roleRef", "name"]).to_owned(),
        }
    }
}

/// The namespace and name of a role or binding. The namespace is empty at cluster scope.
pub(crate) type Key = (String, String);

#[derive(Debug)]
pub(crate) struct Binding {
    subjects: Vec<String>,
    pub(crate) role: RoleRef,
    /// The cached explanation for each subject, because every audited request needs one.
    reasons: OnceLock<Box<[OnceLock<String>]>>,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    roles: HashMap<Key, Arc<[Rule]>, FixedState>,
    bindings: HashMap<Key, Binding, FixedState>,
    /// Maps `u:NAME` or `g:GROUP` to the bindings that name that subject.
    by_subject: HashMap<String, BTreeSet<Key>, FixedState>,
}

/// The keys under which a binding's subjects are indexed.
fn subject_keys(binding: &Value, namespace: &str) -> Vec<String> {
    let listed = binding.get("subjects").and_then(Value::as_list).unwrap_or_default();
    let subject_key = |subject: &Value| {
        let name = subject.str_at(&["name"]);
        match subject.str_at(&["kind"]) {
            "User" => Some(format!("u:{name}")),
            "Group" => Some(format!("g:{name}")),
            "ServiceAccount" => {
                let own = subject.str_at(&["namespace"]);
                // A ServiceAccount without a namespace defaults to the RoleBinding's namespace.
                let namespace = if own.is_empty() { namespace } else { own };
                (!namespace.is_empty()).then(|| format!("u:system:serviceaccount:{namespace}:{name}"))
            }
            _ => None,
        }
    };
    listed.iter().filter_map(subject_key).collect()
}

/// Formats the explanation of a decision. `subject` is a key from [`subject_keys`].
fn format_allow_reason((namespace, name): &Key, role: &RoleRef, subject: &str) -> String {
    let kind = if role.cluster { "ClusterRole" } else { "Role" };
    let binding = match namespace.is_empty() {
        true => format!("ClusterRoleBinding {name:?}"),
        false => format!("RoleBinding {:?}", format!("{name}/{namespace}")),
    };
    let account = subject.strip_prefix("u:system:serviceaccount:").and_then(|rest| rest.split_once(':'));
    let subject = match (account, subject.split_at(2)) {
        (Some((namespace, name)), _) => format!("ServiceAccount {:?}", format!("{name}/{namespace}")),
        (None, ("g:", group)) => format!("Group {group:?}"),
        (None, (_, user)) => format!("User {user:?}"),
    };
    format!("RBAC: allowed by {binding} of {kind} {:?} to {subject}", role.name)
}

impl Index {
    /// Adds or updates an object, or removes it if `object` is None.
    pub(crate) fn apply(&mut self, kind: RbacKind, namespace: &str, name: &str, object: Option<&Value>) {
        let namespace = match kind {
            RbacKind::ClusterRole | RbacKind::ClusterRoleBinding => "",
            RbacKind::Role | RbacKind::RoleBinding => namespace,
        };
        let key = (namespace.to_owned(), name.to_owned());
        match kind {
            RbacKind::Role | RbacKind::ClusterRole => {
                match object {
                    Some(role) => self.roles.insert(key, Rule::list_from_role(role).into()),
                    None => self.roles.remove(&key),
                };
            }
            RbacKind::RoleBinding | RbacKind::ClusterRoleBinding => {
                if let Some(old) = self.bindings.remove(&key) {
                    for subject in old.subjects {
                        if let Some(keys) = self.by_subject.get_mut(&subject) {
                            keys.remove(&key);
                            if keys.is_empty() {
                                self.by_subject.remove(&subject);
                            }
                        }
                    }
                }
                if let Some(binding) = object {
                    let subjects = subject_keys(binding, namespace);
                    for subject in &subjects {
                        self.by_subject.entry(subject.clone()).or_default().insert(key.clone());
                    }
                    self.bindings.insert(
                        key,
                        Binding { subjects, role: RoleRef::from_binding(binding), reasons: OnceLock::new() },
                    );
                }
            }
        }
    }

    /// The bindings that name the user or one of its groups, sorted and without duplicates. Users with equal results
    /// have the same permissions.
    pub(crate) fn bindings_of(&self, user: &User) -> Vec<Key> {
        let subjects = user.groups.iter().map(|group| format!("g:{group}"));
        let subjects = std::iter::once(format!("u:{}", user.name)).chain(subjects);
        let keys: BTreeSet<&Key> =
            subjects.filter_map(|subject_key| self.by_subject.get(&subject_key)).flatten().collect();
        keys.into_iter().cloned().collect()
    }

    /// Explains which binding, role and subject match this user, with Kubernetes' text.
    pub(crate) fn allow_reason(&self, key: &Key, user: &User) -> Option<&str> {
        let binding = self.bindings.get(key)?;
        let is_user = |subject_key: &String| match subject_key.split_at_checked(2) {
            Some(("u:", name)) => name == user.name,
            Some((_, group)) => user.groups.iter().any(|known| known == group),
            None => false,
        };
        let at = binding.subjects.iter().position(is_user)?;
        let reasons = binding.reasons.get_or_init(|| binding.subjects.iter().map(|_| OnceLock::new()).collect());
        Some(reasons[at].get_or_init(|| format_allow_reason(key, &binding.role, &binding.subjects[at])))
    }

    /// The rules of the role that a binding refers to; None when the role does not exist.
    pub(crate) fn rules_of(&self, binding: &Key) -> Option<Arc<[Rule]>> {
        let role = &self.bindings.get(binding)?.role;
        self.rules_of_role(&binding.0, role)
    }

    pub(crate) fn rules_of_role(&self, namespace: &str, role: &RoleRef) -> Option<Arc<[Rule]>> {
        // A ClusterRoleBinding has no namespace, and can refer only to a ClusterRole.
        let namespace = if role.cluster { "" } else { namespace };
        if namespace.is_empty() && !role.cluster {
            return None;
        }
        self.roles.get(&(namespace.to_owned(), role.name.clone())).cloned()
    }
}
