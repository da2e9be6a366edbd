//! Lists, adds and removes members of the group. Any member can do this.

use std::time::Duration;

use knarr_base::{LogIndex, MemberId};
use knarr_raft::{Change, Identity, Member, Membership};
use knarr_replica::MemberStatus;
use knarr_store::{Store, StoreError};

use crate::store::LocalStore;

/// The timeout for a change of members, including an election.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval for polling whether a membership change is applied.
const CHANGE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why a change of members failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipError {
    #[error("there is already a member {name}, at {address}")]
    NameInUse { name: String, address: String },
    #[error("there is no member {id}")]
    Unknown { id: MemberId },
    #[error("it is the only voting member")]
    LastVoter,
    /// There is no leader, or the outcome is unknown.
    #[error(transparent)]
    Store(StoreError),
}

impl LocalStore {
    /// The group as this member knows it, and the state of its members.
    #[must_use]
    pub fn members(&self) -> (Membership, Vec<MemberStatus>) {
        let group = self.shared.group.lock();
        (group.membership.clone(), group.members.clone())
    }

    /// Whether the others have removed this member from the group.
    #[must_use]
    pub fn was_removed(&self) -> bool {
        let group = self.shared.group.lock();
        group.removed || group.membership.was_removed(self.shared.standing.borrow().member)
    }

    /// The last entry that this member has applied.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.shared.machine.applied()
    }

    /// A log entry that this member once confirmed but no longer has. A member that has lost an entry does not serve.
    #[must_use]
    pub fn lost_entry(&self) -> Option<LogIndex> {
        self.shared.group.lock().lost_entry
    }

    /// Asks another member to lead, if this member leads. [`Store::standing`] shows the result.
    pub fn step_down(&self) {
        self.shared.enqueue(|queue| queue.step_down = true);
    }

    /// Adds a member, which does not vote until it has caught up. Returns the identity that the new member needs to
    /// open its store. If a member with this name and address exists but does not vote yet, returns its identity again.
    ///
    /// Errors: [`MembershipError`]; [`MembershipError::Store`] if the outcome is unknown.
    pub async fn add_member(&self, name: &str, address: &str) -> Result<Identity, MembershipError> {
        let added =
            self.change_membership(|membership| match membership.members.iter().find(|member| member.name == name) {
                Some(member) if member.address == address && !member.voter => Ok(Err(member.id)),
                Some(member) => {
                    Err(MembershipError::NameInUse { name: name.to_owned(), address: member.address.clone() })
                }
                None => {
                    let id = MemberId(membership.last.0 + 1);
                    let (name, address) = (name.to_owned(), address.to_owned());
                    Ok(Ok(Change::Add(Member { id, name, address, voter: false })))
                }
            });
        let id = added.await?;
        Ok(Identity { id, founders: self.founders.clone() })
    }

    /// Removes a member permanently. A leader hands over leadership first.
    pub async fn remove_member(&self, id: MemberId) -> Result<(), MembershipError> {
        let existed = std::cell::Cell::new(false);
        let removed = self.change_membership(|membership| match membership.get(id) {
            None if existed.get() => Ok(Err(id)),
            None => Err(MembershipError::Unknown { id }),
            Some(_) if membership.voter_ids() == [id] => Err(MembershipError::LastVoter),
            Some(_) => {
                existed.set(true);
                Ok(Ok(Change::Remove(id)))
            }
        });
        removed.await.map(|_| ())
    }

    /// Repeatedly calls `wanted` and proposes the change that it returns. `wanted` ends the loop by returning a member
    /// id instead. The loop is needed because Raft drops a change while another change is in progress.
    async fn change_membership(
        &self,
        wanted: impl Fn(&Membership) -> Result<Result<Change, MemberId>, MembershipError>,
    ) -> Result<MemberId, MembershipError> {
        let end = tokio::time::Instant::now() + CHANGE_TIMEOUT;
        while tokio::time::Instant::now() < end {
            // Catch up with the leader first, because the local membership may be stale.
            self.barrier().await.map_err(MembershipError::Store)?;
            let membership = self.shared.group.lock().membership.clone();
            match wanted(&membership)? {
                Err(done) => return Ok(done),
                Ok(change) => self.shared.enqueue(|queue| queue.changes.push(change)),
            }
            tokio::time::sleep(CHANGE_POLL_INTERVAL).await;
        }
        Err(MembershipError::Store(StoreError::OutcomeUnknown))
    }
}
