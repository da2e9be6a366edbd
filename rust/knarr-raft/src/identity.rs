//! The identity of a directory: the file `member`, which is written once, before all other files of a new member.
//!
//! A directory without this file is either new, or from a version that supported only one member; that member's id is
//! 1.

use knarr_base::{Disk, DiskError, DiskErrorKind, MemberId};

use crate::error::OpenError;
use crate::log::{read_all, remove_temporary_file};
use crate::membership::Membership;
use crate::message;

const FILE: &str = "member";
const TEMPORARY_IDENTITY_FILE: &str = "member.tmp";

/// A member's id and its group's initial membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// This member.
    pub id: MemberId,
    /// The members at index 0; all later changes are in the log or in a snapshot.
    pub founders: Membership,
}

impl Identity {
    /// Creates the identity of a new group's first member.
    #[must_use]
    pub fn founder(cluster: u64, name: &str, address: &str) -> Self {
        Self { id: MemberId(1), founders: Membership::with_first_member(cluster, name, address) }
    }

    /// Encodes the identity for the host that becomes this member.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        message::encode_identity(self.id, &self.founders)
    }

    /// The reverse of [`Identity::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, message::Malformed> {
        let (id, founders) = message::decode_identity(bytes)?;
        Ok(Self { id, founders })
    }
}

/// Reads the identity of the directory; None if it has none yet.
pub fn read(disk: &dyn Disk) -> Result<Option<Identity>, OpenError> {
    let file = match disk.open(FILE) {
        Ok(file) => file,
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let bytes = read_all(&*file)?;
    let damaged = |what| OpenError::Damaged { file: FILE.to_owned(), offset: 0, what };
    let (crc, body) = bytes.split_first_chunk::<4>().ok_or_else(|| damaged("the file is cut short"))?;
    if u32::from_le_bytes(*crc) != crc32fast::hash(body) {
        return Err(damaged("its checksum does not match"));
    }
    Identity::decode(body).map(Some).map_err(|_| damaged("not a member of this version"))
}

/// Records `identity` as the owner of the directory; durable when this returns.
pub fn write(disk: &dyn Disk, identity: &Identity) -> Result<(), DiskError> {
    let body = identity.encode();
    remove_temporary_file(disk, TEMPORARY_IDENTITY_FILE)?;
    let mut file = disk.create(TEMPORARY_IDENTITY_FILE, 0)?;
    file.write_at(0, &[&crc32fast::hash(&body).to_le_bytes()[..], &body].concat())?;
    file.sync_data()?;
    disk.rename(TEMPORARY_IDENTITY_FILE, FILE)?;
    disk.sync_dir()
}
