//! One complete member of a replicated store, without threads: a member of a Raft group, and the state that results
//! from its entries.
//!
//! Knows: proposals that survive a change of leader, linearizable reads, who leads, when a learner may vote, the
//! feature level. Does not know: sockets, files, time. `knarr-io` runs it in real processes, `knarr-sim` in simulated
//! ones. Start reading at [`Replica`].

mod proposals;
mod reads;
mod recovery;
mod replica;

pub use recovery::{create_from_snapshot, recover};
pub use replica::{
    FatalError, MemberStatus, OpenError, Options, Replica, ReplicaOutput, supported_level, write_snapshot,
};

/// The highest feature level that this build understands. A new format is not written to the log or to a snapshot until
/// the members have agreed on the level that introduced it.
///
/// | level | brought                                                                                          |
/// | ---   | ---                                                                                              |
/// | 1     | levels                                                                                           |
/// | 2     | comparisons of a range; counters                                                                 |
/// | 3     | stored objects say the version of their kind                                                     |
/// | 4     | [`knarr_store::LEVEL_PACKED`]: snapshots contain old versions as they are packed in memory       |
/// | 5     | masters have certificates of the Raft CA, and stop trusting the cluster's CA on the Raft port;    |
/// |       | [`knarr_store::LEVEL_ENCRYPTION`]: Secrets may be encrypted                                      |
/// | 6     | the kinds and fields that release 0.4 added                                                      |
/// | 7     | nodes may renew their Leases less often than every ten seconds                                   |
pub const LEVEL: u32 = knarr_store::LEVEL_LATEST;
