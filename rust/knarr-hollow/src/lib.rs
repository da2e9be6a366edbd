//! Load on any Kubernetes API server: tens of thousands of hollow nodes, requests at a given rate, and watches.
//!
//! Knows: the requests and watches of a kubelet and a kube-proxy, how to start requests at a given rate however slow
//! the server is, and how to tell that objects have reached their desired state. Does not know: scenarios, service
//! levels, Python.
//!
//! ```text
//!   nodes/          registers nodes, renews their Leases evenly over the interval, makes some fail
//!   nodes/pods.rs   acts as the kubelet for the pods of one node
//!   requests.rs     requests from one template at a given rate, each measured from the moment it is sent
//!   watch.rs        a watch that is kept open and resumed
//!   watches.rs      many watches, opened at a given rate
//!   tracker.rs      one list and watch of a run's objects: which are ready, bound, gone
//! ```
//!
//! Start reading at `nodes/`.

mod nodes;
mod requests;
mod sample;
mod template;
mod tracker;
mod watch;
mod watches;

pub use nodes::{NodeOptions, Nodes};
pub use requests::{RequestPlan, RequestRun};
pub use sample::{RequestFailure, Sample};
pub use template::Template;
pub use tracker::{PodStartup, TargetState, Tracker};
pub use watch::WatchStats;
pub use watches::Watches;
