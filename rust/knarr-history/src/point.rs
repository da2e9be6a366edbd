//! A place in the history.

use knarr_base::{Revision, WallTime};
use knarr_store::Malformed;
use knarr_store::wire::{Reader, put_varint};

/// A revision and a time. Every recorded change with a later revision was made after that time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Point {
    pub revision: Revision,
    pub time: WallTime,
}

impl Point {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        put_varint(out, self.revision.0);
        put_varint(out, self.time.0.cast_unsigned());
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self { revision: Revision(reader.read_counter()?), time: WallTime(reader.varint()?.cast_signed()) })
    }
}
