//! Groups writes into the entries of the history, and picks the store key for each write's author record.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use aws_lc_rs::digest;
use bytes::Bytes;
use hashbrown::HashMap;
use knarr_base::Instant;
use parking_lot::Mutex;

use crate::author::{AUTHORS, Author, stable_hash};

/// Without a session header, writes by the same user and program share one history entry. A pause this long ends it.
const BURST_PAUSE: Duration = Duration::from_secs(3);
const BURST_DURATION_MAX: Duration = Duration::from_secs(60);
/// The maximum number of remembered bursts. A limit is needed because a client can invent any number of program names.
const BURSTS_MAX: usize = 10_000;

/// A series of writes in quick succession, by the same user and program.
struct Burst {
    entry: u64,
    first: Instant,
    last: Instant,
}

impl Burst {
    fn has_ended(&self, now: Instant) -> bool {
        now.since(self.last) >= BURST_PAUSE || now.since(self.first) >= BURST_DURATION_MAX
    }
}

/// The state that the machinery needs to record the author of each write.
pub(crate) struct Authors {
    pub is_on: AtomicBool,
    keys: Vec<Bytes>,
    next_key: AtomicU8,
    bursts: Mutex<HashMap<u64, Burst>>,
}

impl Authors {
    pub fn new() -> Self {
        let key = |number: u8| Bytes::from([AUTHORS, format!("{number:02}").as_bytes()].concat());
        Self {
            is_on: false.into(),
            keys: (0..32).map(key).collect(),
            next_key: AtomicU8::new(0),
            bursts: Mutex::default(),
        }
    }

    pub fn next_key(&self) -> Bytes {
        self.keys[usize::from(self.next_key.fetch_add(1, Ordering::Relaxed)) % self.keys.len()].clone()
    }

    /// Returns the hash that identifies the history entry to which a write belongs.
    pub fn entry(&self, author: &Author<'_>, session: &str, now: Instant) -> u64 {
        if !session.is_empty() {
            return session_hash(author.user, session);
        }
        let sender = stable_hash(&[author.user.as_bytes(), author.program.as_bytes()]);
        let mut bursts = self.bursts.lock();
        if let Some(burst) = bursts.get_mut(&sender).filter(|burst| !burst.has_ended(now)) {
            burst.last = now;
            return burst.entry;
        }
        let entry = session_hash(author.user, &format!("{sender} {} {}", author.time.0, now.0));
        if bursts.len() < BURSTS_MAX {
            bursts.insert(sender, Burst { entry, first: now, last: now });
        }
        entry
    }

    pub fn forget_ended_bursts(&self, now: Instant) {
        self.bursts.lock().retain(|_, burst| !burst.has_ended(now));
    }
}

/// Hashes a user and a session id. The hash is SHA-256 because the client chooses the session id, and must not be able
/// to find an id that collides with another user's entry.
fn session_hash(user: &str, session: &str) -> u64 {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in [&(user.len() as u64).to_le_bytes()[..], user.as_bytes(), session.as_bytes()] {
        context.update(part);
    }
    context.finish().as_ref().first_chunk().copied().map_or(0, u64::from_le_bytes)
}
