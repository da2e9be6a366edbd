//! Transactions: their translation for etcd, and their results.
//!
//! Most transactions map to one etcd transaction with the same comparisons, which etcd evaluates. The results are read
//! from the state in memory, once that state has reached the response's revision.
//!
//! etcd has no operation that adds to a counter. So the new value is computed from the state in memory, and the
//! transaction compares the revisions of all keys that were read ([`TxnPlan::optimistic`]). If any of those keys has
//! changed, the value is computed again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{Revision, Term};
use knarr_store::{
    Change, Cmp, Compare, KeySpace, Machine, Op, OpResult, Page, StoreError, Txn, TxnOutcome, check_txn,
};
use tokio::time::{Instant, timeout};

use crate::api::{
    self, CompareResult, CompareTarget, KeyValue, RangeRequest, Request, RequestOp, Response, ResponseOp, TargetUnion,
    TxnRequest,
};
use crate::client::{CallError, revision_of, to_record};
use crate::layout::{KeyKind, Layout};
use crate::shared::Shared;

/// etcd's default for --max-txn-ops.
pub const OPS_MAX: usize = 128;
/// How long a transaction is retried after conflicts.
const RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the watch may need for a revision that etcd has already committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(8);

/// Executes a transaction in etcd, and waits until it is applied in memory.
pub async fn transact(shared: &Arc<Shared>, txn: Txn) -> Result<TxnOutcome, StoreError> {
    check_txn(&txn)?;
    let counters: Vec<&Bytes> = txn.then.iter().chain(&txn.otherwise).filter_map(counter_key).collect();
    // Serialize additions to the same counter, because concurrent additions would conflict.
    let _guards = shared.counters.lock(&counters).await;
    let is_direct = counters.is_empty()
        && !txn.otherwise.iter().any(is_write)
        && !txn.compare.iter().any(|compare| matches!(compare, Compare::CounterFits { .. }));
    let end = Instant::now() + RETRY_TIMEOUT;
    loop {
        let plan = if is_direct {
            TxnPlan::direct(&shared.layout, &txn)
        } else {
            TxnPlan::optimistic(&shared.layout, &shared.machine, &txn)?
        };
        let ops = plan.request.compare.len().max(plan.request.success.len());
        if ops > OPS_MAX {
            return Err(StoreError::TooManyOps { ops, ops_max: OPS_MAX });
        }
        let answer = shared.client.txn(plan.request).await.map_err(|failure| txn_error(failure, &txn))?;
        let revision = revision_of(answer.header.as_ref());
        if !answer.succeeded || !plan.writes {
            // Request a progress notification. If this revision changed no watched key, no event will report it.
            shared.request_progress(revision);
        }
        wait_until_applied(shared, revision).await?;
        if answer.succeeded {
            let ops = if plan.succeeds { &txn.then } else { &txn.otherwise };
            let results = collect_results(shared, txn.space, revision, ops, answer.responses)?;
            return Ok(TxnOutcome { revision, succeeded: plan.succeeds, results });
        }
        if let Some(term) = superseding_term(shared, &txn) {
            return Err(StoreError::Superseded { term });
        }
        // If nothing has changed since the plan was made, the caller's own conditions failed.
        if is_direct || plan.at == revision {
            let results = shared.machine.read(txn.space, &txn.otherwise, revision)?;
            return Ok(TxnOutcome { revision, succeeded: false, results });
        }
        if Instant::now() >= end {
            return Err(StoreError::NoLeader);
        }
    }
}

/// Waits until the state in memory includes `revision`, which etcd has committed.
async fn wait_until_applied(shared: &Shared, revision: Revision) -> Result<(), StoreError> {
    match timeout(APPLY_TIMEOUT, shared.progress.wait_for(revision)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(StoreError::Closed),
        Err(_) => Err(StoreError::OutcomeUnknown),
    }
}

fn txn_error(failure: CallError, txn: &Txn) -> StoreError {
    match failure.into() {
        StoreError::TooLarge { .. } => {
            let size = |op: &Op| if let Op::Put { key, value, .. } = op { key.len() + value.len() } else { 0 };
            let bytes = txn.then.iter().chain(&txn.otherwise).map(size).sum();
            StoreError::TooLarge { bytes, bytes_max: knarr_base::limits::TXN_BYTES_MAX }
        }
        StoreError::LeaseNotFound { .. } => {
            let lease = |op: &Op| if let Op::Put { lease, .. } = op { *lease } else { 0 };
            StoreError::LeaseNotFound { lease: txn.then.iter().chain(&txn.otherwise).map(lease).max().unwrap_or(0) }
        }
        other => other,
    }
}

