//! An object in a table: a few parts, such as its uid, its fields and each endpoint. A difference names parts.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::sync::Arc;

use crate::codec::{Malformed, Reader, put_bytes};

/// `NAMESPACE/NAME`. The namespace of a Node is empty.
pub type Name = Arc<str>;

/// The key of the part that holds the uid. It sorts before all other keys.
pub const UID: &[u8] = &[0];

/// The parts of an object in one buffer, as pairs of key and value, sorted by key. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object(Arc<[u8]>);

impl Object {
    pub fn from_parts<K: AsRef<[u8]>, V: AsRef<[u8]>>(parts: &BTreeMap<K, V>) -> Self {
        let mut out = Vec::new();
        for (key, value) in parts {
            put_bytes(&mut out, key.as_ref());
            put_bytes(&mut out, value.as_ref());
        }
        Self(out.into())
    }

    /// Checks and copies the result of [`Self::as_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        while !reader.is_empty() {
            reader.bytes()?;
            reader.bytes()?;
        }
        Ok(Self(bytes.into()))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn parts(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut reader = Reader(&self.0);
        std::iter::from_fn(move || Some((reader.bytes().ok()?, reader.bytes().ok()?)))
    }

    /// The keys of the parts that only one of the objects has, or whose values differ.
    pub fn differing_keys<'a>(&'a self, other: &'a Self) -> Vec<&'a [u8]> {
        let mut unmatched: BTreeMap<_, _> = other.parts().collect();
        let changed = self.parts().filter(|(key, value)| unmatched.remove(key) != Some(*value));
        let mut keys: Vec<_> = changed.map(|(key, _)| key).collect();
        keys.extend(unmatched.into_keys());
        keys
    }

    /// What nodes get instead of an object that exceeds its namespace's share: only the uid.
    pub fn placeholder(&self) -> Self {
        Self::from_parts(&self.parts().filter(|(key, _)| *key == UID).collect())
    }
}

/// The secret of a table's digest. A master draws it at random, and tells it only to the table's subscribers.
///
/// The digest is the sum of the objects' hashes, so a change updates it without reading other objects. Without a key,
/// a tenant could compute objects whose hashes cancel each other out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DigestKey(pub [u64; 2]);

impl DigestKey {
    /// An object's term of the digest; 0 for an object that does not exist.
    pub(crate) fn hash(self, name: &str, object: Option<&Object>) -> u64 {
        let Some(object) = object else { return 0 };
        #[expect(deprecated, reason = "the only keyed hasher of std whose algorithm is specified: SipHash-2-4")]
        let mut hasher = std::hash::SipHasher::new_with_keys(self.0[0], self.0[1]);
        hasher.write(name.as_bytes());
        hasher.write(&[0xff]); // no text contains this byte
        hasher.write(object.as_bytes());
        hasher.finish()
    }

    /// The digest after one object has changed.
    pub(crate) fn update(self, digest: u64, name: &str, old: Option<&Object>, new: Option<&Object>) -> u64 {
        digest.wrapping_sub(self.hash(name, old)).wrapping_add(self.hash(name, new))
    }
}
