//! Resource pools in which callers wait for free units. [`FairSharePool`] caps each user's share of a pool, so that
//! units are left for other users.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Awaits `turn`. Returns None if `progress` stays unchanged for the duration `wait`.
pub async fn wait_unless_stalled<T>(
    wait: Duration,
    progress: impl Fn() -> u64,
    turn: impl Future<Output = T>,
) -> Option<T> {
    let mut turn = std::pin::pin!(turn);
    loop {
        let before = progress();
        match tokio::time::timeout(wait, &mut turn).await {
            Ok(granted) => return Some(granted),
            Err(_) if progress() == before => return None,
            Err(_) => {}
        }
    }
}

/// Removes the unused entries if the table is at its capacity.
pub fn prune_if_full<K: Eq + Hash, V>(table: &mut HashMap<K, V, impl BuildHasher>, is_used: impl Fn(&V) -> bool) {
    if table.len() == table.capacity() {
        table.retain(|_, value| is_used(value));
        table.reserve(table.len());
    }
}

/// A pool of units, granted first come, first served.
pub struct Pool {
    size: u32,
    free: Semaphore,
    progress: AtomicU64,
}

/// Units taken from a pool. They are returned on drop.
pub struct PoolPermit {
    pool: Arc<Pool>,
    count: u32,
}

impl PoolPermit {
    fn record_progress(&self) {
        self.pool.progress.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        self.record_progress();
        self.pool.free.add_permits(self.count as usize);
    }
}

impl Pool {
    pub fn new(size: u32) -> Arc<Self> {
        Arc::new(Self { size, free: Semaphore::new(size as usize), progress: AtomicU64::new(0) })
    }

    pub fn size(&self) -> u32 {
        self.size
    }

    /// Waits for `count` units, capped at the pool's size.
    pub async fn take(self: &Arc<Self>, count: u32) -> PoolPermit {
        let count = count.min(self.size);
        self.free.acquire_many(count).await.expect("it is never closed").forget();
        PoolPermit { pool: self.clone(), count }
    }

    /// Like `take`; None instead of waiting.
    pub fn try_take(self: &Arc<Self>, count: u32) -> Option<PoolPermit> {
        let count = count.min(self.size);
        self.free.try_acquire_many(count).ok()?.forget();
        Some(PoolPermit { pool: self.clone(), count })
    }

    /// Like `take`; None if the holders of the units make no progress for the time `wait`.
    pub async fn take_unless_stalled(self: &Arc<Self>, count: u32, wait: Duration) -> Option<PoolPermit> {
        wait_unless_stalled(wait, || self.progress.load(Ordering::Relaxed), self.take(count)).await
    }
}

/// Returns the name that a user's usage is charged to. ServiceAccounts are grouped by namespace, so that creating more
/// of them gains nothing. Accounts in kube-system are charged individually.
pub fn tenant_key(user: &str) -> &str {
    const PREFIX: &str = "system:serviceaccount:";
    match user.strip_prefix(PREFIX).and_then(|rest| rest.split_once(':')) {
        None | Some(("kube-system", _)) => user,
        Some((namespace, _)) => &user[..=PREFIX.len() + namespace.len()],
    }
}

pub struct FairSharePool {
    total: Arc<Pool>,
    share: u32,
    users: Mutex<HashMap<String, Weak<Pool>>>,
}

/// Units reserved from both a user's share and the total. They are returned on drop.
pub struct Reservation {
    share: PoolPermit,
    total: PoolPermit,
}

impl Reservation {
    pub fn units(&self) -> usize {
        self.total.count as usize
    }

    /// Tells waiters that the holder is making progress.
    pub fn report_progress(&self) {
        self.share.record_progress();
        self.total.record_progress();
    }
}

impl FairSharePool {
    pub fn new(total: u32, share: u32) -> Self {
        Self { total: Pool::new(total), share, users: Mutex::default() }
    }

    /// Waits for units from the user's share first, so that one user's backlog cannot block the common pool. A request
    /// larger than the share takes the whole share.
    pub async fn reserve(&self, user: &str, units: u32) -> Reservation {
        Reservation { share: self.share_of(user).take(units).await, total: self.total.take(units).await }
    }

    /// Like `reserve`; None if the holders make no progress for the time `wait`.
    pub async fn reserve_unless_stalled(&self, user: &str, units: u32, wait: Duration) -> Option<Reservation> {
        let share = self.share_of(user).take_unless_stalled(units, wait).await?;
        Some(Reservation { share, total: self.total.take_unless_stalled(units, wait).await? })
    }

    /// Like `reserve`; None instead of waiting.
    pub fn try_reserve(&self, user: &str, units: u32) -> Option<Reservation> {
        Some(Reservation { share: self.share_of(user).try_take(units)?, total: self.total.try_take(units)? })
    }

    pub fn available(&self) -> usize {
        self.total.free.available_permits()
    }

    fn share_of(&self, user: &str) -> Arc<Pool> {
        let user = tenant_key(user);
        let mut users = self.users.lock();
        if let Some(share) = users.get(user).and_then(Weak::upgrade) {
            return share;
        }
        prune_if_full(&mut users, |share| share.strong_count() > 0);
        let share = Pool::new(self.share);
        users.insert(user.to_owned(), Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn the_service_accounts_of_a_namespace_have_one_share() {
        let shares = FairSharePool::new(10, 1);
        let accounts = ["team:a", "team:b", "team-2:a", "kube-system:a", "kube-system:b"];
        let held = accounts.map(|account| shares.try_reserve(&format!("system:serviceaccount:{account}"), 1));
        assert_eq!(held.each_ref().map(Option::is_some), [true, false, true, true, true]);
    }

    #[tokio::test]
    async fn a_request_waits_only_while_the_queue_moves() {
        let looks = Cell::new(0);
        let progress = || looks.replace(looks.get() + 1).min(6);
        assert_eq!(wait_unless_stalled(Duration::from_millis(1), progress, std::future::pending::<()>()).await, None);
        assert_eq!(looks.get(), 8, "three waits with progress, and one without");
    }
}
