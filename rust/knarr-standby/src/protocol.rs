//! The hold: a request in which a node states a master's role, and whose response is a stream of lines.
//!
//! ```text
//!   GET /knarr/v1/standby?role=standby&peer=2
//!
//!   ready lease=30 spread=60000                 the status: at once, and after each change
//!   ready lease=30 spread=60000 lost=2
//!   move                                        the call; at most once
//! ```
//!
//! To change the role, a node opens a new hold and then closes the old one. It ignores lines and fields that it does
//! not know, so that later masters can add some.

use std::fmt;
use std::time::Duration;

pub const PATH: &str = "/knarr/v1/standby";

/// Up to this many nodes, the masters can take all moves and handshakes at once.
const NODES_AT_ONCE: u64 = 100;
/// A lost master costs two of three nodes a handshake, which takes a master about a millisecond.
const SPREAD_PER_NODE: Duration = Duration::from_millis(5);
/// Limits how long a node is without a standby.
const SPREAD_MAX: Duration = Duration::from_secs(60);

/// The id of a master in its group.
pub type Member = u64;

/// The period over which the nodes of a cluster spread new connections. Zero means that nothing needs pacing.
#[must_use]
pub fn spread_for(nodes: u64) -> Duration {
    if nodes <= NODES_AT_ONCE {
        return Duration::ZERO;
    }
    SPREAD_PER_NODE.saturating_mul(u32::try_from(nodes).unwrap_or(u32::MAX)).min(SPREAD_MAX)
}

/// What a master is to a node. The member is the node's primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Primary,
    /// The master calls the node if the primary is lost or leaves.
    Standby(Member),
    /// A standby that the node prefers to its primary. The master also calls the node when it has time.
    Preferred(Member),
    /// A standby that the node needs, because the node cannot use its primary. The master calls the node in its turn.
    Needed(Member),
}

impl Role {
    /// The node's primary, if that is another master.
    #[must_use]
    pub fn peer(self) -> Option<Member> {
        match self {
            Self::Primary => None,
            Self::Standby(peer) | Self::Preferred(peer) | Self::Needed(peer) => Some(peer),
        }
    }

    /// The query of a hold.
    #[must_use]
    pub fn to_query(self) -> String {
        match self {
            Self::Primary => "role=primary".to_owned(),
            Self::Standby(peer) => format!("role=standby&peer={peer}"),
            Self::Preferred(peer) => format!("role=preferred&peer={peer}"),
            Self::Needed(peer) => format!("role=needed&peer={peer}"),
        }
    }

    /// Reads the values of a hold's query. Returns None if they are invalid.
    #[must_use]
    pub fn parse(role: &str, peer: &str) -> Option<Self> {
        match role {
            "primary" => Some(Self::Primary),
            "standby" => peer.parse().ok().map(Self::Standby),
            "preferred" => peer.parse().ok().map(Self::Preferred),
            "needed" => peer.parse().ok().map(Self::Needed),
            _ => None,
        }
    }
}

/// Whether a master serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    Ready,
    #[default]
    Unready,
    /// The master still serves, but is about to stop.
    Leaving,
}

/// What a master tells its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub state: State,
    pub lease_interval_seconds: Option<u32>,
    /// The result of [`spread_for`].
    pub spread: Duration,
    /// The other masters that are silent, gone or not ready.
    pub lost: Vec<Member>,
    /// The other masters that are about to stop.
    pub leaving: Vec<Member>,
}

impl Status {
    /// Whether nodes should leave this other master.
    #[must_use]
    pub fn warns_of(&self, peer: Member) -> bool {
        self.lost.contains(&peer) || self.leaving.contains(&peer)
    }
}

/// A line in the response to a hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    Status(Status),
    Call,
}

impl Notice {
    /// Reads a line without its end. Returns None for an unknown line.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let state = match words.next()? {
            "move" => return Some(Self::Call),
            "ready" => State::Ready,
            "unready" => State::Unready,
            "leaving" => State::Leaving,
            _ => return None,
        };
        let mut status = Status { state, ..Status::default() };
        let members = |text: &str| text.split(',').filter_map(|member| member.parse().ok()).collect();
        for (name, value) in words.filter_map(|word| word.split_once('=')) {
            match name {
                "lease" => status.lease_interval_seconds = value.parse().ok(),
                "spread" => status.spread = Duration::from_millis(value.parse().unwrap_or(0)).min(SPREAD_MAX),
                "lost" => status.lost = members(value),
                "leaving" => status.leaving = members(value),
                _ => {}
            }
        }
        Some(Self::Status(status))
    }
}

/// Writes the line with its end.
impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Status(status) = self else { return writeln!(f, "move") };
        f.write_str(match status.state {
            State::Ready => "ready",
            State::Unready => "unready",
            State::Leaving => "leaving",
        })?;
        if let Some(seconds) = status.lease_interval_seconds {
            write!(f, " lease={seconds}")?;
        }
        write!(f, " spread={}", status.spread.as_millis())?;
        for (name, members) in [("lost", &status.lost), ("leaving", &status.leaving)] {
            if !members.is_empty() {
                write!(f, " {name}={}", members.iter().map(Member::to_string).collect::<Vec<_>>().join(","))?;
            }
        }
        writeln!(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_are_read_as_they_were_written() {
        let status = Status {
            state: State::Ready,
            lease_interval_seconds: Some(30),
            spread: SPREAD_MAX,
            lost: vec![2, u64::MAX],
            leaving: vec![5],
        };
        let line = Notice::Status(status.clone()).to_string();
        assert_eq!(line, "ready lease=30 spread=60000 lost=2,18446744073709551615 leaving=5\n");
        for notice in [Notice::Status(status), Notice::Status(Status::default()), Notice::Call] {
            assert_eq!(Notice::parse(notice.to_string().trim_end()), Some(notice));
        }
    }

    #[test]
    fn unknown_lines_and_fields_are_ignored_and_the_spread_is_limited() {
        assert_eq!(Notice::parse("dance now"), None);
        let expected = Status { state: State::Leaving, spread: SPREAD_MAX, ..Status::default() };
        assert_eq!(Notice::parse("leaving new=1 odd spread=99999999 lost=x"), Some(Notice::Status(expected)));
    }

    #[test]
    fn only_a_primary_needs_no_peer() {
        assert_eq!(Role::parse("primary", ""), Some(Role::Primary));
        assert_eq!(Role::parse("needed", "7"), Some(Role::Needed(7)));
        assert_eq!([Role::parse("standby", ""), Role::parse("standby", "-1"), Role::parse("", "1")], [None; 3]);
    }

    #[test]
    fn the_spread_grows_with_the_cluster_up_to_a_minute() {
        assert_eq!([100, 1_000, 20_000, u64::MAX].map(|nodes| spread_for(nodes).as_secs()), [0, 5, 60, 60]);
    }
}
