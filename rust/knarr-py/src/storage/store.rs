//! `_core.Store`: the durable store under the other parts of the core. It is either embedded, or an external etcd.
//! This module only converts values. Every call that may wait for a disk or a network releases the GIL.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use knarr_base::{LogIndex, MemberId, Revision};
use knarr_encryption::{EncryptedStore, KEYRING};
use knarr_etcd::EtcdStore;
use knarr_io::members::{self, TlsFiles};
use knarr_io::{LocalStore, Options, SystemClock};
use knarr_raft::{Checkpoint, Identity};
use knarr_store::{KeySpace, Store as _, StoreLimits};
use pyo3::exceptions::{PyOSError, PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

use crate::errors::os_error;
use crate::runtime::{block_on, runtime};

/// A member's store. Create it with `Store.open(path)` or `Store.connect(...)`. `close()` closes it for all its users.
#[pyclass(frozen, module = "knarr._core")]
pub struct Store {
    inner: Backend,
    encrypted: OnceLock<Arc<EncryptedStore>>,
}

enum Backend {
    Embedded(Arc<LocalStore>),
    Etcd(Arc<EtcdStore>),
}

impl Store {
    /// Returns the store that other bindings use. After [`Store::encrypt`], it encrypts and decrypts Secrets.
    pub(crate) fn inner(&self) -> Arc<dyn knarr_store::Store> {
        match self.encrypted.get() {
            Some(store) => store.clone(),
            None => self.raw(),
        }
    }

    pub(crate) fn encrypt(&self) -> Arc<EncryptedStore> {
        self.encrypted.get_or_init(|| Arc::new(EncryptedStore::new(self.raw()))).clone()
    }

    pub(crate) fn encryption(&self) -> Option<Arc<EncryptedStore>> {
        self.encrypted.get().cloned()
    }

    /// Returns the store without the encryption layer.
    pub(crate) fn raw(&self) -> Arc<dyn knarr_store::Store> {
        match &self.inner {
            Backend::Embedded(store) => store.clone(),
            Backend::Etcd(store) => store.clone(),
        }
    }

    pub(crate) fn set_bounds(&self, bounds: StoreLimits) {
        match &self.inner {
            Backend::Embedded(store) => store.set_limits(bounds),
            Backend::Etcd(store) => store.set_history_bytes_max(bounds.history_bytes_max),
        }
    }

    /// Returns the embedded store. Fails with an external etcd.
    fn embedded(&self) -> PyResult<&Arc<LocalStore>> {
        match &self.inner {
            Backend::Embedded(store) => Ok(store),
            Backend::Etcd(_) => {
                Err(PyValueError::new_err("the masters of a cluster on etcd join and leave by themselves"))
            }
        }
    }
}

#[derive(IntoPyObject)]
struct MemberFields {
    id: u64,
    name: String,
    address: String,
    voter: bool,
    leads: bool,
    /// Whether the member has responded recently.
    heard: bool,
    /// How many log entries the member is behind; None unless the local member is the leader.
    lag: Option<u64>,
    /// The highest feature level that the member supports; None while it is not connected.
    level: Option<u32>,
}

fn parse_etcd_options(etcd: &Bound<'_, PyDict>) -> PyResult<knarr_etcd::Options> {
    let item = |name: &str| {
        let missing = || PyValueError::new_err(format!("etcd lacks {name:?}"));
        etcd.get_item(name)?.ok_or_else(missing)
    };
    let text = |name: &str| item(name)?.extract::<String>();
    let members: Vec<String> = item("members")?.extract()?;
    let tls: Option<(PathBuf, Option<(PathBuf, PathBuf)>)> = item("tls")?.extract()?;
    let (prefix, cluster, name, address) = (text("prefix")?, text("cluster")?, text("name")?, text("address")?);
    let options = knarr_etcd::Options::new(members, &prefix, &cluster, (&name, &address), Arc::new(SystemClock));
    let known = item("known")?.extract()?;
    Ok(knarr_etcd::Options {
        must_exist: known,
        level: etcd.get_item("level")?.map(|level| level.extract::<u32>()).transpose()?.unwrap_or(options.level),
        tls: tls.map(|(ca, client)| knarr_etcd::TlsFiles { ca, client }),
        ..options
    })
}

fn parse_member_options(member: &Bound<'_, PyDict>) -> PyResult<members::Options> {
    let item = |name: &str| {
        let missing = || PyValueError::new_err(format!("member lacks {name:?}"));
        member.get_item(name)?.ok_or_else(missing)
    };
    let address: String = item("address")?.extract()?;
    let tls: Option<(PathBuf, PathBuf, PathBuf)> = item("tls")?.extract()?;
    let invitation: Option<Vec<u8>> = item("invitation")?.extract()?;
    let wrong = |error: &dyn std::fmt::Display| PyValueError::new_err(error.to_string());
    Ok(members::Options {
        name: item("name")?.extract()?,
        address: address.parse().map_err(|error| wrong(&format_args!("{address}: {error}")))?,
        tls: tls.map(|(ca, certificate, key)| TlsFiles { ca, certificate, key }),
        addresses: member.get_item("addresses")?.map(|by_name| by_name.extract()).transpose()?.unwrap_or_default(),
        invitation: invitation.map(|bytes| Identity::decode(&bytes)).transpose().map_err(|error| wrong(&error))?,
    })
}

#[pymethods]
impl Store {
    /// Opens or creates the store in directory `path`. Raises OSError if it is in use, has lost data or is damaged.
    ///
    /// - fsync: if False, writes are acknowledged before they are durable.
    /// - member: the Raft settings (name, address, tls, invitation, addresses).
    /// - level: the feature level, for tests of upgrades.
    /// - checkpoint: the cluster, member and log entry that the directory must contain.
    #[staticmethod]
    #[pyo3(signature = (path, fsync = true, member = None, level = None, checkpoint = None))]
    fn open(
        py: Python<'_>,
        path: PathBuf,
        fsync: bool,
        member: Option<&Bound<'_, PyDict>>,
        level: Option<u32>,
        checkpoint: Option<(u64, u64, u64)>,
    ) -> PyResult<Self> {
        let mut options =
            Options { fsync, member: member.map(parse_member_options).transpose()?, ..Options::default() };
        options.checkpoint = checkpoint.map(|(cluster, member, applied)| Checkpoint {
            cluster,
            member: MemberId(member),
            applied: LogIndex(applied),
        });
        options.level = level.unwrap_or(options.level);
        let inner = py.detach(|| LocalStore::open(path, options)).map_err(open_error)?;
        Ok(Self { inner: Backend::Embedded(inner), encrypted: OnceLock::new() })
    }

    /// Opens the store in an external etcd. Raises OSError. `etcd` has these keys:
    ///
    /// - members, prefix: etcd's addresses as HOST:PORT, and the key prefix.
    /// - tls: None, or (ca_file, client), where client is None or (certificate_file, key_file).
    /// - cluster, known: the cluster's id, and whether its data must already exist.
    /// - name, address: those of this master.
    /// - level (optional): the feature level, for tests of upgrades.
    #[staticmethod]
    fn connect(py: Python<'_>, etcd: &Bound<'_, PyDict>) -> PyResult<Self> {
        let options = parse_etcd_options(etcd)?;
        let opened = py.detach(|| EtcdStore::open(options)).map_err(os_error)?;
        Ok(Self { inner: Backend::Etcd(opened), encrypted: OnceLock::new() })
    }

    /// Checks whether `connect` would succeed, without writing anything. An empty `cluster` id means a new cluster.
    /// Raises OSError with a one-line message.
    #[staticmethod]
    fn check(py: Python<'_>, etcd: &Bound<'_, PyDict>) -> PyResult<()> {
        let options = parse_etcd_options(etcd)?;
        py.detach(|| EtcdStore::check(&options)).map_err(os_error)
    }

    /// Copies everything to an empty etcd prefix; `etcd` is as for `connect`. Nobody may write meanwhile. Returns the
    /// number of records, the copy's revision, and whether the records kept their revisions. Raises OSError.
    fn copy(&self, py: Python<'_>, etcd: &Bound<'_, PyDict>) -> PyResult<(u64, u64, bool)> {
        let (options, store) = (parse_etcd_options(etcd)?, self.raw());
        let copied = py.detach(|| knarr_etcd::copy(&*store, &options));
        let copied = copied.map_err(os_error)?;
        Ok((copied.records, copied.revision.0, copied.kept))
    }

    /// Returns the first key at which two stores differ, or None. Raises OSError.
    fn difference(&self, py: Python<'_>, other: &Self) -> PyResult<Option<String>> {
        let (store, other) = (self.raw(), other.raw());
        py.detach(|| knarr_etcd::first_difference(&*store, &*other)).map_err(os_error)
    }

    /// The members of the external etcd, each with address, healthy, leads, version, bytes, problem. None for an
    /// embedded store.
    fn etcd<'py>(&self, py: Python<'py>) -> PyResult<Option<Vec<Bound<'py, PyDict>>>> {
        let Backend::Etcd(store) = &self.inner else { return Ok(None) };
        let members = block_on(py, async { store.members().await })?;
        let described = |member: knarr_etcd::Member| {
            let dict = PyDict::new(py);
            dict.set_item("address", member.address)?;
            dict.set_item("healthy", member.healthy)?;
            dict.set_item("leads", member.leads)?;
            dict.set_item("version", member.version)?;
            dict.set_item("bytes", member.bytes)?;
            dict.set_item("problem", member.problem)?;
            Ok(dict)
        };
        members.into_iter().map(described).collect::<PyResult<Vec<_>>>().map(Some)
    }

    /// The revision of the cluster's key space.
    fn revision(&self, py: Python<'_>) -> u64 {
        let store = self.inner();
        py.detach(|| store.revision(KeySpace::Cluster).0)
    }

    /// Counts the Node objects in this member's copy of the store. Works without a leader.
    fn count_nodes(&self, py: Python<'_>) -> PyResult<u64> {
        let store = self.inner();
        py.detach(|| store.count(KeySpace::Cluster, b"core/nodes/", b"core/nodes0", None)).map_err(os_error)
    }

    /// Finishes pending proposals and releases the directory. Does nothing if already closed.
    fn close(&self, py: Python<'_>) {
        py.detach(|| match &self.inner {
            Backend::Embedded(store) => store.close(),
            Backend::Etcd(store) => store.close(),
        });
    }

    /// Gives a new embedded store its feature level now, instead of after its first write. Raises OSError.
    fn raise_level(&self, py: Python<'_>) -> PyResult<()> {
        let Backend::Embedded(store) = &self.inner else { return Ok(()) };
        // Write twice: the first write raises the level, and the new level is published before the second write
        // returns.
        for _ in 0..2 {
            let standing = py.detach(|| store.standing());
            if standing.alone && standing.level == 0 {
                block_on(py, async { store.txn(empty_txn()).await })?.map_err(os_error)?;
            }
        }
        Ok(())
    }

    /// Raises the feature level to the highest that all masters support. Does nothing while a master is missing.
    /// `standing` shows the result. Raises OSError.
    fn finish_upgrade(&self, py: Python<'_>) -> PyResult<()> {
        let finished = block_on(py, async {
            match &self.inner {
                Backend::Embedded(store) => {
                    store.finish_upgrade().await?;
                    // Make an empty write. By the time that write returns, the new level has been published.
                    store.txn(empty_txn()).await.map(|_| ())
                }
                Backend::Etcd(store) => store.finish_upgrade().await,
            }
        });
        finished?.map_err(os_error)
    }

    /// Asks another master to lead, because this one is about to stop. `standing` shows the result.
    fn step_down(&self) {
        match &self.inner {
            Backend::Embedded(store) => store.step_down(),
            Backend::Etcd(store) => store.step_down(),
        }
    }

    /// Sets the masters that must be running before the feature level can rise on etcd. An embedded store ignores this,
    /// because it knows its members.
    fn expect_masters(&self, names: Vec<String>) {
        if let Backend::Etcd(store) = &self.inner {
            store.expect_masters(names);
        }
    }

    /// The state of this member: member, term, leader (or None), leads, serves, alone, removed, level.
    fn standing<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let store = self.inner();
        let (standing, removed) = py.detach(|| {
            let removed = if let Backend::Embedded(store) = &self.inner { store.was_removed() } else { false };
            (store.standing(), removed)
        });
        let dict = PyDict::new(py);
        dict.set_item("member", standing.member.0)?;
        dict.set_item("term", standing.term.0)?;
        dict.set_item("leader", standing.leader.map(|leader| leader.0))?;
        dict.set_item("leads", standing.leads)?;
        dict.set_item("serves", standing.serves)?;
        dict.set_item("alone", standing.alone)?;
        dict.set_item("removed", removed)?;
        dict.set_item("level", standing.level)?;
        if let Backend::Embedded(store) = &self.inner {
            let (applied, lost_entry) = py.detach(|| (store.applied(), store.lost_entry()));
            dict.set_item("applied", applied.0)?;
            dict.set_item("lostEntry", lost_entry.map(|index| index.0))?;
        }
        Ok(dict)
    }

    /// Returns the cluster's id and its members.
    fn members(&self, py: Python<'_>) -> (String, Vec<MemberFields>) {
        let store = match &self.inner {
            Backend::Embedded(store) => store,
            Backend::Etcd(store) => {
                let masters =
                    store.masters().into_iter().map(|knarr_etcd::Master { id, name, address, leads, level }| {
                        MemberFields {
                            id: id.0,
                            name,
                            address,
                            voter: true,
                            leads,
                            heard: true,
                            lag: None,
                            level: Some(level),
                        }
                    });
                return (store.cluster().to_owned(), masters.collect());
            }
        };
        let (membership, members) = py.detach(|| store.members());
        let members = members.into_iter().map(|status| MemberFields {
            id: status.member.id.0,
            name: status.member.name,
            address: status.member.address,
            voter: status.member.voter,
            leads: status.leads,
            heard: status.is_active,
            lag: status.lag,
            level: status.level,
        });
        (format_cluster_id(membership.cluster), members.collect())
    }

    /// Adds a member and returns an invitation. The new member's host needs the invitation to open its store. Raises
    /// ValueError if the name is taken, RuntimeError if there is no leader.
    fn add_member<'py>(&self, py: Python<'py>, name: &str, address: &str) -> PyResult<Bound<'py, PyBytes>> {
        let store = self.embedded()?;
        let added = block_on(py, async { store.add_member(name, address).await })?;
        Ok(PyBytes::new(py, &added.map_err(membership_error)?.encode()))
    }

    /// Removes a member permanently. Raises ValueError if it does not exist or is the last voter, RuntimeError if there
    /// is no leader.
    fn remove_member(&self, py: Python<'_>, id: u64) -> PyResult<()> {
        let store = self.embedded()?;
        let runtime = runtime()?;
        py.detach(|| runtime.block_on(store.remove_member(MemberId(id)))).map_err(membership_error)
    }

    /// Saves everything acknowledged so far to a new file with mode 0600, while writers continue. Raises OSError.
    fn save(&self, py: Python<'_>, to: PathBuf) -> PyResult<()> {
        Ok(py.detach(|| match &self.inner {
            Backend::Embedded(store) => store.save(&to),
            Backend::Etcd(store) => {
                runtime()?.block_on(store.barrier()).map_err(std::io::Error::other)?;
                if store.get(KeySpace::Cluster, KEYRING, None).is_ok_and(|keyring| keyring.is_some()) {
                    store.machine().require_level(knarr_store::LEVEL_ENCRYPTION);
                }
                // Record the feature level in the file, so that an earlier release rejects the file and a later release
                // does not mistake it for a new store.
                store.machine().require_level(store.standing().level);
                knarr_io::save_state(store.machine(), &to)
            }
        })?)
    }

    /// Compacts the history up to a revision, and removes it from this member's files. Raises OSError.
    fn purge(&self, py: Python<'_>, revision: u64) -> PyResult<()> {
        let (runtime, store) = (runtime()?, self.raw());
        Ok(py.detach(|| {
            runtime.block_on(store.compact(KeySpace::Cluster, Revision(revision))).map_err(std::io::Error::other)?;
            match &self.inner {
                Backend::Embedded(store) => store.purge(),
                Backend::Etcd(_) => Ok(()),
            }
        })?)
    }

    /// Restores a file from `save` into an empty directory, as the first member of a new group. Returns the new group's
    /// id. Raises OSError.
    #[staticmethod]
    #[pyo3(signature = (path, saved, name, address, skipped_revisions=0))]
    fn restore(
        py: Python<'_>,
        path: PathBuf,
        saved: PathBuf,
        name: &str,
        address: &str,
        skipped_revisions: u64,
    ) -> PyResult<String> {
        py.detach(|| LocalStore::restore(&path, &saved, name, address, skipped_revisions))
            .map(format_cluster_id)
            .map_err(open_error)
    }

    /// Turns the member in a directory into the only member of a new group, after a majority is lost for good. Returns
    /// the new group's id. Raises OSError.
    #[staticmethod]
    fn recover(py: Python<'_>, path: PathBuf, name: &str, address: &str) -> PyResult<String> {
        py.detach(|| LocalStore::recover(&path, name, address)).map(format_cluster_id).map_err(open_error)
    }

    /// Metrics: counts since the start, and sizes in bytes, for each key space.
    fn stats<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let dict = PyDict::new(py);
        let usage = match &self.inner {
            Backend::Embedded(store) => {
                let stats = py.detach(|| store.stats());
                dict.set_item("proposals", stats.proposals)?;
                dict.set_item("entries", stats.entries)?;
                dict.set_item("syncs", stats.syncs)?;
                dict.set_item("snapshots", stats.snapshots)?;
                dict.set_item("log_bytes", stats.log_bytes)?;
                dict.set_item("audits", stats.audits)?;
                dict.set_item("audit_failures", stats.audit_failures)?;
                stats.usage
            }
            Backend::Etcd(store) => {
                let stats = py.detach(|| store.stats());
                dict.set_item("proposals", stats.writes)?;
                stats.usage
            }
        };
        for (space, usage) in KeySpace::ALL.into_iter().zip(usage) {
            let sizes = PyDict::new(py);
            sizes.set_item("keys", usage.keys)?;
            sizes.set_item("live_bytes", usage.live_bytes)?;
            sizes.set_item("history_bytes", usage.history_bytes)?;
            sizes.set_item("changes", usage.changes)?;
            dict.set_item(space.to_string(), sizes)?;
        }
        Ok(dict)
    }
}

fn empty_txn() -> knarr_store::Txn {
    let (compare, then, otherwise) = Default::default();
    knarr_store::Txn { space: KeySpace::Cluster, compare, then, otherwise }
}

fn format_cluster_id(cluster: u64) -> String {
    format!("{cluster:016x}")
}

/// Converts the error to an OSError. Its `unusable` attribute is true for damaged or lost data, and false for other
/// failures, such as a full disk.
fn open_error(error: knarr_io::OpenError) -> PyErr {
    use knarr_replica::OpenError::{Log, Malformed};
    let unusable = match &error {
        knarr_io::OpenError::Data { source: Log(knarr_raft::OpenError::Disk(_)), .. } => false,
        knarr_io::OpenError::Data { source: Log(_) | Malformed(_), .. } | knarr_io::OpenError::Foreign { .. } => true,
        _ => false,
    };
    let raised = PyOSError::new_err(error.to_string());
    Python::attach(|py| raised.value(py).setattr("unusable", unusable)).err().unwrap_or(raised)
}

fn membership_error(error: knarr_io::MembershipError) -> PyErr {
    match error {
        knarr_io::MembershipError::Store(_) => PyRuntimeError::new_err(error.to_string()),
        _ => PyValueError::new_err(error.to_string()),
    }
}
