//! Keys, and the format of an encrypted value, which is that of kube-apiserver's provider `aesgcm`:
//!
//! ```text
//! k8s:enc:aesgcm:v1:ID: | nonce, 12 random bytes | ciphertext | tag, 16 bytes
//! ```
//!
//! The tag also covers the path of the record, so a value cannot be moved to another Secret. ID is a fingerprint of the
//! key, so that a wrong key is never mistaken for damaged data. No unencrypted object begins with this prefix.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};

/// The size of a key.
pub const KEY_BYTES: usize = 32;
/// An AES-256 key.
pub type Key = [u8; KEY_BYTES];

const PREFIX: &[u8] = b"k8s:enc:aesgcm:v1:";
/// The length of an id, in hexadecimal digits.
pub(crate) const ID_BYTES: usize = 16;
const HEADER_BYTES: usize = PREFIX.len() + ID_BYTES + 1;
const TAG_BYTES: usize = 16;
/// The bytes that encryption adds to a value.
pub(crate) const OVERHEAD_BYTES: usize = HEADER_BYTES + NONCE_LEN + TAG_BYTES;

fn derive_key(purpose: &str, secret: &[u8]) -> Key {
    let mut key = Key::default();
    key.copy_from_slice(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, purpose.as_bytes()), secret).as_ref());
    key
}

/// The fingerprint of a key. It reveals nothing about the key.
#[must_use]
pub fn key_id(key: &Key) -> String {
    derive_key("knarr encryption key id", key)[..ID_BYTES / 2].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Derives a key from a secret that all masters have, such as the CA's private key. The derived key encrypts a copy of
/// the current key in the keyring record.
#[must_use]
pub fn derive_handover_key(secret: &[u8]) -> Key {
    derive_key("knarr encryption handover", secret)
}

/// The id of the key that a stored value is encrypted with; None if it is not encrypted.
pub(crate) fn key_id_of_value(value: &[u8]) -> Option<&str> {
    let rest = value.strip_prefix(PREFIX)?;
    Some(rest.get(..ID_BYTES).and_then(|id| std::str::from_utf8(id).ok()).unwrap_or("?"))
}

/// Why a value cannot be encrypted or decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("this master lacks the encryption key {id}")]
    Missing { id: String },
    #[error("the encrypted value is damaged, or belongs to another record")]
    Damaged,
    #[error("the cipher or the source of random numbers failed")]
    Cipher,
}

/// The known keys, by id.
#[derive(Default)]
pub(crate) struct Keys(BTreeMap<String, Key>);

impl Keys {
    pub fn add(&mut self, key: Key) {
        self.0.insert(key_id(&key), key);
    }

    pub fn get(&self, id: &str) -> Option<Key> {
        self.0.get(id).copied()
    }

    fn cipher(&self, id: &str) -> Result<LessSafeKey, Error> {
        let key = self.0.get(id).ok_or_else(|| Error::Missing { id: id.to_owned() })?;
        UnboundKey::new(&AES_256_GCM, key).map(LessSafeKey::new).map_err(|_| Error::Cipher)
    }

    pub fn encrypt(&self, id: &str, path: &[u8], plain: &[u8]) -> Result<Vec<u8>, Error> {
        let cipher = self.cipher(id)?;
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(|_| Error::Cipher)?;
        let mut value = Vec::with_capacity(plain.len() + OVERHEAD_BYTES);
        for part in [PREFIX, id.as_bytes(), b":", &nonce, plain] {
            value.extend_from_slice(part);
        }
        let body = &mut value[HEADER_BYTES + NONCE_LEN..];
        let tag = cipher.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(path), body);
        value.extend_from_slice(tag.map_err(|_| Error::Cipher)?.as_ref());
        Ok(value)
    }

    pub fn decrypt(&self, path: &[u8], value: &[u8]) -> Result<Vec<u8>, Error> {
        let cipher = self.cipher(key_id_of_value(value).ok_or(Error::Damaged)?)?;
        let parts = value
            .get(HEADER_BYTES - 1..)
            .and_then(|rest| rest.strip_prefix(b":"))
            .and_then(<[u8]>::split_first_chunk::<NONCE_LEN>);
        let (nonce, body) = parts.ok_or(Error::Damaged)?;
        let mut plain = body.to_vec();
        let opened = cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(path), &mut plain);
        let length = opened.map_err(|_| Error::Damaged)?.len();
        plain.truncate(length);
        Ok(plain)
    }
}
