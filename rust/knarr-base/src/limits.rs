//! The limits that bound memory and time, with units and reasons. Reaching one is a normal case with a defined
//! response.
//!
//! A limit of one parser or protocol is defined next to its code. docs/reference/limits.md lists every limit that
//! clients can reach. Some limits are passed to a crate in its `Options`. Simulations use smaller values for those, so
//! that rare paths run often.

// The build fails if the limits contradict each other.
const _: () = {
    // One sync must hold the largest possible entry: an almost full entry, to which the largest transaction is added.
    assert!(ENTRY_BYTES_MAX + TXN_BYTES_MAX <= SYNC_BYTES_MAX);
    assert!(SYNC_BYTES_MAX <= PROPOSAL_QUEUE_BYTES_MAX && SYNC_BYTES_MAX as u64 <= SEGMENT_BYTES);
    assert!(SYNC_BYTES_MAX <= ENTRY_CACHE_BYTES_MAX && ENTRY_CACHE_BYTES_MAX <= ENTRIES_FOR_RECEIVER_BYTES_MAX);
    assert!(FIRST_SEGMENT_BYTES <= SEGMENT_BYTES);
    assert!(FIRST_SEGMENT_BYTES.is_multiple_of(crate::disk::SECTOR_BYTES as u64));
    assert!(SEGMENT_BYTES.is_multiple_of(crate::disk::SECTOR_BYTES as u64));
    assert!(TXN_BYTES_MAX <= REQUEST_BODY_BYTES_MAX && TXN_BYTES_MAX < WATCH_RING_BYTES_MAX);
    // A watcher's last bookmark is always within the history.
    assert!((WATCH_BOOKMARK_SECONDS as u64) < WATCH_RING_AGE_SECONDS_MAX);
    assert!(WATCH_RING_AGE_SECONDS_MAX <= HISTORY_SECONDS && MAINTENANCE_SECONDS < HISTORY_SECONDS);
    // Losing a few heartbeats must not start an election. A request must outlast the longest election timeout plus one
    // retry.
    assert!(5 * HEARTBEAT_TICKS <= ELECTION_TICKS && STAGGER_TICKS < ELECTION_TICKS as u64);
    assert!(2 * ELECTION_TICKS as u64 <= SILENT_TICKS_MAX);
    assert!(2 * ELECTION_TICKS as u64 + RETRY_TICKS < REQUEST_TIMEOUT_TICKS);
};

