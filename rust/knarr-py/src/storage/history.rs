//! `_core.History`: a master's record of changes. `_core.pyi` describes the methods.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{Disk, DiskError, Revision, WallTime};
use knarr_encryption::EncryptedStore;
use knarr_history::{
    Error, History, Host, Include, ObjectKey, Point, RecordedChange, Search, SetAside, Settings, Version,
};
use knarr_io::{DirectoryDisk, SystemClock};
use knarr_machinery::author::Class;
use knarr_machinery::{Machinery, Options, Request, Response, Verb};
use knarr_store::KeySpace;
use knarr_value::{LabelSelector, stored};
use pyo3::exceptions::{PyKeyError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

use crate::errors::{os_error, value_error};
use crate::runtime::{block_on, start_thread};
use crate::server::machinery::{PyMachinery, parse_accept};
use crate::storage::store::Store;

/// How long a reader waits for a leader. The wait is short, because the history matters most when the cluster is
/// unhealthy.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// The maximum number of maintenance steps that a reader runs before it reads. The reader runs these steps so that it
/// does not see records that expired long ago.
const SYNC_STEPS_MAX: usize = 8;

struct DirectoryHost {
    directory: PathBuf,
    encryption: Option<Arc<EncryptedStore>>,
}

impl Host for DirectoryHost {
    fn open_disk(&self) -> Result<Arc<dyn Disk>, DiskError> {
        Ok(Arc::new(DirectoryDisk::open(&self.directory)?))
    }

    fn space(&self) -> (u64, u64) {
        // Create the directory again if somebody has deleted it.
        let retry = |_| self.open_disk().ok().and_then(|_| DirectoryDisk::space(&self.directory).ok()).ok_or(());
        DirectoryDisk::space(&self.directory).or_else(retry).unwrap_or_default()
    }

    fn has_retired_key(&self, value: &[u8]) -> bool {
        self.encryption.as_ref().is_some_and(|encryption| encryption.has_retired_key(value))
    }

    fn decrypt(&self, key: &[u8], version: &Version) -> Option<Bytes> {
        match &self.encryption {
            Some(encryption) => encryption.decrypt(key, version.clone().into_record()),
            None => stored::decode(&version.value).is_ok().then(|| version.value.clone()),
        }
    }
}

#[pyclass(name = "History", frozen, module = "knarr._core")]
pub(crate) struct PyHistory {
    history: Arc<History>,
    machinery: Arc<Machinery>,
    bytes_max: u64,
}

fn open_set_aside(directory: &Path) -> Result<SetAside, Error> {
    SetAside::open(Arc::new(DirectoryDisk::open(directory)?))
}

fn to_seconds(time: WallTime) -> f64 {
    time.0 as f64 / 1e6
}

fn from_seconds(seconds: f64) -> WallTime {
    WallTime((seconds * 1e6).round() as i64)
}

fn point_to_python(py: Python<'_>, point: Point) -> PyResult<Bound<'_, PyDict>> {
    let dict = PyDict::new(py);
    dict.set_item("revision", point.revision.0)?;
    dict.set_item("time", to_seconds(point.time))?;
    Ok(dict)
}

impl PyHistory {
    fn change_to_python<'py>(&self, py: Python<'py>, change: &RecordedChange) -> PyResult<Bound<'py, PyDict>> {
        let object = change.object();
        let author = change.author();
        let registry = self.machinery.registry();
        let served = registry.find_storage_version(object.group, object.plural).map(|entry| &entry.compiled);
        let kind = if author.kind.is_empty() { served.map_or("", |served| &served.kind) } else { author.kind };
        let json = |version: &Option<Version>| {
            let json = version.as_ref()?.to_json(&object, kind, served.map_or("v1", |served| &served.version));
            Some(PyBytes::new(py, &json))
        };
        let class = match author.class {
            Class::Edit => "edit",
            Class::Controller => "controller",
            Class::Status => "status",
        };
        let operation = match (&change.before, &change.after) {
            (None, Some(_)) => "create",
            (Some(_), Some(_)) => "update",
            (Some(_), None) => "delete",
            (None, None) => "erase",
        };
        let dict = PyDict::new(py);
        dict.set_item("revision", change.revision.0)?;
        dict.set_item("time", to_seconds(change.time))?;
        for (name, text) in [
            ("entry", format!("{:010x}", author.entry).as_str()),
            ("user", author.user),
            ("program", author.program),
            ("command", author.command),
            ("verb", author.verb),
            ("subresource", author.subresource),
            ("recreates", author.recreates),
            ("class", class),
            ("operation", operation),
            ("group", object.group),
            ("plural", object.plural),
            ("kind", kind),
            ("namespace", object.namespace),
            ("name", object.name),
        ] {
            dict.set_item(name, text)?;
        }
        dict.set_item("valuesLost", change.values_lost)?;
        dict.set_item("before", json(&change.before))?;
        dict.set_item("after", json(&change.after))?;
        Ok(dict)
    }
}

