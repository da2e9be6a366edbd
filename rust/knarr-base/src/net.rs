//! The network between members. It guarantees nothing: messages may be lost, reordered or repeated.

use crate::{File, MemberId};

/// Carries encoded messages to other members. A message may be lost, delayed, repeated or reordered, but not altered
/// (the transport checks that). Sending never blocks.
pub trait Net: Send {
    /// Tries to send `message` to `to`.
    fn send(&mut self, to: MemberId, message: Vec<u8>);
    /// Sends `file` in chunks, interleaved with other messages. Then sends `message`, which refers to the file.
    fn send_file(&mut self, to: MemberId, message: Vec<u8>, file: Box<dyn File>);
    /// Sends any buffered messages. Call this after each series of sends, because a network may buffer them.
    fn flush(&mut self) {}
}

/// The network of a group with one member, which discards all messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct NullNet;

impl Net for NullNet {
    fn send(&mut self, _to: MemberId, _message: Vec<u8>) {}
    fn send_file(&mut self, _to: MemberId, _message: Vec<u8>, _file: Box<dyn File>) {}
}
