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
//! `standby` tells nodes when to move to another master.

pub mod aggregator;
pub mod audit;
pub mod authn;
mod authz;
pub mod cold;
mod conn;
pub mod definitions;
mod feed;
pub mod flow;
pub mod gateway;
pub mod health;
pub mod holds;
mod leadership;
mod limits;
mod long_polls;
pub mod metrics;
pub mod native;
pub mod node_server;
pub mod proxy;
pub mod query;
pub mod readiness;
pub mod request_info;
mod request_metrics;
mod review;
mod route;
mod runtime_session;
mod serve;
mod standby;
pub mod statics;
mod task;
mod webhooks;
mod wire;

pub use conn::{listen, tls};
pub use gateway::{Config, Gateway, SetupError};
pub use wire::stream;
