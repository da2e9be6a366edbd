//! A store that encrypts Secrets. Calls for other paths cost only a prefix check, and go straight to the inner store.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use knarr_base::{BoxFuture, Revision};
use knarr_store::{
    Change, Cmp, Compare, KeySpace, Lease, Machine, Op, OpResult, Page, Record, Sink, Standing, Store, StoreError, Txn,
    TxnOutcome, VisitHeld,
};
use parking_lot::RwLock;

use crate::keyring::{KEYRING, Keyring};
use crate::keys::{Error, Key, Keys, key_id_of_value};

/// The path prefix of Secrets.
pub const SECRETS: &[u8] = b"core/secrets/";
const SECRETS_END: &[u8] = b"core/secrets0";
const SPACE: KeySpace = KeySpace::Cluster;
/// The number of records read at a time. They are decrypted after the inner store's lock is released.
const PAGE_RECORDS: usize = 256;

/// A store that encrypts Secrets before writing them to `inner`, once the record [`KEYRING`] exists there. The value of
/// a Secret cannot be used in a [`Compare::Value`].
#[derive(Clone)]
pub struct EncryptedStore {
    inner: Arc<dyn Store>,
    cipher: Arc<Cipher>,
}

/// Holds the keys, and is shared with the sinks that decrypt changes. The inner store owns those sinks, so `inner` is a
/// weak reference to avoid a cycle.
struct Cipher {
    inner: Weak<dyn Store>,
    keys: RwLock<Keys>,
}

fn is_secret(space: KeySpace, key: &[u8]) -> bool {
    space == SPACE && key.starts_with(SECRETS)
}

fn range_includes_secrets(space: KeySpace, from: &[u8], to: &[u8]) -> bool {
    space == SPACE && from < SECRETS_END && (to.is_empty() || to > SECRETS)
}

fn accesses_secrets(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.otherwise).any(|op| match op {
        Op::Delete { from, to: Some(to) } | Op::Range { from, to: Some(to), .. } => {
            range_includes_secrets(txn.space, from, to)
        }
        Op::Put { key, .. } | Op::Add { key, .. } | Op::Delete { from: key, .. } | Op::Range { from: key, .. } => {
            is_secret(txn.space, key)
        }
    })
}

fn to_store_error(path: &[u8], error: &Error) -> StoreError {
    StoreError::External { message: format!("{}: {error}", String::from_utf8_lossy(path)) }
}

impl Cipher {
    /// Looks up a key among the known keys. If it is missing, tries to decrypt it from the keyring record.
    fn find_key(&self, id: &str) -> Option<Key> {
        if let Some(key) = self.keys.read().get(id) {
            return Some(key);
        }
        let keyring = self.inner.upgrade()?.get(SPACE, KEYRING, None).ok()??;
        let mut keys = self.keys.write();
        let received = Keyring::parse(&keyring.value).decrypt_current_key(&keys)?;
        keys.add(received);
        keys.get(id)
    }

    fn encrypt(&self, id: &str, path: &[u8], plain: &[u8]) -> Result<Bytes, StoreError> {
        self.find_key(id);
        self.keys.read().encrypt(id, path, plain).map(Bytes::from).map_err(|error| to_store_error(path, &error))
    }

    /// Decrypts a record of [`SPACE`]. An unencrypted record is returned unchanged.
    fn decrypt(&self, path: &[u8], record: &Arc<Record>) -> Result<Arc<Record>, StoreError> {
        let Some(id) = key_id_of_value(&record.value).filter(|_| path.starts_with(SECRETS)) else {
            return Ok(record.clone());
        };
        self.find_key(id);
        let value = self.keys.read().decrypt(path, &record.value).map_err(|error| to_store_error(path, &error))?;
        Ok(Arc::new(Record { value: value.into(), ..Record::clone(record) }))
    }