#[pymethods]
impl PyHistory {
    #[new]
    #[pyo3(signature = (store, machinery, directory, *, bytes_max, keep_seconds, recent_seconds))]
    fn new(
        store: &Store,
        machinery: &PyMachinery,
        directory: PathBuf,
        bytes_max: u64,
        keep_seconds: u32,
        recent_seconds: u32,
    ) -> PyResult<Self> {
        let seconds = |count: u32| Duration::from_secs(count.into());
        let settings = Settings { bytes_max, keep: seconds(keep_seconds), recent: seconds(recent_seconds) };
        let host = Arc::new(DirectoryHost { directory, encryption: store.encryption() });
        let history = Arc::new(History::new(store.raw(), host, Arc::new(SystemClock), settings));
        let machinery = machinery.shared();
        machinery.write_authors(true);
        let of_thread = Arc::clone(&history);
        start_thread("knarr-history", Box::new(move || of_thread.run()))?;
        Ok(Self { history, machinery, bytes_max })
    }

    fn stop(&self, py: Python<'_>) {
        self.machinery.write_authors(false);
        py.detach(|| self.history.stop());
    }

    fn sync(&self, py: Python<'_>) -> PyResult<bool> {
        // Without a leader, answer from what this master has.
        let barrier = block_on(py, async { tokio::time::timeout(LEADER_WAIT, self.machinery.barrier()).await })?;
        py.detach(|| (0..SYNC_STEPS_MAX).all(|_| self.history.step().is_zero()));
        Ok(matches!(barrier, Ok(Ok(_))))
    }

