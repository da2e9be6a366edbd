//! A client for any Kubernetes API server.
//!
//! Knows: how to reach servers (TLS, proxies, HTTP/2 and HTTP/1.1), credentials (certificates, tokens, token files,
//! exec plugins), when a request may be retried, and how to fill a view from a list and its watch. Does not know: any
//! kind, Python, kubeconfig files (the caller parses them into a [`Config`]).
//!
//! ```text
//!   Client::request / stream / socket
//!     |-- credentials.rs   the Authorization header and the certificate, renewed when due
//!     |-- pool.rs          a connection with room for one more request, else a new one
//!     |     `-- dial.rs    TCP, proxy, TLS, HTTP/2 or HTTP/1.1, the next server when one refuses
//!     `-- client.rs        what is retried, and when
//!   plan.rs                many requests of a controller, in groups
//!   follow.rs              keeps a view up to date with a list and a watch
//!   feed/                  all watches of a node in one stream, which only knarr's masters offer
//!   pair/                  a node's connections to two masters, and the forwarder
//! ```
//!
//! Start reading at `client.rs`.

mod check;
mod client;
mod config;
mod credentials;
mod dial;
mod error;
mod feed;
mod follow;
mod metrics;
mod pair;
mod plan;
mod pool;
mod socket;
mod tls;

pub use check::check;
pub use client::{ApiRequest, ApiResponse, Client, Stream};
pub use config::{Config, ExecPlugin, Login};
pub use error::Error;
pub use feed::{Feed, Subscription, Update};
pub use follow::{FollowOptions, Observer};
pub use knarr_feed::{Changes, Kind as TableKind, PATH as FEED_PATH};
pub use metrics::write_metrics;
pub use pair::{Connect, Lane, MasterPair, PairOptions};
pub use plan::{Step, StepResult};
pub use socket::Socket;
