//! Describes a value by the pieces that it has in common with another value, its base.
//!
//! ```text
//!   (number of own bytes, offset in the base, number of copied bytes, the own bytes)*      numbers: u16
//! ```
//!
//! zstd with a dictionary does the same job, but takes ten times as long in both directions.

/// The maximum size of a value or base. With this limit, offsets fit in 16 bits, and a search takes less than 0.1 ms.
pub(crate) const VALUE_BYTES_MAX: usize = 32 << 10;
/// The length of a word: the shortest common piece that the search can find.
const WORD_BYTES: usize = 16;
const INDEX_BITS: u32 = 11;
const EDIT_HEAD_BYTES: usize = 6;

type Word = [u8; WORD_BYTES];

/// Maps each word of a base to the offset of its first occurrence. Words with equal hashes overwrite each other.
#[derive(Debug)]
pub(crate) struct WordIndex(Box<[u16; 1 << INDEX_BITS]>);

impl WordIndex {
    pub fn of(base: &[u8]) -> Self {
        let mut offsets = Box::new([0; 1 << INDEX_BITS]);
        for offset in (0..base.len()).rev() {
            if let Some(word) = word_at(base, offset) {
                offsets[hash(word)] = offset as u16;
            }
        }
        Self(offsets)
    }
}

fn word_at(bytes: &[u8], offset: usize) -> Option<&Word> {
    bytes.get(offset..)?.first_chunk()
}

fn hash(word: &Word) -> usize {
    let both = u128::from_le_bytes(*word);
    let folded = (both as u64) ^ ((both >> 64) as u64).rotate_left(29);
    (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - INDEX_BITS)) as usize
}

/// The length of the common prefix of two slices.
pub(crate) fn common_prefix_len(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks::<WORD_BYTES>().0.iter().zip(other.as_chunks::<WORD_BYTES>().0);
    let equal = WORD_BYTES * words.take_while(|(one, other)| one == other).count();
    equal + one[equal..].iter().zip(&other[equal..]).take_while(|(one, other)| one == other).count()
}

/// The length of the common suffix of two slices.
pub(crate) fn common_suffix_len(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_rchunks::<WORD_BYTES>().1.iter().rev().zip(other.as_rchunks::<WORD_BYTES>().1.iter().rev());
    let equal = WORD_BYTES * words.take_while(|(one, other)| one == other).count();
    let rest = one.iter().rev().zip(other.iter().rev()).skip(equal);
    equal + rest.take_while(|(one, other)| one == other).count()
}

/// Returns the edits that turn `base` into `value`, or None if they would take more than `bytes_max`.
pub(crate) fn find(value: &[u8], base: &[u8], words: &WordIndex, bytes_max: usize) -> Option<Box<[u8]>> {
    assert!(value.len().max(base.len()) <= VALUE_BYTES_MAX, "offsets have 16 bits");
    let mut edits = Vec::with_capacity(bytes_max);
    // Where the last common piece ends: `described` is the offset in the value, and `copied` the offset in the base.
    let (mut described, mut copied) = (0, 0);
    let mut at = 0;
    while let Some(word) = word_at(value, at) {
        // Most differences replace bytes without changing the length, so first try the matching offset in the base.
        let candidates = [copied + (at - described), usize::from(words.0[hash(word)])];
        let Some(found) = candidates.into_iter().find(|offset| word_at(base, *offset) == Some(word)) else {
            at += 1;
            if edits.len() + (at - described) > bytes_max {
                return None;
            }
            continue;
        };
        let before = common_suffix_len(&value[described..at], &base[..found]);
        let after = common_prefix_len(&value[at..], &base[found..]);
        push_edit(&mut edits, &value[described..at - before], found - before, before + after);
        at += after;
        (described, copied) = (at, found + after);
    }
    if described < value.len() {
        push_edit(&mut edits, &value[described..], 0, 0);
    }
    (edits.len() <= bytes_max).then(|| Box::from(&edits[..]))
}

fn push_edit(edits: &mut Vec<u8>, own: &[u8], offset: usize, copied: usize) {
    let head = [own.len(), offset, copied].map(|number| (number as u16).to_le_bytes());
    edits.extend_from_slice(head.as_flattened());
    edits.extend_from_slice(own);
}

/// Rebuilds a value of length `len` from `base` and the edits that [`find`] returned.
pub(crate) fn apply(mut edits: &[u8], base: &[u8], len: usize) -> Vec<u8> {
    let mut value = Vec::with_capacity(len);
    while let Some((head, rest)) = edits.split_first_chunk::<EDIT_HEAD_BYTES>() {
        let [own, offset, copied] = [0, 2, 4].map(|at| usize::from(u16::from_le_bytes([head[at], head[at + 1]])));
        value.extend_from_slice(&rest[..own]);
        value.extend_from_slice(&base[offset..offset + copied]);
        edits = &rest[own..];
    }
    assert_eq!(value.len(), len, "a shared value reads back with its length");
    value
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    fn edits_of(value: &[u8], base: &[u8]) -> Box<[u8]> {
        find(value, base, &WordIndex::of(base), 2 * VALUE_BYTES_MAX).expect("room for any edits")
    }

    #[test]
    fn the_largest_values_come_back() {
        let base: Vec<u8> = (0..VALUE_BYTES_MAX as u64).map(|at| knarr_base::rng::mix(at) as u8).collect();
        let reversed: Vec<u8> = base.iter().rev().copied().collect();
        for (value, edit_bytes) in [(&base, EDIT_HEAD_BYTES), (&reversed, EDIT_HEAD_BYTES + VALUE_BYTES_MAX)] {
            let edits = edits_of(value, &base);
            assert_eq!((edits.len(), &apply(&edits, &base, value.len())), (edit_bytes, value));
        }
    }

    proptest! {
        /// The alphabet has only three bytes, so that words repeat and the search finds misleading matches.
        #[test]
        fn any_value_comes_back(value in vec(0u8..3, 0..300), base in vec(0u8..3, 0..300)) {
            prop_assert_eq!(apply(&edits_of(&value, &base), &base, value.len()), value.clone());
            let equal = |(one, other): &(&u8, &u8)| one == other;
            prop_assert_eq!(common_prefix_len(&value, &base), value.iter().zip(&base).take_while(equal).count());
            let from_the_end = value.iter().rev().zip(base.iter().rev());
            prop_assert_eq!(common_suffix_len(&value, &base), from_the_end.take_while(equal).count());
        }

        #[test]
        fn a_few_changes_take_a_few_bytes(
            base in vec(any::<u8>(), 500..4000),
            changes in vec((any::<Index>(), 0usize..20, vec(any::<u8>(), 0..20)), 0..8),
        ) {
            let mut value = base.clone();
            for (at, removed, added) in &changes {
                let at = at.index(value.len());
                value.splice(at..value.len().min(at + removed), added.iter().copied());
            }
            let edits = edits_of(&value, &base);
            prop_assert!(edits.len() <= 6 + 150 * changes.len(), "{} bytes", edits.len());
            prop_assert_eq!(apply(&edits, &base, value.len()), value);
        }
    }
}