/// Bytes of one encoded transaction. This is etcd's `--max-request-bytes`, so that knarr accepts and refuses the same
/// transactions, with the same message.
pub const TXN_BYTES_MAX: usize = 1_572_864;
/// Operations of one transaction, for each branch: 1,024. etcd's default is 128.
pub const TXN_OPS_MAX: usize = 1_024;
/// Bytes of proposals that wait for the Raft thread: one second of writing at full speed. Beyond this, writers wait.
pub const PROPOSAL_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Bytes of one Raft entry. Proposals are combined into an entry up to this size. Writing 1 MiB takes as long as a few
/// syncs, so a full entry adds little latency to its proposals.
pub const ENTRY_BYTES_MAX: usize = 1 << 20;
/// Maximum bytes written to the log per sync: four full entries.
pub const SYNC_BYTES_MAX: usize = 4 << 20;
/// Bytes of one log segment. The file is preallocated, so this is also the minimum size of a log.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// Bytes of the very first log segment. It is small, so that a new store need not wait until a large segment is filled
/// with zeros (on a slow disk, 0.45 s for 64 MiB, and 0.03 s for this size). The first large segment is created in the
/// background.
pub const FIRST_SEGMENT_BYTES: u64 = 4 << 20;
/// Bytes of applied entries kept in memory for members that lag behind. A member that lags further gets a snapshot.
pub const ENTRY_CACHE_BYTES_MAX: usize = 16 << 20;
/// Bytes of entries kept in memory while a member receives a snapshot, because the member needs them afterwards. This
/// covers one minute of writing at full speed. If the transfer takes longer, it starts again with a newer snapshot.
pub const ENTRIES_FOR_RECEIVER_BYTES_MAX: usize = 512 << 20;
/// The log must have grown by at least this many bytes before a snapshot is taken, even if the last one was small.
/// Otherwise a small store would write snapshots all the time.
pub const SNAPSHOT_LOG_BYTES_MIN: u64 = 64 << 20;
/// Before a snapshot is taken, the log must also have grown by this multiple of the last snapshot's size. A snapshot is
/// compressed to about a seventh, so reading and compressing all data costs several times what its file size suggests.
pub const SNAPSHOT_LOG_RATIO: u64 = 4;
/// Bytes of one page of a snapshot before compression. A page is read under one lock and has one checksum.
pub const SNAPSHOT_PAGE_BYTES: usize = 256 << 10;
/// Maximum keys that a range scan reads while it holds the lock. At 2 kB each, copying them takes about 50 us, which is
/// the longest that a writer waits for a reader.
pub const RANGE_KEYS_PER_LOCK: usize = 128;
/// Seconds of history that reads at a revision and resumed watches can rely on (Kubernetes'
/// `--etcd-compaction-interval`).
pub const HISTORY_SECONDS: u64 = 300;
/// Seconds between two checks of history, snapshots and leases.
pub const MAINTENANCE_SECONDS: u64 = 5;
/// Maximum bytes of superseded versions in memory. Beyond this, history is compacted early.
pub const HISTORY_BYTES_MAX: usize = 512 << 20;
/// Maximum number of consecutive delta-encoded versions of a key. Decoding takes about 5 us per version.
pub const DELTA_CHAIN_MAX: usize = 16;
/// Maximum bytes of live records in a key space. It caps the default quota, and is the quota of a standalone store.
pub const SPACE_BYTES_MAX: usize = 8 << 30;
/// Maximum number of leases in the store.
pub const STORE_LEASES_MAX: usize = 1 << 20;
/// Seconds between two comparisons of the state with its digest. A comparison takes 0.3 us per key, on a background
/// thread.
pub const AUDIT_SECONDS: u64 = 300;
/// The longest lease in seconds: etcd's limit.
pub const LEASE_SECONDS_MAX: i64 = 9_000_000_000;
/// Milliseconds between two syncs of the log while only deferrable writes (nodes' Lease renewals) are waiting.
pub const DEFERRED_SYNC_MS: u64 = 5;
/// Maximum number of one member's proposals that wait for their outcome.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = 1 << 16;

/// Bytes of a request's body. This is kube-apiserver's limit, so that knarr accepts and refuses the same bodies, with
/// the same message.
pub const REQUEST_BODY_BYTES_MAX: usize = 3 << 20;
/// Maximum bytes of large responses that clients have not read yet, enough for several lists of 100,000 pods. Beyond
/// this, lists wait and then get 429.
pub const UNREAD_RESPONSE_BYTES_MAX: usize = 1 << 30;
/// If a write's body or the stored object has more bytes than this, the write is processed outside the I/O threads.
/// Such a write takes about a millisecond, so switching threads adds little.
pub const INLINE_BYTES_MAX: usize = 32 << 10;
/// Maximum number of validation errors in one response. Further errors are only counted.
pub const CAUSES_MAX: usize = 1_000;
/// Maximum number of warnings in one response. Each warning is an HTTP header. Without a limit there could be very
/// many, because some rules warn about every pair of items.
pub const WARNINGS_MAX: usize = 256;
/// Maximum number of look-ups in the check that a user holds all rules of a role: about 0.1 s.
pub const ESCALATION_STEPS_MAX: usize = 5_000_000;

