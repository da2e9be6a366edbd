//! The keys in etcd. With the prefix `/knarr`:
//!
//! ```text
//!   /knarr/cluster                       the id of the cluster that uses the prefix, and its feature level
//!   /knarr/leader                        the name of the leading master; its creation revision is the term
//!   /knarr/sole                          the name of the master that reads without asking etcd (see `read_lease.rs`)
//!   /knarr/masters/NAME                  the address of a running master, and its feature level
//!   /knarr/objects/core/pods/default/a   a key of the key space `Cluster`
//!   /knarr/etcd/KEY                      a key of the key space `Etcd`
//!   /knarr/copy                          empty: written while a store is copied into etcd
//!   /knarr/deleted/0/core/pods/default/  rewritten whenever a key of this folder is deleted
//! ```
//!
//! The keys under `deleted/` are needed for [`Compare::Unchanged`](knarr_store::Compare::Unchanged). etcd can check
//! that no key of a range has been written after a revision, but that check misses deleted keys.

use bytes::Bytes;
use knarr_store::KeySpace;

/// Builds and parses the keys under a prefix.
#[derive(Clone, Debug)]
pub struct Layout {
    prefix: String,
}

/// The role of a key under the prefix.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyKind {
    Record(KeySpace, Bytes),
    Leader,
    ReadLease,
    Master(String),
    Cluster,
    /// A key that this master ignores.
    Other,
}

fn space_directory(space: KeySpace) -> &'static str {
    match space {
        KeySpace::Cluster => "/objects/",
        KeySpace::Etcd => "/etcd/",
    }
}

/// Returns the exclusive end of the key range that begins with `prefix`, which must end in a slash.
fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// The part of a key up to its last slash.
fn parent_folder(key: &[u8]) -> &[u8] {
    let end = key.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    &key[..end]
}

impl Layout {
    /// Creates the layout for `prefix`, which must begin with a slash and not end in one.
    pub fn new(prefix: &str) -> Self {
        Self { prefix: prefix.to_owned() }
    }

    fn join(&self, directory: &str, key: &[u8]) -> Bytes {
        [self.prefix.as_bytes(), directory.as_bytes(), key].concat().into()
    }

    /// The key range of everything under the prefix.
    pub fn full_range(&self) -> (Bytes, Bytes) {
        let from = self.join("/", b"");
        let to = prefix_end(&from);
        (from, to)
    }

    pub fn cluster_key(&self) -> Bytes {
        self.join("/cluster", b"")
    }

    /// The key that is written only to advance etcd's revision; see `copy.rs`.
    pub fn filler_key(&self) -> Bytes {
        self.join("/copy", b"")
    }

    pub fn leader_key(&self) -> Bytes {
        self.join("/leader", b"")
    }

    pub fn read_lease_key(&self) -> Bytes {
        self.join("/sole", b"")
    }

    pub fn master_key(&self, name: &str) -> Bytes {
        self.join("/masters/", name.as_bytes())
    }

    pub fn key(&self, space: KeySpace, key: &[u8]) -> Bytes {
        self.join(space_directory(space), key)
    }

    /// Converts a range of a key space to etcd keys. An empty `to` means the end of the space.
    pub fn range(&self, space: KeySpace, from: &[u8], to: &[u8]) -> (Bytes, Bytes) {
        let end = if to.is_empty() { prefix_end(&self.key(space, b"")) } else { self.key(space, to) };
        (self.key(space, from), end)
    }

    fn folder_marker(&self, space: KeySpace, folder: &[u8]) -> Bytes {
        self.join(&format!("/deleted/{}/", space.number()), folder)
    }

    /// Returns the marker key that records the deletion of `key`. With `ranged`, returns the marker for range deletes.
    pub fn deletion_marker(&self, space: KeySpace, key: &[u8], ranged: bool) -> Bytes {
        self.folder_marker(space, if ranged { b"" } else { parent_folder(key) })
    }

    /// Returns the marker keys that change when a key in `from..to` is deleted: a range of folder markers, and the
    /// marker for range deletes. If `from..to` is not exactly one folder, deletions elsewhere change these markers too.
    pub fn deletion_markers(&self, space: KeySpace, from: &[u8], to: &[u8]) -> ((Bytes, Bytes), Bytes) {
        let single = self.folder_marker(space, b"");
        if from.ends_with(b"/") && to == prefix_end(from) {
            return ((self.folder_marker(space, from), self.folder_marker(space, to)), single);
        }
        ((single.clone(), prefix_end(&single)), single)
    }

    pub fn classify(&self, key: &[u8]) -> KeyKind {
        let Some(rest) = key.strip_prefix(self.prefix.as_bytes()) else { return KeyKind::Other };
        for space in KeySpace::ALL {
            if let Some(key) = rest.strip_prefix(space_directory(space).as_bytes()) {
                return KeyKind::Record(space, Bytes::copy_from_slice(key));
            }
        }
        match rest {
            b"/leader" => KeyKind::Leader,
            b"/sole" => KeyKind::ReadLease,
            b"/cluster" => KeyKind::Cluster,
            _ => match rest.strip_prefix(b"/masters/").map(std::str::from_utf8) {
                Some(Ok(name)) => KeyKind::Master(name.to_owned()),
                _ => KeyKind::Other,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_finds_its_way_back() {
        let layout = Layout::new("/knarr");
        for space in KeySpace::ALL {
            let key = Bytes::from_static(b"core/pods/default/a");
            assert_eq!(layout.classify(&layout.key(space, &key)), KeyKind::Record(space, key));
        }
        assert_eq!(layout.classify(&layout.leader_key()), KeyKind::Leader);
        assert_eq!(layout.classify(&layout.read_lease_key()), KeyKind::ReadLease);
        assert_eq!(layout.classify(&layout.cluster_key()), KeyKind::Cluster);
        assert_eq!(layout.classify(&layout.master_key("a")), KeyKind::Master("a".into()));
        assert_eq!(layout.classify(b"/registry/pods/default/a"), KeyKind::Other);
    }

    #[test]
    fn a_deletion_is_found_by_the_folders_around_it() {
        let layout = Layout::new("/knarr");
        let marks = |from: &[u8], to: &[u8], key: &[u8], ranged: bool| {
            let ((first, end), single) = layout.deletion_markers(KeySpace::Cluster, from, to);
            let written = layout.deletion_marker(KeySpace::Cluster, key, ranged);
            (first <= written && written < end) || written == single
        };
        assert!(marks(b"core/pods/a/", b"core/pods/a0", b"core/pods/a/x", false));
        assert!(marks(b"core/pods/", b"core/pods0", b"core/pods/a/x", false));
        assert!(!marks(b"core/pods/a/", b"core/pods/a0", b"core/pods/b/x", false));
        assert!(marks(b"core/pods/a/", b"core/pods/a0", b"core/pods/a/x", true));
        assert!(marks(b"core/pods/a/b", b"", b"core/pods/b/x", false));
    }
}
