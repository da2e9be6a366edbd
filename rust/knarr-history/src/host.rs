//! What the history needs from its server: a directory, and access to the encryption of Secrets.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{Disk, DiskError};

use crate::change::Version;

pub trait Host: Send + Sync {
    /// Opens the history's directory, and creates it if it is missing.
    fn open_disk(&self) -> Result<Arc<dyn Disk>, DiskError>;
    /// The free and the total bytes of the directory's file system.
    fn space(&self) -> (u64, u64);
    /// Whether a Secret's value is encrypted with a key that a rotation has replaced.
    fn has_retired_key(&self, value: &[u8]) -> bool;
    /// Decrypts a version of the Secret with this key. Returns None if its encryption key is gone.
    fn decrypt(&self, key: &[u8], version: &Version) -> Option<Bytes>;
}