/// Bytes of history in the watch hub's ring of one resource.
pub const WATCH_RING_BYTES_MAX: usize = 64 << 20;
/// Bytes of protobuf messages cached between lists: about 40,000 pods.
pub const PROTOBUF_CACHE_BYTES_MAX: usize = 64 << 20;
/// Bytes in the cache of custom objects that a webhook has converted to another version: about 10,000 objects. The size
/// includes each object's stored form. Conversions without a webhook are not cached.
pub const CONVERSION_CACHE_BYTES_MAX: usize = 32 << 20;
/// Number of objects whose last update is cached to speed up the next update. A Lease takes about 600 bytes.
pub const CACHED_UPDATES_MAX: usize = 1 << 18;
/// Stored bytes of the objects that admission caches in parsed form: about 10,000 Namespaces and ServiceAccounts.
pub const PARSED_READS_BYTES_MAX: usize = 4 << 20;
/// Bytes of cached list responses, for all kinds: about 60,000 pods. Beyond this, lists are assembled each time.
pub const LIST_PIECES_BYTES_MAX: usize = 128 << 20;
/// Seconds that a list stays cached after its last request. A list that is requested less often is assembled each time.
pub const LIST_PIECES_SECONDS: u64 = 30;
/// Seconds after which the watch hub's ring drops its events. The store's own history covers the same time.
pub const WATCH_RING_AGE_SECONDS_MAX: u64 = 300;
/// Seconds between two bookmarks of a watcher (kube-apiserver's watch cache: about a minute).
pub const WATCH_BOOKMARK_SECONDS: u32 = 60;

/// Milliseconds of one tick of Raft. A group of one does not tick.
pub const TICK_MS: u64 = 50;
/// The minimum election timeout in ticks. Random jitter can double it, so it lasts one to two seconds.
pub const ELECTION_TICKS: usize = 20;
/// Ticks between heartbeats of a leader.
pub const HEARTBEAT_TICKS: usize = 2;
/// Ticks between the campaigns of successive voters after the leader disconnects, to avoid split votes.
pub const STAGGER_TICKS: u64 = 3;
/// Ticks after which a silent member counts as gone: three seconds. The goal is to stop sending clients to that member
/// within five seconds.
pub const SILENT_TICKS_MAX: u64 = 60;
/// Ticks that a write or a read waits for a leader: five seconds, enough for several elections. After that, the caller
/// learns that there is no leader, or that the outcome is unknown.
pub const REQUEST_TIMEOUT_TICKS: u64 = 100;
/// Ticks after which a follower sends its messages to the leader again, because some may have been lost.
pub const RETRY_TICKS: u64 = 10;
/// A learner is promoted only if it lags by at most this many entries: tens of milliseconds of writes.
pub const PROMOTION_LAG_MAX: u64 = 512;
/// Bytes of entries in one message to another member.
pub const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Messages to one member that may be in flight.
pub const MESSAGES_IN_FLIGHT_MAX: usize = 256;

/// Maximum search steps for one pod's devices, on all nodes. A step takes some 35 ns, so one search delays other pods
/// by up to about 0.15 s.
pub const DEVICE_SEARCH_STEPS_MAX: u64 = 4_000_000;
/// On each node, this many search steps do not count towards `DEVICE_SEARCH_STEPS_MAX`. So ordinary claims never reach
/// that limit, even in a large cluster.
pub const DEVICE_SEARCH_FREE_STEPS: u64 = 2_000;
/// Devices that are allocated for one pod at once: 16 full claims. The search recurses this deep.
pub const DEVICES_PER_POD_MAX: usize = 512;
/// The size of the cache of compiled device selectors, measured in compilation steps: thousands of ordinary selectors,
/// or 32 MB.
pub const DEVICE_SELECTOR_CACHE_STEPS_MAX: u64 = 8_000_000;
/// Maximum number of selector lists whose results are cached for each device. A result takes eight bytes.
pub const DEVICE_SELECTOR_RESULTS_MAX: usize = 8;
