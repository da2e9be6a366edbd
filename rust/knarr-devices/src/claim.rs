//! What a ResourceClaim asks for.

use std::fmt;

use knarr_pod::Toleration;
use knarr_value::{Str, Value};

use crate::capacity::Amounts;
use crate::{Allocation, Failure, field, flag, selectors, text, texts};

/// The maximum number of tolerations per request. The limit matters because an allocation repeats the tolerations for
/// each device. Kubernetes documents this limit, but its validation does not check it.
const TOLERATIONS_MAX: usize = 16;

/// The API's limit for the length of a prioritized list.
const ALTERNATIVES_MAX: i64 = 8;

/// The identity and `spec.devices` of a ResourceClaim.
#[derive(Clone, Debug)]
pub struct Claim {
    pub namespace: Str,
    pub name: Str,
    pub uid: Str,
    /// For each request, its alternatives in order of preference. An exact request has one.
    pub(crate) requests: Vec<Vec<Alternative>>,
    pub(crate) constraints: Vec<Constraint>,
    pub(crate) config: Vec<Value>,
}

/// An exact request, or an entry of a prioritized list.
#[derive(Clone, Debug)]
pub struct Alternative {
    /// `request` or `request/subrequest`.
    pub name: Str,
    pub class: Str,
    pub selectors: Vec<Str>,
    /// None asks for all matching devices.
    pub count: Option<usize>,
    pub capacity: Amounts,
    pub has_admin_access: bool,
    pub tolerations: Vec<Toleration>,
    /// The tolerations as written, which the allocation repeats.
    pub raw_tolerations: Value,
    /// This alternative's contribution to [`Claim::score`]. Zero for an exact request.
    pub score: i64,
    /// Set if the request uses an unsupported feature. The text is the last part of the error message.
    unsupported: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Constraint {
    /// The requests that the constraint applies to. Empty means all.
    pub requests: Vec<Str>,
    pub attribute: Str,
    /// Whether the values must differ, rather than match.
    pub is_distinct: bool,
}

impl Claim {
    pub fn from_value(claim: &Value) -> Self {
        let metadata = field(claim, "metadata");
        let list = |name| claim.list_at(&["spec", "devices", name]);
        Self {
            namespace: text(metadata, "namespace"),
            name: text(metadata, "name"),
            uid: text(metadata, "uid"),
            requests: list("requests").iter().map(alternatives_of).collect(),
            constraints: list("constraints").iter().map(Constraint::from_value).collect(),
            config: list("config").to_vec(),
        }
    }

    /// kube-scheduler's score. Each prioritized list adds 8 if its first entry was allocated, 7 if its second entry
    /// was, and so on.
    pub fn score(&self, allocation: &Allocation) -> i64 {
        let is_chosen = |name: &Str| allocation.devices.iter().any(|device| device.request == *name);
        self.requests.iter().flatten().filter(|each| is_chosen(&each.name)).map(|chosen| chosen.score).sum()
    }

    /// Fails if the claim uses a feature that the allocator does not support.
    pub(crate) fn check_supported(&self) -> Result<(), Failure> {
        for alternative in self.requests.iter().flatten() {
            if let Some(problem) = &alternative.unsupported {
                return Err(Failure::Invalid(format!("{self}, request {}{problem}", alternative.own_name())));
            }
            if alternative.tolerations.len() > TOLERATIONS_MAX {
                let problem = format!("has more than {TOLERATIONS_MAX} tolerations");
                return Err(self.request_error(alternative.own_name(), &problem));
            }
        }
        if let Some(index) = self.constraints.iter().position(|constraint| constraint.attribute.is_empty()) {
            let problem = "empty constraint (unsupported constraint type?)";
            return Err(Failure::Invalid(format!("{self}, constraint #{index}: {problem}")));
        }
        Ok(())
    }

    pub(crate) fn request_error(&self, request: &str, problem: &str) -> Failure {
        Failure::Invalid(format!("{self}, request {request}: {problem}"))
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "claim {}{separator}{}", self.namespace, self.name)
    }
}

fn alternatives_of(request: &Value) -> Vec<Alternative> {
    let name = text(request, "name");
    let list = request.list_at(&["firstAvailable"]);
    if list.is_empty() {
        return vec![Alternative::from_value(name, field(request, "exactly"), 0)];
    }
    let alternative = |(entry, index): (&Value, i64)| {
        Alternative::from_value(format!("{name}/{}", text(entry, "name")).into(), entry, ALTERNATIVES_MAX - index)
    };
    list.iter().zip(0..).map(alternative).collect()
}

impl Alternative {
    fn from_value(name: Str, request: &Value, score: i64) -> Self {
        let count = field(request, "count").as_i64().unwrap_or(1).max(1);
        Self {
            name,
            class: text(request, "deviceClassName"),
            selectors: selectors::sources_of(request),
            count: (text(request, "allocationMode") != "All").then(|| usize::try_from(count).unwrap_or(usize::MAX)),
            capacity: Amounts::from_value(field(field(request, "capacity"), "requests")),
            has_admin_access: flag(request, "adminAccess"),
            tolerations: request.list_at(&["tolerations"]).iter().map(Toleration::from_value).collect(),
            raw_tolerations: field(request, "tolerations").clone(),
            score,
            unsupported: find_unsupported(request),
        }
    }

    pub fn request_name(&self) -> &str {
        self.name.split_once('/').map_or(&self.name, |(request, _)| request)
    }

    pub fn own_name(&self) -> &str {
        self.name.split_once('/').map_or(&self.name, |(_, subrequest)| subrequest)
    }

    /// Whether the `requests` of a constraint or configuration include this alternative. An empty list includes all.
    pub fn is_among(&self, names: &[Str]) -> bool {
        let request = self.request_name();
        names.is_empty() || names.iter().any(|name| *name == self.name || name == request)
    }
}

fn find_unsupported(request: &Value) -> Option<String> {
    if !field(request, "derivedAttributes").is_empty() {
        return Some(": cannot handle request with derived attributes, the feature is disabled".to_owned());
    }
    if let Some(index) = request.list_at(&["selectors"]).iter().position(|selector| field(selector, "cel").is_null()) {
        return Some(format!(", selector #{index}: CEL expression empty (unsupported selector type?)"));
    }
    if field(request, "deviceClassName").is_empty() {
        return Some(": missing device class name (unsupported request type?)".to_owned());
    }
    match request.str_at(&["allocationMode"]) {
        "" | "ExactCount" | "All" => None,
        mode => Some(format!(": unsupported count mode {mode}")),
    }
}

impl Constraint {
    fn from_value(constraint: &Value) -> Self {
        let is_distinct = field(constraint, "matchAttribute").is_null();
        let attribute = text(constraint, if is_distinct { "distinctAttribute" } else { "matchAttribute" });
        Self { requests: texts(constraint, "requests"), attribute, is_distinct }
    }
}
