//! An in-memory Raft member for tests. A test can make it lag behind, lose its leader, or change its term.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use knarr_base::{BoxFuture, Revision};
use parking_lot::Mutex;

use crate::machine::Machine;
use crate::memory::MemoryStore;
use crate::store::Store;
use crate::types::{Change, KeySpace, Lease, Op, Sink, Standing, StoreError, Txn, TxnOutcome};

/// A member for tests. A [`MemoryStore`] stands in for its group, and other writers may use that store too. This member
/// applies their writes only at its next barrier or transaction.
pub struct MemoryMember {
    group: Arc<MemoryStore>,
    own: Arc<MemoryStore>,
    state: Arc<Mutex<State>>,
}

struct State {
    /// The committed changes that this member has not applied yet. Each element holds the changes of one revision.
    behind: VecDeque<Vec<Change>>,
    standing: Standing,
    waiting: Vec<Waker>,
    /// The injected errors that the next transactions and barriers return.
    failures: VecDeque<StoreError>,
}

/// Records the group's commits.
struct CommitRecorder(Arc<Mutex<State>>);

impl Sink for CommitRecorder {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        if space == KeySpace::Cluster {
            self.0.lock().behind.push_back(changes.to_vec());
        }
    }
}

impl MemoryMember {
    /// A follower of `group`, which must still be empty.
    #[must_use]
    pub fn join(group: &Arc<MemoryStore>) -> Arc<Self> {
        let standing = Standing { leads: false, alone: false, ..group.standing() };
        let state = State { behind: VecDeque::new(), standing, waiting: Vec::new(), failures: VecDeque::new() };
        let state = Arc::new(Mutex::new(state));
        group.subscribe(Arc::new(CommitRecorder(Arc::clone(&state))));
        Arc::new(Self { group: Arc::clone(group), own: MemoryStore::new(), state })
    }

    /// Changes the state of this member. Requests wait while `Standing::serves` is false.
    pub fn update_status(&self, change: impl FnOnce(&mut Standing)) {
        let mut state = self.state.lock();
        change(&mut state.standing);
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Makes the next transaction or barrier fail.
    pub fn fail_next_request(&self, error: StoreError) {
        self.state.lock().failures.push_back(error);
    }

    /// Applies everything that the group has committed.
    fn catch_up(&self) -> Result<(), StoreError> {
        loop {
            let Some(changes) = self.state.lock().behind.pop_front() else { return Ok(()) };
            let then = changes.into_iter().map(|change| match change.record {
                Some(record) => Op::Put { key: change.key, value: record.value.clone(), lease: record.lease },
                None => Op::Delete { from: change.key, to: None },
            });
            let (compare, otherwise) = (Vec::new(), Vec::new());
            self.own.txn_now(Txn { space: KeySpace::Cluster, compare, then: then.collect(), otherwise })?;
        }
    }

    /// Calls `ready` now and after each change of the state. Resolves as soon as `ready` returns a value.
    fn wait_for<T: Send + 'static>(&self, ready: impl Fn(&mut State) -> Option<T> + Send + 'static) -> BoxFuture<T> {
        let state = Arc::clone(&self.state);
        Box::pin(poll_fn(move |cx| {
            let mut state = state.lock();
            match ready(&mut state) {
                Some(value) => Poll::Ready(value),
                None => {
                    state.waiting.push(cx.waker().clone());
                    Poll::Pending
                }
            }
        }))
    }

    /// Waits until this member serves, or returns the next error that `fail_next_request` injected.
    fn wait_for_leader(&self) -> BoxFuture<Result<(), StoreError>> {
        self.wait_for(|state| match state.failures.pop_front() {
            Some(error) => Some(Err(error)),
            None => state.standing.serves.then_some(Ok(())),
        })
    }

    fn clone_handle(&self) -> Self {
        Self { group: Arc::clone(&self.group), own: Arc::clone(&self.own), state: Arc::clone(&self.state) }
    }
}

impl Store for MemoryMember {
    fn machine(&self) -> &Machine {
        self.own.machine()
    }

    fn txn(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        let member = self.clone_handle();
        Box::pin(async move {
            member.wait_for_leader().await?;
            let outcome = member.group.txn_now(txn)?;
            member.catch_up()?;
            Ok(outcome)
        })
    }

    fn barrier(&self) -> BoxFuture<Result<Revision, StoreError>> {
        let member = self.clone_handle();
        Box::pin(async move {
            member.wait_for_leader().await?;
            member.catch_up()?;
            Ok(member.own.revision(KeySpace::Cluster))
        })
    }

    fn standing(&self) -> Standing {
        self.state.lock().standing
    }

    fn standing_after(&self, known: Standing) -> BoxFuture<Standing> {
        self.wait_for(move |state| (state.standing != known).then_some(state.standing))
    }

    fn compact(&self, space: KeySpace, revision: Revision) -> BoxFuture<Result<(), StoreError>> {
        self.own.compact(space, revision)
    }

    fn lease_grant(&self, lease: u64, seconds: i64) -> BoxFuture<Result<(), StoreError>> {
        self.group.lease_grant(lease, seconds)
    }

    fn lease_revoke(&self, lease: u64) -> BoxFuture<Result<(), StoreError>> {
        self.group.lease_revoke(lease)
    }

    fn lease_keep_alive(&self, lease: u64) -> BoxFuture<Result<i64, StoreError>> {
        self.group.lease_keep_alive(lease)
    }

    fn lease(&self, lease: u64) -> BoxFuture<Result<(Lease, u64), StoreError>> {
        self.group.lease(lease)
    }
}
