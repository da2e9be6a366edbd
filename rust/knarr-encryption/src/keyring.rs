//! The record that names the current key. It is in the store, so all masters change keys at the same revision.
//!
//! ```text
//! ID of the current key | that key, encrypted with another one | ...
//! ```
//!
//! The encrypted copies are called the handover. With them, a master that has the previous key can decrypt the new key,
//! even if it was down during the rotation and no other master is left. The copies are removed once every master has
//! saved the new key.

use crate::keys::{Error, ID_BYTES, KEY_BYTES, Key, Keys, OVERHEAD_BYTES, key_id};

/// The path of the keyring record. If it does not exist, Secrets are stored unencrypted.
pub const KEYRING: &[u8] = b"knarr/encryption/keyring";

/// The parsed keyring record, which names the current encryption key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keyring<'a> {
    /// The id of the key that Secrets are written with.
    pub current: &'a str,
    /// Copies of the current key, each encrypted with another key.
    pub handover: &'a [u8],
}

impl<'a> Keyring<'a> {
    /// Parses the record. A damaged record yields an unknown key id, so writes of Secrets fail.
    #[must_use]
    pub fn parse(value: &'a [u8]) -> Self {
        let (id, handover) = value.split_at(ID_BYTES.min(value.len()));
        Self { current: std::str::from_utf8(id).unwrap_or("?"), handover }
    }

    /// Encodes the record for the key `current`. The record holds a copy of that key encrypted with each of `others`.
    pub(crate) fn encode(current: &Key, others: &[Key]) -> Result<Vec<u8>, Error> {
        let mut value = key_id(current).into_bytes();
        let mut keys = Keys::default();
        for other in others {
            keys.add(*other);
            value.extend(keys.encrypt(&key_id(other), KEYRING, current)?);
        }
        Ok(value)
    }

    /// Decrypts the current key from the handover. Returns None if none of `keys` can decrypt it.
    pub(crate) fn decrypt_current_key(&self, keys: &Keys) -> Option<Key> {
        let mut copies = self.handover.chunks(KEY_BYTES + OVERHEAD_BYTES);
        copies.find_map(|copy| keys.decrypt(KEYRING, copy).ok()?.try_into().ok())
    }
}
