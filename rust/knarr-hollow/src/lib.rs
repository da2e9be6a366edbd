//! Load on any Kubernetes API server: tens of thousands of hollow nodes, requests at a given rate, and watches.
//!
//! Knows: the requests and watches of an agent, a kubelet and a kube-proxy, how to start requests at a given rate
//! however slow the server is, and how to tell that objects have reached their desired state. Does not know: scenarios,
//! service levels, Python.
//!
//! ```text
//!   nodes/          registers nodes, renews their Leases evenly over the interval, makes some fail
//!   nodes/pods.rs   starts and ends the pods of one node with as few requests as possible
//!   nodes/agent/    a node that sends all requests of an agent instead
//!   requests.rs     requests from one template at a given rate, each measured from the moment it is due
//!   watch.rs        a watch that is kept open and resumed
//!   watches.rs      many watches, opened at a given rate
//!   reflector.rs    a list and a watch that fill one of these caches:
//!   tracker.rs      which of a run's pods or nodes are ready, bound, gone
//!   journal.rs      the latest versions of objects of any kind, with their times
//!   changes.rs      when Services and EndpointSlices have changed
//!   clock.rs        the simulated time
//!   stalls.rs       how late this process runs
//! ```
//!
//! Start reading at `nodes/`.

mod changes;
mod clock;
mod journal;
mod nodes;
mod reflector;
mod requests;
mod sample;
mod stalls;
mod template;
mod tracker;
mod watch;
mod watches;

pub use changes::ChangeTimes;
pub use journal::{Journal, Version};
pub use nodes::{AgentOptions, Certified, NodeOptions, Nodes, OwnPods, Placement};
pub use requests::{RequestPlan, RequestRun};
pub use sample::{LastError, RequestFailure, Sample};
pub use stalls::StallMeter;
pub use template::Template;
pub use tracker::{PodScope, PodStartup, StartOutcome, TargetState, Tracker};
pub use watch::WatchStats;
pub use watches::Watches;
