//! Decides whether a request is allowed. The group `system:masters` may do everything. For other users, the node
//! authorizer is asked first, and then RBAC.

use std::hash::BuildHasher;
use std::sync::{Arc, OnceLock};

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use knarr_base::User;
use knarr_value::Value;
use parking_lot::RwLock;

use crate::attributes::{Attributes, Target};
use crate::compiled::Grants;
use crate::coverage::{self, Coverage};
use crate::index::{Index, Key, RbacKind, RoleRef};
use crate::node::{self, Graph, Objects};
use crate::rule::{Rule, quote_list};

/// Members of this group may do everything; no rule can restrict them.
pub const MASTERS: &str = "system:masters";
/// The maximum number of cached users, with some 200 bytes each. 130,000 nodes fit.
const CACHED_USERS_MAX: usize = 1 << 18;

/// Whether a request is allowed, and the authorizers' reason if not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Allowed,
    /// The reason may be empty; Kubernetes appends it to the message after a colon.
    Denied(String),
}

/// Why a user may not write a role or binding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EscalationError {
    /// The write would grant permissions that the user does not have. Holds the message.
    #[error("{0}")]
    Forbidden(String),
    /// The binding refers to the named role, which does not exist.
    #[error("role {0:?} not found")]
    RoleNotFound(String),
}

/// The permissions that a set of bindings grants, by scope. Users with the same bindings share one instance.
#[derive(Default)]
struct Permissions {
    cluster: Grants,
    namespaces: HashMap<String, Grants, FixedState>,
    /// The grants of each binding, compiled only when a decision must be explained.
    bindings: Vec<(Key, OnceLock<Box<Grants>>)>,
}

impl Permissions {
    fn compile(index: &Index, bindings: &[Key]) -> Self {
        let mut scopes: HashMap<&str, Vec<Arc<[Rule]>>, FixedState> = HashMap::default();
        for binding in bindings {
            if let Some(rules) = index.rules_of(binding) {
                scopes.entry(binding.0.as_str()).or_default().push(rules);
            }
        }
        let bindings = bindings.iter().map(|binding| (binding.clone(), OnceLock::new())).collect();
        let mut class = Self { bindings, ..Self::default() };
        for (namespace, mut rules) in scopes {
            // Deduplicate the roles, because many bindings may name the same role.
            rules.sort_unstable_by_key(|role| role.as_ptr());
            rules.dedup_by(|one, other| Arc::ptr_eq(one, other));
            let grants = Grants::compile(rules.iter().flat_map(|rules| rules.iter()));
            if namespace.is_empty() {
                class.cluster = grants;
            } else {
                class.namespaces.insert(namespace.to_owned(), grants);
            }
        }
        class
    }

    fn allow(&self, attributes: &Attributes<'_>) -> bool {
        let local = match attributes.target {
            Target::Resource { namespace, .. } if !namespace.is_empty() => self.namespaces.get(namespace),
            _ => None,
        };
        self.cluster.allow(attributes) || local.is_some_and(|grants| grants.allow(attributes))
    }
}

struct CachedUser {
    name: String,
    groups: Vec<String>,
    class: Arc<Permissions>,
}

#[derive(Default)]
struct State {
    index: Index,
    users: HashMap<u64, CachedUser, FixedState>,
    classes: HashMap<Vec<Key>, Arc<Permissions>, FixedState>,
}

/// Authorizes requests from any thread. A decision takes two read locks, and allocates memory only for subresources.
pub struct Authorizer {
    state: RwLock<State>,
    graph: Graph,
    objects: Box<dyn Objects>,
    node_rules: Grants,
    hash: FixedState,
}

impl Authorizer {
    /// Creates an authorizer without roles. Only the node authorizer uses `objects`.
    pub fn new(objects: Box<dyn Objects>) -> Self {
        Self {
            state: RwLock::default(),
            graph: Graph::default(),
            objects,
            node_rules: Grants::compile(&node::static_node_rules()),
            hash: FixedState::default(),
        }
    }

    /// Adds or updates a role or binding, or removes it if `object` is None.
    pub fn apply(&self, kind: RbacKind, namespace: &str, name: &str, object: Option<&Value>) {
        let mut state = self.state.write();
        state.index.apply(kind, namespace, name, object);
        state.users.clear();
        state.classes.clear();
    }

    /// Drops the cache of the objects that a node's pods refer to. Call this after one of the node's pods was bound or
    /// deleted, or changed its references.
    pub fn invalidate_node(&self, node: &str) {
        self.graph.invalidate(node);
    }

    /// Decides whether `user` may make the request.
    pub fn authorize(&self, user: &User, attributes: &Attributes<'_>) -> Decision {
        if user.groups.iter().any(|group| group == MASTERS) {
            return Decision::Allowed;
        }
        let reason = match self.authorize_node(user, attributes) {
            Some(Ok(())) => return Decision::Allowed,
            Some(Err(why)) if !why.is_empty() => format!("node: {why}"),
            _ => String::new(),
        };
        if self.permissions_of(user).allow(attributes) { Decision::Allowed } else { Decision::Denied(reason) }
    }

