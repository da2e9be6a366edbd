//! Creates a new group from the data of an old one: from a saved snapshot, or from the directory of a member whose
//! group has lost its majority.
//!
//! The new group has a different cluster id, so that remaining members of the old group cannot join it by mistake.

use std::sync::Arc;

use knarr_base::{Disk, MemberId, Rng};
use knarr_raft::{Group, Identity, Snapshot, SnapshotWriter, identity, snapshot};
use knarr_store::{Machine, run_sequentially};

use crate::replica::{OpenError, restore_machine};

/// The search for old member ids stops at this id. No cluster ever assigns nearly as many ids.
const MEMBER_IDS_MAX: u64 = 1 << 16;

/// Returns a copy of `founder` that will not reassign the old group's member ids. The state remembers each member's
/// last proposal, so the proposals of a new member with an old id would be dropped as duplicates.
fn with_old_ids_reserved(founder: &Identity, machine: &Machine) -> Identity {
    let mut founder = founder.clone();
    let highest = (1..MEMBER_IDS_MAX).rev().map(MemberId).find(|id| machine.incarnation(*id) > 0);
    founder.founders.last = founder.founders.last.max(highest.unwrap_or_default());
    founder
}

/// Turns the member in this directory into `founder`, the only member of a new group. It applies all log entries, even
/// uncommitted ones, because the lost majority may have acknowledged them.
///
/// Errors: [`OpenError`]; then the directory is unchanged, or the call can be repeated.
pub fn recover(
    disk: Arc<dyn Disk>,
    raft: knarr_raft::Options,
    founder: &Identity,
    rng: Box<dyn Rng>,
) -> Result<(), OpenError> {
    let mut started = Group::open(disk.clone(), raft, rng)?;
    let machine = match started.pages.take() {
        Some(pages) => {
            restore_machine(&pages, started.group.applied(), run_sequentially).map_err(OpenError::Malformed)?
        }
        None => Machine::new(),
    };
    let mut last = (started.group.applied(), started.group.term());
    for entry in started.group.unapplied_entries() {
        last = (entry.index, entry.term);
        machine.apply(entry.index, entry.term, entry.data).map_err(OpenError::Malformed)?;
    }
    let founder = &with_old_ids_reserved(founder, &machine);
    let snapshot = Snapshot { index: last.0, term: last.1, membership: founder.founders.clone() };
    let failed = |error: knarr_base::DiskError| OpenError::Log(error.into());
    if last.0.0 > 0 {
        let pin = machine.pin();
        let mut writer = SnapshotWriter::new(&*disk, &snapshot).map_err(failed)?;
        machine.write_pages(&pin, |page| writer.write_page(&page)).map_err(failed)?;
        writer.finish().map_err(failed)?;
    }
    identity::write(&*disk, founder).map_err(failed)
}

/// Creates `founder`, the only member of a new group, from the snapshot file `name` in an otherwise empty directory,
/// and removes that file. `skipped` is passed to [`Machine::skip_revisions`] unless it is 0.
///
/// Errors: [`OpenError`]: the file is damaged, or a disk error.
pub fn create_from_snapshot(disk: &dyn Disk, name: &str, founder: &Identity, skipped: u64) -> Result<(), OpenError> {
    let failed = |error: knarr_base::DiskError| OpenError::Log(error.into());
    let (old, pages) = snapshot::read_file(disk, name)?;
    let machine = restore_machine(&pages, old.index, run_sequentially).map_err(OpenError::Malformed)?;
    let founder = &with_old_ids_reserved(founder, &machine);
    let snapshot = Snapshot { membership: founder.founders.clone(), ..old };
    let mut writer = SnapshotWriter::new(disk, &snapshot).map_err(failed)?;
    if skipped == 0 {
        pages.iter().try_for_each(|page| writer.write_page(page)).map_err(failed)?;
    } else {
        machine.skip_revisions(skipped);
        machine.write_pages(&machine.pin(), |page| writer.write_page(&page)).map_err(failed)?;
    }
    writer.finish().map_err(failed)?;
    identity::write(disk, founder).map_err(failed)?;
    disk.remove(name).and_then(|()| disk.sync_dir()).map_err(failed)
}
