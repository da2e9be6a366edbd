//! Tells cheaply whether a user may have lost a right. A feed asks before each event, and authorizes a subscription
//! again only if the answer is yes.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU32, Ordering};

use foldhash::fast::FixedState;

/// The number of counters that all nodes share. A node whose counter another node advances only repeats a check.
const STRIPES: usize = 1 << 16;

/// Counts the changes that can withdraw rights. Advance a counter *after* the authorizer has learned of the change.
pub struct Epochs {
    all: AtomicU32,
    nodes: Box<[AtomicU32]>,
}

/// The counter of one user.
#[derive(Clone, Copy)]
pub struct Stripe(u16);

impl Stripe {
    pub fn of_user(name: &str) -> Self {
        Self::of_node(name.strip_prefix("system:node:").unwrap_or_default())
    }

    fn of_node(name: &str) -> Self {
        Self(FixedState::default().hash_one(name) as u16)
    }
}

impl Default for Epochs {
    fn default() -> Self {
        Self { all: AtomicU32::new(0), nodes: (0..STRIPES).map(|_| AtomicU32::new(0)).collect() }
    }
}

impl Epochs {
    pub fn advance_all(&self) {
        self.all.fetch_add(1, Ordering::Release);
    }

    pub fn advance_node(&self, name: &str) {
        self.nodes[usize::from(Stripe::of_node(name).0)].fetch_add(1, Ordering::Release);
    }

    /// A number that changes whenever the user's rights may have changed. Read it *before* authorizing.
    pub fn current(&self, stripe: Stripe) -> u32 {
        self.all.load(Ordering::Acquire).wrapping_add(self.nodes[usize::from(stripe.0)].load(Ordering::Acquire))
    }
}
