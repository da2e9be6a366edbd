//! Compares and hashes field names. A request looks up about a thousand names. The names are short, so the overhead of
//! calling `memcmp` or a general hash function would exceed the work itself.

/// The number of values that [`bucket`] returns.
pub(crate) const BUCKETS: usize = 64;

/// A weak hash of a key's length, first and last byte. Use it only where the number of keys is bounded.
#[inline(always)]
pub(crate) fn bucket(key: &str) -> usize {
    let (Some(&first), Some(&last)) = (key.as_bytes().first(), key.as_bytes().last()) else { return 0 };
    key.len().wrapping_mul(5).wrapping_add(usize::from(first) * 2 + usize::from(last)) % BUCKETS
}

/// Returns a mask in which only the bit for the key's bucket is set.
#[inline(always)]
pub(crate) fn fingerprint(key: &str) -> u64 {
    1 << bucket(key)
}

/// Whether two keys are equal, like `a == b`. It compares fixed-size chunks from both ends. The chunks may overlap.
#[inline(always)]
pub(crate) fn same(a: &str, b: &str) -> bool {
    #[inline(always)]
    fn same_ends<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<N>() == b.first_chunk::<N>() && a.last_chunk::<N>() == b.last_chunk::<N>()
    }
    let (a, b) = (a.as_bytes(), b.as_bytes());
    a.len() == b.len()
        && match a.len() {
            4..8 => same_ends::<4>(a, b),
            8.. => same_ends::<8>(a, b) && (a.len() <= 16 || a.as_chunks::<8>().0.iter().eq(b.as_chunks::<8>().0)),
            _ => a.first() == b.first() && a.last_chunk::<2>() == b.last_chunk::<2>(),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_any_length_differ_by_any_byte() {
        for length in 0..50 {
            let key = "a".repeat(length);
            assert!(same(&key, &key.clone()) && !same(&key, &format!("{key}a")));
            for at in 0..length {
                assert!(!same(&key, &format!("{}b{}", &key[..at], &key[at + 1..])), "byte {at} of {length}");
            }
        }
    }
}
