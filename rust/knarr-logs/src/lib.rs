//! A node's log store. It knows the files that runtimes write, and nothing of the API or of other nodes.
//!
//! ```text
//! files -> record -> tail -> block -> segment -> reader -> Sink
//! rotation CRI,      joins   zstd     one file   merges    JSON for a search,
//!          Docker    lines                       by time   or a receiver's format
//! ```
//!
//! Each container has a *log*: a series of segments whose lines are numbered from 0. Every block records how far
//! the runtime's file has been read. So one append stores both the lines and that position, and after a crash the
//! collector continues without a gap or a duplicate. Start reading at [`Store`].

mod backlog;
mod block;
mod catalog;
mod collector;
mod cursor;
pub mod export;
mod files;
mod filter;
mod grep;
mod labels;
mod line;
mod losses;
mod reader;
mod record;
mod search;
mod segment;
mod spool;
mod store;
mod tail;
#[cfg(test)]
mod tests;
mod writer;

pub use filter::{Filter, Query};
pub use labels::Labels;
pub use line::{LINE_BYTES_MAX, Line, Source, Stream};
pub use losses::{Notice, Reason};
pub use reader::{Positions, Progress, Reader, Sink};
pub use record::Format;
pub use search::{Search, TAIL_LINES_MAX};
pub use store::{Options, Stats, Store};
