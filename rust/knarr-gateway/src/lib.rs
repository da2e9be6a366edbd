//! The gateway: TLS, HTTP, authentication, authorization, flow control and routing.
//!
//! Knows: connections, HTTP/1.1 and HTTP/2, WebSocket and SPDY upgrades, certificates and tokens, Kubernetes' URLs and
//! headers, the paths of a kubelet, and the kinds whose rules need the authorizer (`authz`, `native`). Does not know:
//! storage or Python (cold routes and the node's handlers are traits). The machinery handles objects, and knarr-authz
//! makes authorization decisions.
//!
//! ```text
//!  TLS -> authentication -> audit -> authorization -> flow control -> aggregated APIs | objects | documents | cold routes | health | the node's kubelet
//! ```
//! Start reading at [`gateway`], then `serve`. The agent's HTTPS server, [`node_server`], consists of the same parts.
//! Other hosts reach a working master through the [`forwarder`].

mod access;
mod account;
pub mod aggregator;
pub mod audit;
mod auditing;
pub mod authn;
mod body;
mod clients;
pub mod cold;
mod connections;
pub mod definitions;
mod duration;
mod escalation;
mod feed;
mod file_limit;
pub mod flow;
pub mod forwarder;
pub mod gateway;
mod gathering;
pub mod health;
mod ids;
mod leadership;
pub mod listen;
mod log;
mod messages;
pub mod metrics;
pub mod native;
mod negotiate;
mod node_restriction;
pub mod node_server;
mod offload;
mod outbound;
mod polls;
pub mod proxy;
pub mod query;
pub mod readiness;
mod reply;
pub mod request_info;
mod review;
mod route;
mod serve;
mod session_access;
mod severable;
mod shares;
mod signing_requests;
pub mod statics;
pub mod stream;
mod stream_usage;
pub mod tls;
mod unread;
mod upgrade;
mod upload;
mod webhooks;

pub use gateway::{Config, Gateway, SetupError};