/// Returns the current term if the transaction is fenced to a different term.
fn superseding_term(shared: &Shared, txn: &Txn) -> Option<Term> {
    let term = shared.term();
    let of_another = |compare: &Compare| matches!(compare, Compare::Term { term: of } if *of != term);
    txn.compare.iter().any(of_another).then_some(term)
}

fn is_write(op: &Op) -> bool {
    !matches!(op, Op::Range { .. })
}

fn counter_key(op: &Op) -> Option<&Bytes> {
    if let Op::Add { key, .. } = op { Some(key) } else { None }
}

/// A transaction for etcd.
struct TxnPlan {
    request: TxnRequest,
    /// Whether the request executes the branch `then`; false for `otherwise`.
    succeeds: bool,
    /// Whether the transaction's success creates a revision.
    writes: bool,
    /// The revision at which the plan read the state in memory; 0 if it read nothing.
    at: Revision,
}

impl TxnPlan {
    /// Translates comparisons and operations one to one.
    fn direct(layout: &Layout, txn: &Txn) -> Self {
        let compare = txn.compare.iter().flat_map(|compare| to_etcd_compares(layout, txn.space, compare)).collect();
        Self {
            request: build_request(layout, txn.space, compare, &txn.then, None),
            succeeds: true,
            writes: txn.then.iter().any(is_write),
            at: Revision(0),
        }
    }

    /// Evaluates the conditions in memory, and makes etcd compare the revision of every key that was read.
    fn optimistic(layout: &Layout, machine: &Machine, txn: &Txn) -> Result<Self, StoreError> {
        let at = machine.revision(txn.space);
        let succeeds = machine.evaluate_at(txn.space, &txn.compare, at)?;
        let ops = if succeeds { &txn.then } else { &txn.otherwise };
        let mut compare = Vec::new();
        let mut keys: BTreeSet<&Bytes> = ops.iter().filter_map(counter_key).collect();
        for condition in &txn.compare {
            match condition {
                Compare::Term { .. } => compare.extend(to_etcd_compares(layout, txn.space, condition)),
                // No comparison is needed: if the range has changed, no later write can make this condition true.
                Compare::Unchanged { .. } if !succeeds => {}
                Compare::Unchanged { .. } => compare.extend(to_etcd_compares(layout, txn.space, condition)),
                Compare::ModRevision { key, .. }
                | Compare::CreateRevision { key, .. }
                | Compare::Version { key, .. }
                | Compare::Value { key, .. }
                | Compare::Lease { key, .. }
                | Compare::CounterFits { key, .. } => {
                    keys.insert(key);
                }
            }
        }
        for key in keys {
            let revision = machine.get(txn.space, key, Some(at))?.map_or(Revision(0), |record| record.mod_revision);
            let same = Compare::ModRevision { key: key.clone(), op: Cmp::Equal, revision };
            compare.extend(to_etcd_compares(layout, txn.space, &same));
        }
        Ok(Self {
            request: build_request(layout, txn.space, compare, ops, Some((machine, at))),
            succeeds,
            writes: ops.iter().any(is_write),
            at,
        })
    }
}

fn to_etcd_compares(layout: &Layout, space: KeySpace, compare: &Compare) -> Vec<api::Compare> {
    let result = |op: &Cmp| match op {
        Cmp::Equal => CompareResult::Equal,
        Cmp::Greater => CompareResult::Greater,
        Cmp::Less => CompareResult::Less,
        Cmp::NotEqual => CompareResult::NotEqual,
    };
    let one = |key: &Bytes, op: &Cmp, target, value| {
        vec![api::Compare::new(layout.key(space, key), result(op), target, value)]
    };
    let mod_revision = |revision: &Revision| TargetUnion::ModRevision(revision.0.cast_signed());
    match compare {
        Compare::ModRevision { key, op, revision } => one(key, op, CompareTarget::Mod, mod_revision(revision)),
        Compare::CreateRevision { key, op, revision } => {
            one(key, op, CompareTarget::Create, TargetUnion::CreateRevision(revision.0.cast_signed()))
        }
        Compare::Version { key, op, version } => {
            one(key, op, CompareTarget::Version, TargetUnion::Version(version.cast_signed()))
        }
        Compare::Value { key, op, value } => one(key, op, CompareTarget::Value, TargetUnion::Value(value.clone())),
        Compare::Lease { key, op, lease } => {
            one(key, op, CompareTarget::Lease, TargetUnion::Lease(lease.cast_signed()))
        }
        Compare::Term { term } => vec![api::Compare::created_at(layout.leader_key(), term.0)],
        Compare::Unchanged { from, to, since } => {
            let before = |(key, range_end): (Bytes, Bytes)| api::Compare {
                range_end,
                ..api::Compare::new(key, CompareResult::Less, CompareTarget::Mod, mod_revision(&since.next()))
            };
            let (ranged, single) = layout.deletion_markers(space, from, to);
            vec![before(layout.range(space, from, to)), before(ranged), before((single, Bytes::new()))]
        }
        // `TxnPlan::optimistic` compares the counter's revision instead.
        Compare::CounterFits { .. } => Vec::new(),
    }
}

