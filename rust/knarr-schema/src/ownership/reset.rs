//! Fields that a request can never own. Server-managed fields are removed from every field set. A request also cannot
//! own the fields that its kind resets, which depend on the subresource.
//!
//! Source: apimachinery `managedfields/internal/stripmeta.go`; `GetResetFields` of the strategies in kubernetes
//! `pkg/registry`.

use std::sync::LazyLock;

use knarr_value::Type;

use super::set::{PathElement, Set};

fn set_from_paths(paths: &[&[&str]]) -> Set {
    let mut out = Set::default();
    for path in paths {
        let path: Vec<PathElement> = path.iter().map(|p| PathElement::field(p)).collect();
        out.insert(&path);
    }
    out
}

/// Server-managed fields, which no manager can own.
pub(super) static SERVER_MANAGED_FIELDS: LazyLock<Set> = LazyLock::new(|| {
    set_from_paths(&[
        &["apiVersion"],
        &["kind"],
        &["metadata"],
        &["metadata", "name"],
        &["metadata", "namespace"],
        &["metadata", "creationTimestamp"],
        &["metadata", "selfLink"],
        &["metadata", "uid"],
        &["metadata", "clusterName"],
        &["metadata", "generation"],
        &["metadata", "managedFields"],
        &["metadata", "resourceVersion"],
    ])
});

pub(super) static MANAGED_FIELDS: LazyLock<Set> = LazyLock::new(|| set_from_paths(&[super::MANAGED_FIELDS]));

/// Which fields a write through this subresource can change.
pub(super) enum WritableFields {
    All,
    AllBut(&'static Set),
    Only(&'static Set),
}

impl WritableFields {
    pub fn filter(&self, paths: Set) -> Set {
        match self {
            WritableFields::All => paths,
            WritableFields::AllBut(reset) => paths.without_subtrees(reset),
            WritableFields::Only(kept) => paths.restrict_to(kept),
        }
    }
}

macro_rules! sets {
    ($($name:ident: $paths:expr;)*) => { $(static $name: LazyLock<Set> = LazyLock::new(|| set_from_paths($paths));)* };
}

sets! {
    STATUS: &[&["status"]];
    SPEC: &[&["spec"]];
    CUSTOM_STATUS: &[&["metadata"], &["spec"]];
    POD_STATUS: &[&["spec"], &["metadata", "deletionTimestamp"], &["metadata", "ownerReferences"]];
    DEPLOYMENT_STATUS: &[&["spec"], &["metadata", "labels"]];
    EPHEMERAL: &[&["spec", "ephemeralContainers"]];
    RESIZE: &[&["spec", "containers"], &["spec", "initContainers"]];
}

/// The fields of a custom kind that a write can change. `status` says whether it has a status subresource.
pub(super) fn writable_custom_fields(status: bool, subresource: &str) -> WritableFields {
    match subresource {
        "status" => WritableFields::AllBut(&CUSTOM_STATUS),
        "" if status => WritableFields::AllBut(&STATUS),
        _ => WritableFields::All,
    }
}

/// The fields that a write through a subresource can change (empty: the object itself).
pub(super) fn writable_fields(ty: &Type, subresource: &str) -> WritableFields {
    let kind = ty.name.rsplit('.').next().unwrap_or_default();
    match (kind, subresource) {
        ("Pod", "status") => WritableFields::AllBut(&POD_STATUS),
        ("Pod", "ephemeralcontainers") => WritableFields::Only(&EPHEMERAL),
        ("Pod", "resize") => WritableFields::Only(&RESIZE),
        ("Deployment", "status") => WritableFields::AllBut(&DEPLOYMENT_STATUS),
        (_, "status") if ty.field("spec").is_some() => WritableFields::AllBut(&SPEC),
        (_, "status") => WritableFields::Only(&STATUS),
        (_, "" | "finalize") if ty.field("status").is_some() => WritableFields::AllBut(&STATUS),
        _ => WritableFields::All,
    }
}
