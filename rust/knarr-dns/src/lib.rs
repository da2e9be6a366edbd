//! Cluster DNS: the DNS wire format, and answers from an index of Services and their endpoints.
//!
//! Knows: the names that Kubernetes gives to Services, endpoints and pods, and their records. Does not know: sockets,
//! clocks, Kubernetes objects (the caller passes simple records).
//!
//! ```text
//!   query bytes --> answer() --> Reply(bytes)          a name of the cluster's zone, or a query that must not be forwarded
//!                           \--> Forward               any other name: the caller asks an upstream server and returns its answer
//!                           \--> Drop                  not a valid query
//! ```
//!
//! Start reading at [`answer()`]. Source: Kubernetes DNS-Based Service Discovery 1.1.0; RFC 1035, 2308 (negative
//! answers), 6891 (EDNS).

#![forbid(unsafe_code)]

mod answer;
mod index;
mod upstreams;
mod zone;

pub use answer::{
    QueryAction, Transport, answer, answer_client, append_upstream_answers, build_servfail_response,
    fit_upstream_response,
};
pub use index::{Endpoint, Index, Port, Service};
pub use upstreams::{Outcomes, Upstreams};
