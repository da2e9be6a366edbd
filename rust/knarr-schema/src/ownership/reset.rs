//! Fields that a request can never own: those that the server manages, which are removed from every set, and those that
//! a kind resets when it is written through a certain subresource.
//!
//! Source: apimachinery `managedfields/internal/stripmeta.go`; `GetResetFields` of the strategies in kubernetes
//! `pkg/registry`.

use std::sync::LazyLock;

use knarr_value::Type;

use super::set::{Element, Set};

fn set(paths: &[&[&str]]) -> Set {
    let mut out = Set::default();
    for path in paths {
        let path: Vec<Element> = path.iter().map(|p| Element::field(p)).collect();
        out.insert(&path);
    }
    out
}

/// Fields that are never part of a set.
pub(super) static STRIPPED: LazyLock<Set> = LazyLock::new(|| {
    set(&[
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

/// Which fields a write through this subresource can change.
pub(super) enum Reach {
    All,
    AllBut(&'static Set),
    Only(&'static Set),
}

impl Reach {
    pub fn filter(&self, paths: Set) -> Set {
        match self {
            Reach::All => paths,
            Reach::AllBut(reset) => paths.without(reset),
            Reach::Only(kept) => paths.within(kept),
        }
    }
}

macro_rules! sets {
    ($($name:ident: $paths:expr;)*) => { $(static $name: LazyLock<Set> = LazyLock::new(|| set($paths));)* };
}

sets! {
    STATUS: &[&["status"]];
    SPEC: &[&["spec"]];
    POD_STATUS: &[&["spec"], &["metadata", "deletionTimestamp"], &["metadata", "ownerReferences"]];
    DEPLOYMENT_STATUS: &[&["spec"], &["metadata", "labels"]];
    EPHEMERAL: &[&["spec", "ephemeralContainers"]];
    RESIZE: &[&["spec", "containers"], &["spec", "initContainers"]];
}

/// The fields of a custom kind that a write can change. `status` says whether it has a status subresource.
pub(super) fn reach_of_custom(status: bool, subresource: &str) -> Reach {
    match subresource {
        "status" => Reach::AllBut(&SPEC),
        "" if status => Reach::AllBut(&STATUS),
        _ => Reach::All,
    }
}

/// The fields that a write through a subresource can change (empty: the object itself).
pub(super) fn reach(ty: &Type, subresource: &str) -> Reach {
    let kind = ty.name.rsplit('.').next().unwrap_or_default();
    match (kind, subresource) {
        ("Pod", "status") => Reach::AllBut(&POD_STATUS),
        ("Pod", "ephemeralcontainers") => Reach::Only(&EPHEMERAL),
        ("Pod", "resize") => Reach::Only(&RESIZE),
        ("Deployment", "status") => Reach::AllBut(&DEPLOYMENT_STATUS),
        (_, "status") if ty.field("spec").is_some() => Reach::AllBut(&SPEC),
        (_, "status") => Reach::Only(&STATUS),
        (_, "" | "finalize") if ty.field("status").is_some() => Reach::AllBut(&STATUS),
        _ => Reach::All,
    }
}
