//! SPDY/3.1 as used by kubelets, CRI runtimes and kubectl.
//!
//! ```text
//!  socket bytes --> Session::receive --> Vec<Event>         (open, reply, data, reset, pong, go away)
//!  open/reply/data/reset/ping --> Session::take_output --> socket bytes
//!
//!  a stream:   open --FIN sent--> half closed (local)  --FIN received--> gone
//!                   --FIN received--> half closed (remote) --FIN sent--> gone        RST at any time: gone
//! ```
//!
//! There is no window-based flow control, because the peers in use (Go programs with moby/spdystream) neither send nor
//! respect WINDOW_UPDATE. A session ignores WINDOW_UPDATE and SETTINGS frames. The socket provides back-pressure: the
//! caller stops reading while the receivers are full. Source: SPDY protocol draft 3.1; behaviour of spdystream 0.5.

mod frame;
mod intermediary;
mod session;

pub use frame::{Error, Headers};
pub use intermediary::Intermediary;
pub use session::{Event, Role, Session, StreamId};

/// Maximum size of a received control frame; Kubernetes' header blocks are below 200 bytes.
pub const CONTROL_FRAME_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a decompressed header block, so that a small frame cannot use much memory.
pub const HEADER_BLOCK_BYTES_MAX: usize = 64 << 10;
/// Maximum number of open streams in a session; a port-forward uses two per connection.
pub const STREAMS_MAX: usize = 4_096;
/// Maximum data per sent frame. The limit lets streams share the connection fairly. spdystream's callers write chunks
/// of the same size.
pub const DATA_FRAME_BYTES_MAX: usize = 32 << 10;

/// RST_STREAM: the stream is no longer needed.
pub const RESET_CANCEL: u32 = 5;
/// RST_STREAM: a frame referred to a stream that is not open.
pub const RESET_INVALID_STREAM: u32 = 2;
/// RST_STREAM: the stream was refused before any work was done for it.
pub const RESET_REFUSED_STREAM: u32 = 3;
