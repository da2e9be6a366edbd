//! The current addresses of members that have moved.
//!
//! A new address has to be committed like any change, but the members must reach each other before they can commit. So
//! the committed address can be overridden in two ways. A member announces its address when it connects, and addresses
//! can be configured at startup (`Options::addresses`).

use std::collections::BTreeMap;

use knarr_base::MemberId;
use knarr_raft::{Change, Member, Membership};

struct AddressOverride {
    address: String,
    /// The committed address that `address` overrides. Set if `address` was configured at startup, and None if the
    /// member announced `address` itself. A configured address may be mistyped, so it is never committed. The override
    /// is dropped when the committed address changes.
    replaces: Option<String>,
}

/// The members whose address differs from that in the membership.
#[derive(Default)]
pub(crate) struct AddressOverrides(BTreeMap<MemberId, AddressOverride>);

impl AddressOverrides {
    /// Creates overrides from `given`, which maps members' names to the addresses configured at startup.
    pub fn new(membership: &Membership, given: &BTreeMap<String, String>) -> Self {
        let moved = |member: &Member| {
            let address = given.get(&member.name).filter(|address| **address != member.address)?.clone();
            Some((member.id, AddressOverride { address, replaces: Some(member.address.clone()) }))
        };
        Self(membership.members.iter().filter_map(moved).collect())
    }

    /// The address at which a member is reached.
    pub fn resolve<'a>(&'a self, member: &'a Member) -> &'a str {
        self.0.get(&member.id).map_or(&member.address, |moved| &moved.address)
    }

    /// Records the address that a member announced.
    pub fn announce(&mut self, id: MemberId, address: &str) {
        self.0.insert(id, AddressOverride { address: address.to_owned(), replaces: None });
    }

    /// Drops the overrides that the membership has made obsolete.
    pub fn prune(&mut self, membership: &Membership) {
        self.0.retain(|id, moved| match membership.get(*id) {
            Some(member) => {
                member.address != moved.address && moved.replaces.as_ref().is_none_or(|old| *old == member.address)
            }
            None => !membership.was_removed(*id),
        });
    }

    /// The next change that commits a new address. A learner's address is committed only after its promotion.
    pub fn next_change(&self, membership: &Membership) -> Option<Change> {
        self.0.iter().filter(|(_, moved)| moved.replaces.is_none()).find_map(|(id, moved)| {
            let member = membership.get(*id).filter(|member| member.voter && member.address != moved.address)?;
            Some(Change::Update(Member { address: moved.address.clone(), ..member.clone() }))
        })
    }
}