    fn decrypt_all(&self, records: &mut [(Bytes, Arc<Record>)]) -> Result<(), StoreError> {
        for (path, record) in records {
            *record = self.decrypt(path, record)?;
        }
        Ok(())
    }

    /// Decrypts a change for watchers. A version that cannot be decrypted is omitted silently; only reads report the
    /// error.
    fn decrypt_change(&self, change: &Change) -> Option<Change> {
        let decrypt = |record: &Option<Arc<Record>>| self.decrypt(&change.key, record.as_ref()?).ok();
        let (record, previous) = (decrypt(&change.record), decrypt(&change.previous));
        let (revision, key) = (change.revision, change.key.clone());
        (record.is_some() || previous.is_some()).then_some(Change { revision, key, record, previous })
    }

    /// Decrypts the results of a transaction. Fails only if the result of a read cannot be decrypted. If the result of
    /// a write cannot be decrypted, it is left encrypted, because the write is already committed.
    fn decrypt_results(&self, ops: &[Op], results: &mut [OpResult]) -> Result<(), StoreError> {
        let if_possible = |path: &[u8], record: &mut Arc<Record>| {
            if let Ok(plain) = self.decrypt(path, record) {
                *record = plain;
            }
        };
        for (op, result) in ops.iter().zip(results) {
            match (op, result) {
                (Op::Put { key, .. }, OpResult::Put { record, previous }) => {
                    std::iter::once(record).chain(previous).for_each(|record| if_possible(key, record));
                }
                (_, OpResult::Delete { deleted }) => {
                    deleted.iter_mut().for_each(|(path, record)| if_possible(path, record));
                }
                (_, OpResult::Range(page)) => self.decrypt_all(&mut page.records)?,
                (_, OpResult::Put { .. }) => {}
            }
        }
        Ok(())
    }
}

struct DecryptingSink {
    cipher: Arc<Cipher>,
    sink: Arc<dyn Sink>,
}

impl Sink for DecryptingSink {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        if !changes.iter().any(|change| is_secret(space, &change.key)) {
            return self.sink.changes(space, revision, changes);
        }
        let plain: Vec<Change> = changes.iter().filter_map(|change| self.cipher.decrypt_change(change)).collect();
        self.sink.changes(space, revision, &plain);
    }
}

impl EncryptedStore {
    /// Creates a store without keys.
    #[must_use]
    pub fn new(inner: Arc<dyn Store>) -> Self {
        let cipher = Arc::new(Cipher { inner: Arc::downgrade(&inner), keys: RwLock::default() });
        Self { inner, cipher }
    }

    /// Adds a key. Keys are never removed, because old versions in the history may need them.
    pub fn add_key(&self, key: Key) {
        self.cipher.keys.write().add(key);
    }

    /// Returns the key with this id. If the key was not added, tries to decrypt it from the keyring record.
    #[must_use]
    pub fn key(&self, id: &str) -> Option<Key> {
        self.cipher.find_key(id)
    }

    /// Decrypts a value that was stored at `path`. Returns None if its key is unknown.
    #[must_use]
    pub fn decrypt(&self, path: &[u8], record: Record) -> Option<Bytes> {
        self.cipher.decrypt(path, &Arc::new(record)).ok().map(|plain| plain.value.clone())
    }

    /// Whether a stored value is encrypted with a key other than the current one.
    #[must_use]
    pub fn has_retired_key(&self, value: &[u8]) -> bool {
        let is_current = |id| {
            let keyring = self.inner.get(SPACE, KEYRING, None).ok().flatten();
            keyring.is_some_and(|keyring| Keyring::parse(&keyring.value).current == id)
        };
        key_id_of_value(value).is_some_and(|id| !is_current(id))
    }

    /// Encodes the [`KEYRING`] record that activates `current`. A master that has one of the keys in `others` can
    /// decrypt `current` from the record.
    ///
    /// Errors: the system's random generator failed.
    pub fn encode_keyring(current: &Key, others: &[Key]) -> Result<Vec<u8>, StoreError> {
        Keyring::encode(current, others).map_err(|error| to_store_error(KEYRING, &error))
    }