/// Builds one request from the operations. `counted` is the state and revision from which counters are read.
fn build_request(
    layout: &Layout,
    space: KeySpace,
    compare: Vec<api::Compare>,
    ops: &[Op],
    counted: Option<(&Machine, Revision)>,
) -> TxnRequest {
    let put = |key: &Bytes, value, lease: u64| RequestOp::put(layout.key(space, key), value, lease.cast_signed());
    let end = |from: &Bytes, to: &Option<Bytes>| match to {
        None => (layout.key(space, from), Bytes::new()),
        Some(to) => layout.range(space, from, to),
    };
    let mut success = Vec::with_capacity(ops.len() + 1);
    let mut deletions = BTreeSet::new();
    for op in ops {
        success.push(match op {
            Op::Put { key, value, lease } => put(key, value.clone(), *lease),
            Op::Add { key, add } => {
                let record = counted.and_then(|(machine, at)| machine.get(space, key, Some(at)).ok()?);
                let sum = knarr_store::counter_value(record.as_deref()).saturating_add(*add);
                put(key, sum.to_string().into(), 0)
            }
            Op::Delete { from, to } => {
                deletions.insert(layout.deletion_marker(space, from, to.is_some()));
                let (key, range_end) = end(from, to);
                RequestOp::delete(key, range_end)
            }
            Op::Range { from, to, limit } => {
                let (key, range_end) = end(from, to);
                let limit = i64::try_from(*limit).unwrap_or(0);
                let range = RangeRequest { key, range_end, limit, ..RangeRequest::default() };
                RequestOp { request: Some(Request::Range(range)) }
            }
        });
    }
    success.extend(deletions.into_iter().map(|marker| RequestOp::put(marker, Bytes::new(), 0)));
    TxnRequest { compare, success }
}

/// The results of `ops`, which etcd has executed in `revision`.
fn collect_results(
    shared: &Shared,
    space: KeySpace,
    revision: Revision,
    ops: &[Op],
    responses: Vec<ResponseOp>,
) -> Result<Vec<OpResult>, StoreError> {
    let changed = |response: &ResponseOp| match &response.response {
        Some(Response::Put(_)) => true,
        Some(Response::DeleteRange(response)) => response.deleted > 0,
        _ => false,
    };
    // Read the changes only if this transaction changed something. Otherwise the revision belongs to another
    // transaction.
    let changes = if responses.iter().take(ops.len()).any(changed) {
        shared.machine.history_with_prefix(space, (revision, revision), b"")?
    } else {
        Vec::new()
    };
    let written = |key: &Bytes| {
        let change = changes.iter().find(|change| change.key == *key)?;
        Some(OpResult::Put { record: change.record.clone()?, previous: change.previous.clone() })
    };
    let inside = |key: &Bytes, from: &Bytes, to: &Option<Bytes>| match to {
        None => key == from,
        Some(to) => key >= from && (to.is_empty() || key < to),
    };
    let deleted = |change: &Change| Some((change.key.clone(), change.previous.clone()?));
    let mut results = Vec::with_capacity(ops.len());
    for (op, response) in ops.iter().zip(responses) {
        results.push(match (op, response.response) {
            (Op::Put { key, .. } | Op::Add { key, .. }, _) => written(key).ok_or(StoreError::OutcomeUnknown)?,
            (Op::Delete { from, to }, Some(Response::DeleteRange(response))) if response.deleted > 0 => {
                let gone = changes.iter().filter(|change| change.record.is_none() && inside(&change.key, from, to));
                OpResult::Delete { deleted: gone.filter_map(deleted).collect() }
            }
            (Op::Delete { .. }, _) => OpResult::Delete { deleted: Vec::new() },
            (Op::Range { .. }, Some(Response::Range(response))) => {
                let own = |kv: KeyValue| match shared.layout.classify(&kv.key) {
                    KeyKind::Record(_, key) => Some((key, Arc::new(to_record(kv)))),
                    _ => None,
                };
                OpResult::Range(Page {
                    records: response.kvs.into_iter().filter_map(own).collect(),
                    more: response.more,
                    count: response.count.cast_unsigned(),
                })
            }
            (Op::Range { .. }, _) => OpResult::Range(Page::default()),
        });
    }
    Ok(results)
}
