//! A budget of which each user can hold only a share, so that some is left for the others.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub struct Shares {
    total: Arc<Semaphore>,
    share: u32,
    users: Mutex<HashMap<String, Weak<Semaphore>>>,
}

/// Units of a budget. Dropping it returns them.
pub struct Reservation {
    _share: OwnedSemaphorePermit,
    total: OwnedSemaphorePermit,
}

impl Reservation {
    pub fn units(&self) -> usize {
        self.total.num_permits()
    }
}

impl Shares {
    pub fn new(total: u32, share: u32) -> Self {
        Self { total: Arc::new(Semaphore::new(total as usize)), share, users: Mutex::default() }
    }

    /// Waits for units. More than a share are granted only while the user holds nothing else. The user's share comes
    /// first, so that the user's backlog does not queue in front of others.
    pub async fn reserve(&self, user: &str, units: u32) -> Reservation {
        let share = self.share_of(user).acquire_many_owned(units.min(self.share)).await;
        let total = self.total.clone().acquire_many_owned(units).await;
        Reservation { _share: share.expect("it is never closed"), total: total.expect("it is never closed") }
    }

    /// Like `reserve`; None instead of waiting.
    pub fn try_reserve(&self, user: &str, units: u32) -> Option<Reservation> {
        let share = self.share_of(user).try_acquire_many_owned(units.min(self.share)).ok()?;
        Some(Reservation { _share: share, total: self.total.clone().try_acquire_many_owned(units).ok()? })
    }

    pub fn available(&self) -> usize {
        self.total.available_permits()
    }

    fn share_of(&self, user: &str) -> Arc<Semaphore> {
        let mut users = self.users.lock();
        if let Some(share) = users.get(user).and_then(Weak::upgrade) {
            return share;
        }
        // Forget idle users before the table grows.
        if users.len() == users.capacity() {
            users.retain(|_, share| share.strong_count() > 0);
        }
        let share = Arc::new(Semaphore::new(self.share as usize));
        users.insert(user.to_owned(), Arc::downgrade(&share));
        share
    }
}
