//! The format of a batch on disk: sectors with checksums.
//!
//! A **batch** is everything that is written with one sync. It is split into sectors of 512 bytes, the unit that a disk
//! writes completely or not at all. Each sector has its own checksum:
//!
//! ```text
//! 0     4      6      7      8       16       20        24                                  512
//! | crc | used | last | zero | batch | sector | segment | payload, the rest filled with 0   |
//! ```
//!
//! `batch` is the batch's number, counted across all segments. `sector` is the sector's number within the batch.
//!
//! The file is filled with zeros and synced beforehand. So each sector is either intact, or zero (never written, or
//! lost in a power failure), or damaged. A torn write can only leave zeros, and a flipped bit can only cause damage.
//! So the two can be told apart even in the very last batch, although no later batch proves that this batch was synced
//! (docs/maintainers/decisions/0001-log-damage.md).

use knarr_base::disk::SECTOR_BYTES;

/// The size of a sector's header in bytes.
pub(crate) const HEADER_BYTES: usize = 24;
/// Bytes of payload in a sector: the overhead is 4.7 %.
pub(crate) const PAYLOAD_BYTES: usize = SECTOR_BYTES - HEADER_BYTES;

/// The state of a sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SectorState {
    Zero,
    Intact { batch: u64, sector: u32, last: bool, used: usize },
    Damaged,
}

/// The number of sectors for `payload_bytes`; an empty batch needs one.
pub(crate) fn count_for_payload(payload_bytes: usize) -> usize {
    payload_bytes.div_ceil(PAYLOAD_BYTES).max(1)
}

/// Splits a batch into sectors, each with a header and a checksum.
pub(crate) fn encode_batch(payload: &[u8], batch: u64, segment: u32) -> Vec<u8> {
    let sectors = count_for_payload(payload.len());
    let mut out = vec![0; sectors * SECTOR_BYTES];
    for (number, sector) in out.as_chunks_mut::<SECTOR_BYTES>().0.iter_mut().enumerate() {
        let part =
            &payload[(number * PAYLOAD_BYTES).min(payload.len())..((number + 1) * PAYLOAD_BYTES).min(payload.len())];
        sector[4..6].copy_from_slice(&(part.len() as u16).to_le_bytes());
        sector[6] = u8::from(number + 1 == sectors);
        sector[8..16].copy_from_slice(&batch.to_le_bytes());
        sector[16..20].copy_from_slice(&(number as u32).to_le_bytes());
        sector[20..24].copy_from_slice(&segment.to_le_bytes());
        sector[HEADER_BYTES..HEADER_BYTES + part.len()].copy_from_slice(part);
        let crc = crc32fast::hash(&sector[4..]);
        sector[..4].copy_from_slice(&crc.to_le_bytes());
    }
    out
}

/// Checks one sector of the segment numbered `segment`.
pub(crate) fn decode_header(sector: &[u8], segment: u32) -> SectorState {
    if sector.len() < SECTOR_BYTES {
        return SectorState::Damaged;
    }
    if sector == [0; SECTOR_BYTES] {
        return SectorState::Zero;
    }
    let word = |at: usize| u32::from_le_bytes([sector[at], sector[at + 1], sector[at + 2], sector[at + 3]]);
    let used = usize::from(u16::from_le_bytes([sector[4], sector[5]]));
    if word(0) != crc32fast::hash(&sector[4..SECTOR_BYTES]) || word(20) != segment || used > PAYLOAD_BYTES {
        return SectorState::Damaged;
    }
    SectorState::Intact {
        batch: u64::from(word(8)) | u64::from(word(12)) << 32,
        sector: word(16),
        last: sector[6] == 1,
        used,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_damage_and_never_zero_or_whole() {
        let sealed = encode_batch(b"some payload", 7, 3);
        assert_eq!(decode_header(&sealed, 3), SectorState::Intact { batch: 7, sector: 0, last: true, used: 12 });
        assert_eq!(decode_header(&sealed, 4), SectorState::Damaged, "a sector of another segment");
        for bit in 0..SECTOR_BYTES * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_header(&flipped, 3), SectorState::Damaged, "bit {bit}");
        }
        let mut zero = vec![0; SECTOR_BYTES];
        assert_eq!(decode_header(&zero, 3), SectorState::Zero);
        zero[100] = 4;
        assert_eq!(decode_header(&zero, 3), SectorState::Damaged);
    }
}