    /// The number of Secrets by the id of their key; "" stands for those that are not encrypted.
    pub fn count_by_key(&self) -> Result<BTreeMap<String, u64>, StoreError> {
        let mut counts = BTreeMap::new();
        self.inner.visit(SPACE, SECRETS, SECRETS_END, None, &mut |_, record| {
            *counts.entry(key_id_of_value(&record.value).unwrap_or_default().to_owned()).or_default() += 1;
            true
        })?;
        Ok(counts)
    }

    /// Builds conditional transactions that rewrite up to `limit` Secrets not yet encrypted with the key `id`.
    ///
    /// Errors: a Secret cannot be decrypted.
    pub fn plan_rewrites(&self, id: &str, limit: usize) -> Result<Vec<Txn>, StoreError> {
        let mut stale = Vec::new();
        self.inner.visit(SPACE, SECRETS, SECRETS_END, None, &mut |path, record| {
            if key_id_of_value(&record.value) != Some(id) {
                stale.push((path.clone(), record.clone()));
            }
            stale.len() < limit
        })?;
        self.cipher.decrypt_all(&mut stale)?;
        let rewrite = |(key, record): (Bytes, Arc<Record>)| Txn {
            space: SPACE,
            compare: vec![Compare::ModRevision { key: key.clone(), op: Cmp::Equal, revision: record.mod_revision }],
            then: vec![Op::Put { key, value: record.value.clone(), lease: record.lease }],
            otherwise: Vec::new(),
        };
        Ok(stale.into_iter().map(rewrite).collect())
    }

    fn keyring_revision(&self) -> Result<Revision, StoreError> {
        Ok(self.inner.get(SPACE, KEYRING, None)?.map_or(Revision(0), |record| record.mod_revision))
    }

    /// Encrypts a transaction's Secrets, adds the condition that the keyring is unchanged, and starts the transaction.
    /// The condition keeps a lagging master from storing a Secret unencrypted or with a retired key. Also returns the
    /// keyring's revision.
    fn start_encrypted_txn(
        &self,
        txn: &Txn,
    ) -> Result<(BoxFuture<Result<TxnOutcome, StoreError>>, Revision), StoreError> {
        let keyring = self.inner.get(SPACE, KEYRING, None)?;
        let revision = keyring.as_ref().map_or(Revision(0), |record| record.mod_revision);
        let mut txn = txn.clone();
        if txn.otherwise.iter().any(|op| !matches!(op, Op::Range { .. })) {
            let message = "a transaction with Secrets cannot write when its conditions fail".to_owned();
            return Err(StoreError::External { message });
        }
        for op in &mut txn.then {
            if let (Op::Put { key, value, .. }, Some(keyring)) = (op, &keyring)
                && key.starts_with(SECRETS)
            {
                *value = self.cipher.encrypt(Keyring::parse(&keyring.value).current, key, value)?;
            }
        }
        txn.compare.push(Compare::ModRevision { key: Bytes::from_static(KEYRING), op: Cmp::Equal, revision });
        Ok((self.inner.txn(txn), revision))
    }

    fn run_encrypted_txn(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        let (store, mut attempt) = (self.clone(), self.start_encrypted_txn(&txn));
        Box::pin(async move {
            loop {
                let (running, keyring) = attempt?;
                let mut outcome = running.await?;
                if outcome.succeeded || store.keyring_revision()? == keyring {
                    let ops = if outcome.succeeded { &txn.then } else { &txn.otherwise };
                    store.cipher.decrypt_results(ops, &mut outcome.results)?;
                    return Ok(outcome);
                }
                attempt = store.start_encrypted_txn(&txn);
            }
        })
    }
}

impl Store for EncryptedStore {
    fn machine(&self) -> &Machine {
        self.inner.machine()
    }

