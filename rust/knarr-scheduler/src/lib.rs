//! The scheduler: it receives changes of objects, and returns assignments and reasons.
//!
//! Knows: nodes as columns, pods as equivalence classes, the filters and scores of kube-scheduler under their own
//! names, a queue with back-off. Does not know: HTTP, JSON, disks, clocks (the caller passes the time), or how bindings
//! are written.
//!
//! ```text
//!   put_node, put_pod           schedule(now)                        forget(..)
//!  -----------------> columns -----------------> assigned (assumed) -----------> back into the queue: the binding failed
//!                     classes                    unschedulable, with the reasons
//!                     queue
//! ```
//!
//! The time to schedule a pod depends only on the number of nodes that are checked. Some filters depend only on the
//! pod's class and on the node's labels, taints and name. Their results are kept in one bitmap per class, which is
//! updated when a node changes. The filters that depend on the load read the columns, and run only for the nodes in
//! that bitmap. The search stops when it has found as many feasible nodes as kube-scheduler would score. A pod that
//! is pinned to a few nodes, such as a DaemonSet's pod, has no class, and is checked against those nodes only.
//!
//! Start reading at [`Scheduler::schedule`], then [`nodes`] and [`class`]. Source: kube-scheduler,
//! `pkg/scheduler`.

#![forbid(unsafe_code)]

pub mod attachments;
mod budgets;
pub mod changes;
pub mod class;
pub mod configuration;
pub mod devices;
mod gang;
mod images;
mod interner;
mod multiset;
pub mod nodes;
mod ordinal;
mod pinning;
mod plugin_result;
pub mod plugins;
pub mod pod;
pub mod problem;
pub mod profile;
pub mod queue;
mod reason;
mod relations;
mod scheduler;
mod snapshot;
mod state;
mod tally;
mod topology;
pub mod volumes;

pub use nodes::Ordinal;
pub use plugin_result::PluginResult;
pub use pod::Pod;
pub use pod::gang::{GROUP, Gang, MIN_AVAILABLE, TIMEOUT};
pub use problem::Problem;
pub use scheduler::{
    Assignment, BindingFailure, Explanation, GangRelease, NodeResult, Options, Outcome, PendingAssignment, Scheduler,
    Unschedulable,
};
pub use snapshot::{Decisions, DuplicatePod, Snapshot};

/// Maps and sets without a random seed: the same changes give the same decisions.
pub(crate) type HashMap<K, V> = hashbrown::HashMap<K, V, foldhash::fast::FixedState>;
pub(crate) type HashSet<K> = hashbrown::HashSet<K, foldhash::fast::FixedState>;
