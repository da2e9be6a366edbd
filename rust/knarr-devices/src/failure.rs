//! Why claims cannot be allocated.

use std::fmt;

use knarr_value::Str;

use crate::allocation::DEVICES_MAX;

/// Why an allocation failed. The messages match kube-scheduler's.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Failure {
    /// The node lacks devices. [`crate::Inventory::explain`] says which.
    #[error("cannot allocate all claims")]
    NoFit,
    /// Like `NoFit`, and the node has a pool whose slices contradict each other.
    #[error("invalid resource pools were encountered")]
    InvalidPool,
    /// The search has used up the steps for this node. Other nodes may still fit, unless the whole budget is exhausted.
    #[error("timed out trying to allocate devices")]
    SearchLimit,
    #[error("request {request}: device class {class} does not exist")]
    MissingClass { request: Str, class: Str },
    /// An error that ends the attempt on all nodes, such as a selector's error.
    #[error("{0}")]
    Invalid(String),
}

/// Describes why a node lacks devices for a request. Similar nodes yield equal values.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Shortage {
    pub claim: Str,
    pub request: Str,
    pub class: Str,
    pub needed: usize,
    pub found: usize,
    /// Why the remaining devices of the class do not fit. Each cause comes with the number of affected devices or
    /// pools.
    pub causes: Vec<(Cause, usize)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Cause {
    /// The abbreviated text of the first non-matching selector of the request.
    Selector(Str),
    InUse,
    /// Another request of the same pod needs the device.
    OtherRequest,
    /// The key of a taint that is not tolerated.
    Taint(Str),
    /// The name of a capacity that is missing or too small.
    Capacity(Str),
    /// Other partitions have consumed the shared counters.
    Counters,
    /// The attribute of a constraint.
    Constraint(Str),
    IncompletePool,
    InvalidPool(String),
    TooManyDevices,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claim, request, class, needed, found, causes } = self;
        let plural = |count: &usize| if *count == 1 { "" } else { "s" };
        write!(f, "claim {claim}, request {request}: ")?;
        write!(f, "needs {needed} device{} of class {class}, found {found}", plural(needed))?;
        for (index, (cause, count)) in causes.iter().enumerate() {
            write!(f, "{} {count} ", if index == 0 { ':' } else { ',' })?;
            match cause {
                Cause::Selector(source) => write!(f, "not matching `{source}`"),
                Cause::InUse => write!(f, "in use"),
                Cause::OtherRequest => write!(f, "needed for the pod's other requests"),
                Cause::Taint(key) => write!(f, "with the untolerated taint {key}"),
                Cause::Capacity(name) => write!(f, "without enough {name}"),
                Cause::Counters => write!(f, "without enough shared counters"),
                Cause::Constraint(attribute) => write!(f, "breaking the constraint on {attribute}"),
                Cause::IncompletePool => write!(f, "incomplete pool{}", plural(count)),
                Cause::InvalidPool(why) => write!(f, "invalid pool{} ({why})", plural(count)),
                Cause::TooManyDevices => write!(f, "over the limit of {DEVICES_MAX} for a claim"),
            }?;
        }
        Ok(())
    }
}