    fn state<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let view = py.detach(|| self.history.view());
        let mut gaps = Vec::new();
        for gap in view.gaps() {
            let dict = PyDict::new(py);
            dict.set_item("after", gap.start.revision.0)?;
            dict.set_item("upto", gap.end.revision.0)?;
            dict.set_item("since", to_seconds(gap.start.time))?;
            dict.set_item("until", to_seconds(gap.end.time))?;
            dict.set_item("namespace", gap.namespace)?;
            gaps.push(dict);
        }
        let dict = PyDict::new(py);
        dict.set_item("bytes", view.disk_bytes())?;
        dict.set_item("bytesMax", self.bytes_max)?;
        dict.set_item("revision", view.revision.0)?;
        dict.set_item("problem", view.problem.as_deref().unwrap_or_default())?;
        dict.set_item("begins", point_to_python(py, view.begins())?)?;
        dict.set_item("detailsSince", point_to_python(py, view.details_begin())?)?;
        dict.set_item("gaps", gaps)?;
        Ok(dict)
    }

    #[allow(clippy::too_many_arguments)]
    #[pyo3(signature = (*, group = "", plural = "", namespace = None, name = "", entry = "", user = "", label_selector = "", include = "edits", after = 0, before = 0, since = None, until = None, limit = 200))]
    fn changes<'py>(
        &self,
        py: Python<'py>,
        group: &str,
        plural: &str,
        namespace: Option<&str>,
        name: &str,
        entry: &str,
        user: &str,
        label_selector: &str,
        include: &str,
        after: u64,
        before: u64,
        since: Option<f64>,
        until: Option<f64>,
        limit: usize,
    ) -> PyResult<(Vec<Bound<'py, PyDict>>, u64)> {
        let include = match include {
            "edits" => Include::Edits,
            "lasting" => Include::Lasting,
            "all" => Include::All,
            _ => return Err(PyValueError::new_err(format!("include is {include:?}, not edits, lasting or all"))),
        };
        let no_entry = |_| PyValueError::new_err(format!("{entry:?} is not the id of an entry"));
        let search = Search {
            group,
            plural,
            namespace,
            name,
            entry: (!entry.is_empty()).then(|| u64::from_str_radix(entry, 16)).transpose().map_err(no_entry)?,
            user,
            labels: LabelSelector::parse(label_selector).map_err(value_error)?,
            include,
            after: Revision(after),
            before: (before > 0).then_some(Revision(before)),
            since: since.map(from_seconds),
            until: until.map(from_seconds),
            limit,
        };
        let page = py.detach(|| self.history.view().search(&search));
        let changes = page.changes.iter().map(|change| self.change_to_python(py, change)).collect::<PyResult<_>>()?;
        Ok((changes, page.next.map_or(0, |next| next.0)))
    }

    fn revision_at(&self, py: Python<'_>, seconds: f64) -> Option<u64> {
        py.detach(|| self.history.view().revision_at(from_seconds(seconds))).map(|revision| revision.0)
    }

    fn creation_revision(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<u64> {
        let key = ObjectKey { group, plural, namespace, name }.encode();
        let record = self.machinery.store().machine().get(KeySpace::Cluster, key.as_bytes(), None).ok()??;
        Some(record.create_revision.0)
    }

    #[allow(clippy::too_many_arguments)]
    fn read_past<'py>(
        &self,
        py: Python<'py>,
        revision: u64,
        seconds: f64,
        group: &str,
        version: &str,
        plural: &str,
        namespace: &str,
        name: &str,
        query: HashMap<String, String>,
        accept: &str,
    ) -> PyResult<(u16, &'static str, Bound<'py, PyBytes>)> {
        let kind = self.machinery.registry().find(group, version, plural).cloned();
        let kind = kind.ok_or_else(|| PyKeyError::new_err(format!("{group}/{version}/{plural} is not served")))?;
        let mut options = Options::default();
        for parameter in ["labelSelector", "fieldSelector", "includeObject"] {
            let value = query.get(parameter).map_or("", String::as_str);
            options.set(parameter, value).map_err(|status| PyValueError::new_err(status.message))?;
        }
        let namespace = if kind.compiled.namespaced { namespace } else { "" };
        let key = kind.key(namespace, name);
        let wanted = ObjectKey::parse(&key).ok_or_else(|| PyKeyError::new_err(format!("{plural} has no history")))?;
        let time = from_seconds(seconds);
        let (revision, records) = py.detach(|| {
            let view = self.history.view();
            let revision = Revision(revision).min(view.revision);
            (revision, view.objects_at(&wanted, revision, time))
        });
        let request = Request {
            verb: if name.is_empty() { Verb::List } else { Verb::Get },
            kind,
            namespace: namespace.into(),
            name: name.into(),
            subresource: "".into(),
            user: Arc::default(),
            body: Bytes::new(),
            content_type: "".into(),
            accept: parse_accept(accept),
            options,
        };
        let response = block_on(py, self.machinery.read_from(records.map_err(os_error)?, revision, time, request))?;
        let (Response::Whole { content_type, .. } | Response::Watch { content_type, .. }) = response;
        Ok((response.code(), content_type, PyBytes::new(py, &response.body())))
    }

    fn erase(
        &self,
        py: Python<'_>,
        user: &str,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> PyResult<()> {
        let object = ObjectKey { group, plural, namespace, name };
        block_on(py, async { self.history.erase(user, &object).await })?.map(drop).map_err(os_error)
    }

    fn newest_erasure(&self, py: Python<'_>) -> PyResult<u64> {
        py.detach(|| self.history.newest_erasure()).map(|revision| revision.0).map_err(os_error)
    }

    fn finish_erasures(&self, py: Python<'_>) -> PyResult<()> {
        py.detach(|| self.history.finish_erasures()).map_err(os_error)
    }

    #[staticmethod]
    fn erase_in(py: Python<'_>, store: &Store, directory: PathBuf) -> PyResult<()> {
        let store = store.raw();
        py.detach(|| open_set_aside(&directory)?.erase(&*store)).map_err(os_error)
    }

    #[staticmethod]
    fn remove_retired_secrets_in(py: Python<'_>, store: &Store, directory: PathBuf) -> PyResult<()> {
        let host = DirectoryHost { directory, encryption: store.encryption() };
        py.detach(|| open_set_aside(&host.directory)?.remove_retired_secrets(&host)).map_err(os_error)
    }

    #[staticmethod]
    fn may_be_in(py: Python<'_>, directory: PathBuf, group: &str, plural: &str, namespace: &str, name: &str) -> bool {
        let object = ObjectKey { group, plural, namespace, name };
        py.detach(|| open_set_aside(&directory)?.has(&object)).unwrap_or(true)
    }

    fn erased_after(
        &self,
        py: Python<'_>,
        revision: u64,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Vec<String> {
        let wanted = ObjectKey { group, plural, namespace, name };
        let keys = py.detach(|| self.history.view().erased_after(&wanted, Revision(revision)));
        keys.iter().filter_map(|key| ObjectKey::parse(key)).map(|object| object.name.to_owned()).collect()
    }

    fn export<'py>(&self, py: Python<'py>, after: u64, upto: u64) -> Option<Bound<'py, PyBytes>> {
        let piece = py.detach(|| self.history.view().export(Revision(after), Revision(upto)))?;
        Some(PyBytes::new(py, &piece))
    }

    fn fill(&self, py: Python<'_>, piece: &[u8]) -> PyResult<bool> {
        py.detach(|| self.history.fill(Bytes::copy_from_slice(piece))).map_err(|error| match error {
            Error::Damaged(_) => value_error(error),
            _ => os_error(error),
        })
    }
}
