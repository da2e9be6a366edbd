//! What a master's response to `/readyz` says.
//!
//! A recovery or a restore starts a new group of masters under the same CA, so certificates cannot tell two groups
//! apart. A master therefore names its group in a header.

use crate::protocol::{Member, State};

/// The names of knarr's own headers in a response to `/readyz`.
pub mod header {
    /// The master's group and member id, as ID/RECOVERIES/FOUNDED/MEMBER.
    pub const GROUP: &str = "knarr-group";
    /// The seconds between two renewals of a node's Lease.
    pub const LEASE_INTERVAL: &str = "knarr-lease-interval";
    /// Present if the master is not ready only because it is about to stop. Requests in progress may then finish.
    pub const LEAVING: &str = "knarr-leaving";
    /// The seconds between two requests for `/readyz` of a host that has no hold.
    pub const POLL_FACTOR: &str = "knarr-poll-factor";
}

/// A group of masters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub id: String,
    /// The number of recoveries and restores that preceded this group.
    pub recoveries: u64,
    /// Orders groups: a successor has a greater value than its predecessors. 0 for a cluster's first group.
    pub founded: u64,
}

impl Group {
    /// Whether a host in this group may use a master in `other`. `other` is None if the master names no group. Only
    /// hosts in the cluster's first group accept such a master.
    #[must_use]
    pub fn admits(&self, other: Option<&Self>) -> bool {
        other.map_or(self.founded == 0, |other| other.id == self.id || other.founded > self.founded)
    }
}

/// A master's response to `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub ready: bool,
    pub is_leaving: bool,
    /// The master's group and member id.
    pub member: Option<(Group, Member)>,
    pub lease_interval_seconds: Option<u32>,
    pub poll_seconds: Option<u32>,
}

impl Readiness {
    #[must_use]
    pub fn state(&self) -> State {
        match self {
            Self { ready: true, .. } => State::Ready,
            Self { is_leaving: true, .. } => State::Leaving,
            _ => State::Unready,
        }
    }

    /// Reads a response. `value_of` returns the value of a header.
    pub fn parse<'a>(ready: bool, value_of: impl Fn(&'static str) -> Option<&'a str>) -> Self {
        let number = |name| value_of(name)?.parse().ok();
        Self {
            ready,
            is_leaving: value_of(header::LEAVING).is_some(),
            member: value_of(header::GROUP).and_then(parse_member),
            lease_interval_seconds: number(header::LEASE_INTERVAL),
            poll_seconds: number(header::POLL_FACTOR),
        }
    }
}

/// Reads ID/RECOVERIES/FOUNDED/MEMBER. Later releases may append fields.
fn parse_member(text: &str) -> Option<(Group, Member)> {
    let mut fields = text.split('/');
    let id = fields.next()?.to_owned();
    let mut number = || fields.next()?.parse().ok();
    Some((Group { id, recoveries: number()?, founded: number()? }, number()?))
}