    fn get(&self, space: KeySpace, key: &[u8], at: Option<Revision>) -> Result<Option<Arc<Record>>, StoreError> {
        match self.inner.get(space, key, at)? {
            Some(record) if is_secret(space, key) => self.cipher.decrypt(key, &record).map(Some),
            record => Ok(record),
        }
    }

    fn range(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        at: Option<Revision>,
        limit: usize,
    ) -> Result<(Page, Revision), StoreError> {
        let (mut page, revision) = self.inner.range(space, from, to, at, limit)?;
        if range_includes_secrets(space, from, to) {
            self.cipher.decrypt_all(&mut page.records)?;
        }
        Ok((page, revision))
    }

    fn visit_held(
        &self,
        space: KeySpace,
        from: &[u8],
        to: &[u8],
        mut at: Option<Revision>,
        visit: &mut VisitHeld<'_>,
    ) -> Result<Revision, StoreError> {
        if !range_includes_secrets(space, from, to) {
            return self.inner.visit_held(space, from, to, at, visit);
        }
        let mut from = from.to_vec();
        loop {
            let (page, revision) = self.inner.range(space, &from, to, at, PAGE_RECORDS)?;
            for (path, record) in &page.records {
                if !visit(path, &self.cipher.decrypt(path, record)?.into()) {
                    return Ok(revision);
                }
            }
            let Some((last, _)) = page.records.last().filter(|_| page.more) else { return Ok(revision) };
            (from, at) = ([&last[..], b"\0"].concat(), Some(revision));
        }
    }

    fn count(&self, space: KeySpace, from: &[u8], to: &[u8], at: Option<Revision>) -> Result<u64, StoreError> {
        self.inner.count(space, from, to, at)
    }

    fn txn(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        if accesses_secrets(&txn) { self.run_encrypted_txn(txn) } else { self.inner.txn(txn) }
    }

    fn txn_deferrable(&self, txn: Txn) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        if accesses_secrets(&txn) { self.run_encrypted_txn(txn) } else { self.inner.txn_deferrable(txn) }
    }

    fn barrier(&self) -> BoxFuture<Result<Revision, StoreError>> {
        self.inner.barrier()
    }

    fn subscribe(&self, sink: Arc<dyn Sink>) {
        self.inner.subscribe(Arc::new(DecryptingSink { cipher: self.cipher.clone(), sink }));
    }

    fn standing(&self) -> Standing {
        self.inner.standing()
    }

    fn standing_after(&self, known: Standing) -> BoxFuture<Standing> {
        self.inner.standing_after(known)
    }

    fn can_roll_back(&self) -> bool {
        self.inner.can_roll_back()
    }

    fn compact(&self, space: KeySpace, revision: Revision) -> BoxFuture<Result<(), StoreError>> {
        self.inner.compact(space, revision)
    }

    fn lease_grant(&self, lease: u64, seconds: i64) -> BoxFuture<Result<(), StoreError>> {
        self.inner.lease_grant(lease, seconds)
    }

    fn lease_revoke(&self, lease: u64) -> BoxFuture<Result<(), StoreError>> {
        self.inner.lease_revoke(lease)
    }

    fn lease_keep_alive(&self, lease: u64) -> BoxFuture<Result<i64, StoreError>> {
        self.inner.lease_keep_alive(lease)
    }

    fn lease(&self, lease: u64) -> BoxFuture<Result<(Lease, u64), StoreError>> {
        self.inner.lease(lease)
    }

    fn history_of(
        &self,
        space: KeySpace,
        revisions: (Revision, Revision),
        prefix: &[u8],
    ) -> Result<Vec<Change>, StoreError> {
        let changes = self.inner.history_of(space, revisions, prefix)?;
        if space != SPACE || !(SECRETS.starts_with(prefix) || prefix.starts_with(SECRETS)) {
            return Ok(changes);
        }
        Ok(changes.iter().filter_map(|change| self.cipher.decrypt_change(change)).collect())
    }
}
