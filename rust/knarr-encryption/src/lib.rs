//! Encryption at rest: [`EncryptedStore`] encrypts Secrets on their way into another store, and decrypts them on their
//! way out. So the log, snapshots and etcd only see ciphertext, and need no keys themselves.
//!
//! Knows: which records are Secrets, AES-256-GCM, which key is current. Does not know: key files, masters, the stages
//! of a rotation. `keys.rs` shows the format of a value, `keyring.rs` how a new key reaches the other masters.

mod keyring;
mod keys;
mod store;

pub use keyring::{KEYRING, Keyring};
pub use keys::{KEY_BYTES, Key, derive_handover_key, key_id};
pub use store::{EncryptedStore, SECRETS};