    /// Describes the binding that allows a request, for access reviews and audit events. Returns None if RBAC does not
    /// allow it.
    pub fn explain(&self, user: &User, attributes: &Attributes<'_>) -> Option<String> {
        if user.groups.iter().any(|group| group == MASTERS) {
            return None;
        }
        if self.authorize_node(user, attributes).is_some_and(|decided| decided.is_ok()) {
            return None;
        }
        let here = match attributes.target {
            Target::Resource { namespace, .. } => namespace,
            Target::Path(_) => "",
        };
        let class = self.permissions_of(user);
        let state = self.state.read();
        let mut bindings = class.bindings.iter().filter(|(binding, _)| binding.0.is_empty() || binding.0 == here);
        let (allowing, _) = bindings.find(|(binding, grants)| {
            let compile =
                || Box::new(Grants::compile(state.index.rules_of(binding).iter().flat_map(|rules| rules.iter())));
            grants.get_or_init(compile).allow(attributes)
        })?;
        state.index.allow_reason(allowing, user).map(str::to_owned)
    }

    /// Runs the node authorizer. Returns None if the user is not a node; an error holds the reason for the denial.
    fn authorize_node(&self, user: &User, attributes: &Attributes<'_>) -> Option<Result<(), String>> {
        let rules = || self.node_rules.allow(attributes);
        Some(node::authorize(&self.graph, &*self.objects, node::node_of(user)?, attributes, rules))
    }

    /// All RBAC rules for `user` in `namespace` (empty: cluster scope only), for SelfSubjectRulesReview.
    pub fn rules_for(&self, user: &User, namespace: &str) -> Vec<Rule> {
        if user.groups.iter().any(|group| group == MASTERS) {
            let star = || vec!["*".to_owned()];
            return vec![
                Rule { verbs: star(), groups: star(), resources: star(), ..Rule::default() },
                Rule { verbs: star(), urls: star(), ..Rule::default() },
            ];
        }
        let state = self.state.read();
        let bindings = state.index.bindings_of(user);
        let scopes = bindings.iter().filter(|binding| binding.0.is_empty() || binding.0 == namespace);
        scopes.filter_map(|binding| state.index.rules_of(binding)).flat_map(|rules| rules.to_vec()).collect()
    }

    /// Checks that `user` may write a role with these rules. The user must hold all of them, or have the verb
    /// `escalate` on the role.
    pub fn check_role(&self, user: &User, namespace: &str, name: &str, rules: &[Rule]) -> Result<(), EscalationError> {
        let resource = if namespace.is_empty() { "clusterroles" } else { "roles" };
        if self.has_verb_on_role(user, "escalate", resource, namespace, name) {
            return Ok(());
        }
        self.check_rules(user, namespace, rules)
    }

    /// Checks that `user` may bind this role in `namespace`. The user must hold all of the role's rules, or have the
    /// verb `bind` on the role. A missing role can be bound only with that verb.
    pub fn check_binding(&self, user: &User, namespace: &str, role: &RoleRef) -> Result<(), EscalationError> {
        let resource = if role.cluster { "clusterroles" } else { "roles" };
        if self.has_verb_on_role(user, "bind", resource, namespace, &role.name) {
            return Ok(());
        }
        let rules = self.state.read().index.rules_of_role(namespace, role);
        match rules {
            Some(rules) => self.check_rules(user, namespace, &rules),
            None => Err(EscalationError::RoleNotFound(role.name.clone())),
        }
    }

    fn has_verb_on_role(&self, user: &User, verb: &str, resource: &str, namespace: &str, name: &str) -> bool {
        let group = "rbac.authorization.k8s.io";
        let target = Target::Resource { group, resource, subresource: "", namespace, name, node_name: None };
        self.authorize(user, &Attributes { verb, target }) == Decision::Allowed
    }

    fn check_rules(&self, user: &User, namespace: &str, rules: &[Rule]) -> Result<(), EscalationError> {
        let Coverage { missing, complete } = coverage::check_coverage(&self.rules_for(user, namespace), rules);
        if missing.is_empty() {
            let advice = "the role has too many combinations of groups, resources, verbs and names to check; split it";
            return if complete { Ok(()) } else { Err(EscalationError::Forbidden(advice.to_owned())) };
        }
        let mut lines: Vec<String> = missing.iter().map(Rule::compact_string).collect();
        lines.sort_unstable();
        lines.dedup();
        if !complete {
            lines.push("and possibly more".to_owned());
        }
        Err(EscalationError::Forbidden(format!(
            "user {:?} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
            user.name,
            quote_list(&user.groups),
            lines.join("\n")
        )))
    }

    /// The user's permissions, from the cache or compiled now.
    fn permissions_of(&self, user: &User) -> Arc<Permissions> {
        let key = self.hash.hash_one((&user.name, &user.groups));
        if let Some(cached) = self.state.read().users.get(&key)
            && cached.name == user.name
            && cached.groups == user.groups
        {
            return cached.class.clone();
        }
        // Hold the lock from reading the index to writing the cache, so that the cache never contains permissions from
        // an outdated index.
        let mut state = self.state.write();
        let bindings = state.index.bindings_of(user);
        let class = match state.classes.get(&bindings) {
            Some(class) => class.clone(),
            None => {
                let class = Arc::new(Permissions::compile(&state.index, &bindings));
                state.classes.insert(bindings, class.clone());
                class
            }
        };
        if state.users.len() >= CACHED_USERS_MAX {
            state.users.clear();
        }
        let cached = CachedUser { name: user.name.clone(), groups: user.groups.clone(), class: class.clone() };
        state.users.insert(key, cached);
        class
    }
}
