//! `_core.View` and `_core.Lens`: caches of selected fields of one kind, for Python controllers.
//!
//! An informer writes into a `View` (`begin`, `page`, `finish`, `chunk`, `reset`). The bytes are parsed without the
//! GIL, and no Python objects are created. A controller reads through a `Lens`. The lens creates rows on demand. Each
//! row is a NamedTuple with the fields that the controller declared.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use knarr_view::{Atom, Error, Feed, Mapping, Receiver, Record, Scope, Selector, SubscriptionId, TextPool, Uid};
use pyo3::create_exception;
use pyo3::exceptions::{PyException, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString, PyTuple, PyType};

use knarr_value::json;
use knarr_view::scan::{Cursor, unquote_json};

use crate::values::codec::from_python;
use crate::values::decoder::Decoder;

create_exception!(
    _core,
    WatchStatus,
    PyException,
    "A watch ended with an ERROR event; args[0] is the JSON text of its Status."
);

pub fn view_error(error: Error) -> PyErr {
    match error {
        Error::Status(status) => WatchStatus::new_err(String::from(status)),
        other => PyValueError::new_err(other.to_string()),
    }
}

type SharedView = Arc<Mutex<knarr_view::View>>;

fn lock(view: &SharedView) -> MutexGuard<'_, knarr_view::View> {
    view.lock().unwrap_or_else(PoisonError::into_inner)
}

#[pyclass(frozen, module = "knarr._core")]
pub struct View {
    feed: Arc<Feed>,
}

impl View {
    pub fn feed(&self) -> Arc<Feed> {
        self.feed.clone()
    }
}

#[pymethods]
impl View {
    #[new]
    #[pyo3(signature = (fields, *, indexes = Vec::new(), label_index = false, mask_token_volumes = false))]
    fn new(fields: Vec<String>, indexes: Vec<String>, label_index: bool, mask_token_volumes: bool) -> PyResult<Self> {
        let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
        let indexes: Vec<&str> = indexes.iter().map(String::as_str).collect();
        let mut view = knarr_view::View::new(&fields, label_index, &indexes).map_err(view_error)?;
        if mask_token_volumes {
            view.mask_token_volumes();
        }
        Ok(Self { feed: Arc::new(Feed::new(view)) })
    }

    fn begin(&self, py: Python<'_>) {
        py.detach(|| self.feed.begin_list());
    }

    fn page(&self, py: Python<'_>, body: &[u8]) -> PyResult<(String, String)> {
        let page = py.detach(|| self.feed.apply_page(body));
        page.map(|page| (page.resource_version, page.continue_token)).map_err(view_error)
    }

    #[pyo3(signature = (resource_version = ""))]
    fn finish(&self, py: Python<'_>, resource_version: &str) {
        py.detach(|| self.feed.finish_list(resource_version));
    }

    fn reset(&self) {
        self.feed.discard_partial_event();
    }

    /// Process the next bytes of a watch. An incomplete line is kept for the next call.
    fn chunk(&self, py: Python<'_>, body: &[u8]) -> PyResult<String> {
        let newest = py.detach(|| self.feed.apply_chunk(body));
        newest.map(|revision| if revision == 0 { String::new() } else { revision.to_string() }).map_err(view_error)
    }

    fn hold(&self) {
        self.feed.view().hold();
    }

    fn release(&self) {
        self.feed.view().release();
    }

    fn revision(&self) -> u64 {
        self.feed.view().revision()
    }

    fn __len__(&self) -> usize {
        self.feed.view().len()
    }

    /// The number of interned texts, for metrics.
    fn texts(&self) -> usize {
        self.feed.view().pool().len()
    }

    /// Subscribe to changes. `word` names the mapping from objects to keys: itself, namespace, controller, label, field
    /// or containing. `argument` is the kind, label or field path that the mapping needs. `text` is what the field must
    /// contain.
    #[pyo3(signature = (word, fields, *, argument = "", text = ""))]
    fn subscribe(&self, word: &str, fields: Vec<String>, argument: &str, text: &str) -> PyResult<usize> {
        let mut view = self.feed.view();
        let mapping = match word {
            "itself" => Mapping::Itself,
            "containing" => {
                Mapping::Containing { slot: view.slots(&[argument]).map_err(view_error)?[0], text: text.into() }
            }
            "namespace" if argument.is_empty() => Mapping::Namespace,
            "namespace" => {
                let slot = view.slots(&[argument]).map_err(view_error)?[0];
                Mapping::NamespaceContaining { slot, text: text.into() }
            }
            "controller" => Mapping::Controller { kind: argument.into() },
            "label" => Mapping::Label { name: argument.into() },
            "field" => Mapping::Field { slot: view.slots(&[argument]).map_err(view_error)?[0] },
            word => return Err(PyValueError::new_err(format!("{word:?} is not a mapping"))),
        };
        add_subscription(&mut view, &fields, mapping)
    }

    /// Subscribe to changes. The objects in `other` have a selector at `path`. When an object of this view changes, the
    /// subscriber gets the keys of the objects in `other` that select it. See `knarr_view::Mapping::Selected`.
    #[pyo3(signature = (other, path, fields, *, plain, orphans))]
    fn select(
        &self,
        other: &Bound<'_, View>,
        path: &str,
        fields: Vec<String>,
        plain: bool,
        orphans: bool,
    ) -> PyResult<usize> {
        let other = other.get().feed.shared_view().clone();
        if Arc::ptr_eq(&other, self.feed.shared_view()) {
            return Err(PyValueError::new_err("a view cannot select from itself"));
        }
        let slot = lock(&other).slots(&[path]).map_err(view_error)?[0];
        let mapping = Mapping::Selected { view: other, slot, map: plain, orphans };
        add_subscription(&mut self.feed.view(), &fields, mapping)
    }

    /// End a subscription; its number may be reused.
    fn unsubscribe(&self, subscription: usize) {
        self.feed.view().unsubscribe(SubscriptionId(subscription));
    }

    fn report_newest(&self, subscription: usize, count: usize) {
        self.feed.view().report_newest(SubscriptionId(subscription), count);
    }

    fn set_lazy(&self, subscription: usize) {
        self.feed.view().set_lazy(SubscriptionId(subscription));
    }

    fn set_awaited(&self, is_awaited: bool) {
        self.feed.view().set_awaited(is_awaited);
    }

    /// The changed keys since the last call.
    fn take(&self, subscription: usize) -> Vec<String> {
        self.feed.view().take_changed_keys(SubscriptionId(subscription))
    }

    /// Group the objects by the values of `fields`, and count each group. A group is returned as an instance of `row`,
    /// a NamedTuple class whose first field is the count.
    fn counts(&self, row: &Bound<'_, PyType>, fields: Vec<String>) -> PyResult<Counts> {
        let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
        let number = self.feed.view().count_by(&fields).map_err(view_error)?;
        let make = row.py().get_type::<PyTuple>().getattr("__new__")?;
        Ok(Counts { view: self.feed.shared_view().clone(), number, row: row.clone().unbind(), make: make.unbind() })
    }

    /// A lens that returns rows of `row`, a NamedTuple class whose first four fields are namespace, name, uid and
    /// revision.
    fn lens(&self, row: &Bound<'_, PyType>, fields: Vec<String>) -> PyResult<Lens> {
        let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
        let slots = self.feed.view().slots(&fields).map_err(view_error)?;
        let make = row.py().get_type::<PyTuple>().getattr("__new__")?;
        Ok(Lens {
            cache: PyDict::new(row.py()).unbind(),
            cached_at: AtomicU64::new(0),
            view: self.feed.shared_view().clone(),
            slots,
            row: row.clone().unbind(),
            make: make.unbind(),
        })
    }
}

fn add_subscription(view: &mut knarr_view::View, fields: &[String], mapping: Mapping) -> PyResult<usize> {
    let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
    let is_any_change = fields.contains(&"*");
    view.subscribe((!is_any_change).then_some(&fields[..]), mapping).map(|id| id.0).map_err(view_error)
}

#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Counts {
    view: SharedView,
    number: usize,
    row: Py<PyType>,
    make: Py<PyAny>,
}

#[pymethods]
impl Counts {
    /// Return a row with a count for each group of the objects whose controller is `uid`. The groups can be filtered by
    /// labels and namespace.
    #[pyo3(signature = (uid, selector, namespace = None))]
    fn of<'py>(
        &self,
        py: Python<'py>,
        uid: &str,
        selector: Option<&Bound<'py, PyDict>>,
        namespace: Option<&str>,
    ) -> PyResult<Bound<'py, PyList>> {
        let selector = parse_selector(selector, Selector::from_label_selector)?;
        let view = lock(&self.view);
        let rows = PyList::empty(py);
        for group in view.groups(self.number, &Uid::new(uid)) {
            let is_foreign = namespace.is_some_and(|name| view.pool().text(group.namespace) != name.as_bytes());
            if is_foreign || !selector.matches(view.pool().labels(group.labels)) {
                continue;
            }
            let mut values = vec![group.count.into_pyobject(py)?.into_any()];
            for &atom in group.fields {
                values.push(atom_to_python(py, view.pool(), atom)?);
            }
            rows.append(self.make.bind(py).call1((self.row.bind(py), PyTuple::new(py, values)?))?)?;
        }
        Ok(rows)
    }
}

/// Remembers which rows of a lens one reader has seen, so that the reader can ask for the changes since then.
#[pyclass(module = "knarr._core")]
#[derive(Default)]
pub(crate) struct Tracker(knarr_view::Tracker);

#[pymethods]
impl Tracker {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    #[pyo3(signature = (lens, controller = None))]
    fn changes<'py>(
        &mut self,
        lens: &Bound<'py, Lens>,
        controller: Option<&str>,
    ) -> PyResult<(Bound<'py, PyList>, Vec<String>)> {
        let controller = controller.map(Uid::new);
        self.update(lens, controller.as_ref().map_or(Scope::All(&lens.get().slots), Scope::ControlledBy))
    }

    /// Like `changes`, for the rows of a namespace that match a LabelSelector.
    fn selected_changes<'py>(
        &mut self,
        lens: &Bound<'py, Lens>,
        selector: Option<&Bound<'py, PyDict>>,
        namespace: &str,
    ) -> PyResult<(Bound<'py, PyList>, Vec<String>)> {
        let selector = parse_selector(selector, Selector::from_label_selector)?;
        self.update(lens, Scope::Selected(&selector, namespace))
    }
}

impl Tracker {
    fn update<'py>(
        &mut self,
        lens: &Bound<'py, Lens>,
        scope: Scope<'_>,
    ) -> PyResult<(Bound<'py, PyList>, Vec<String>)> {
        let view = lock(&lens.get().view);
        let (changed, gone) = self.0.update(&view, scope);
        Ok((lens.get().build_rows(lens.py(), &view, changed)?, gone.iter().map(ToString::to_string).collect()))
    }
}

#[pyclass(frozen, module = "knarr._core")]
pub(crate) struct Lens {
    cache: Py<PyDict>,
    /// `cache` is valid while the view's change count equals this value.
    cached_at: AtomicU64,
    view: SharedView,
    slots: Vec<usize>,
    row: Py<PyType>,
    make: Py<PyAny>,
}

impl Lens {
    fn build_row<'py>(&self, py: Python<'py>, view: &knarr_view::View, record: &Record) -> PyResult<Bound<'py, PyAny>> {
        let mut values = Vec::with_capacity(4 + self.slots.len());
        values.push(PyString::new(py, &view.namespace(record)).into_any());
        values.push(PyString::new(py, &record.name).into_any());
        values.push(PyString::new(py, &record.uid.to_string()).into_any());
        values.push(record.revision.into_pyobject(py)?.into_any());
        for &slot in &self.slots {
            values.push(atom_to_python(py, view.pool(), record.slots[slot])?);
        }
        self.make.bind(py).call1((self.row.bind(py), PyTuple::new(py, values)?))
    }

    fn build_rows<'py, 'v>(
        &self,
        py: Python<'py>,
        view: &knarr_view::View,
        records: impl IntoIterator<Item = &'v Record>,
    ) -> PyResult<Bound<'py, PyList>> {
        let rows = PyList::empty(py);
        for record in records {
            rows.append(self.build_row(py, view, record)?)?;
        }
        Ok(rows)
    }
}

#[pymethods]
impl Lens {
    fn __len__(&self) -> usize {
        lock(&self.view).len()
    }

    fn get<'py>(&self, py: Python<'py>, namespace: &str, name: &str) -> PyResult<Option<Bound<'py, PyAny>>> {
        let view = lock(&self.view);
        view.get(namespace, name).map(|record| self.build_row(py, &view, record)).transpose()
    }

    /// A dict for results that are computed from the rows. It is emptied when a row is added or removed, or a declared
    /// field changes.
    fn cache<'py>(&self, py: Python<'py>) -> Bound<'py, PyDict> {
        let count = lock(&self.view).change_count(&self.slots);
        if self.cached_at.swap(count, Ordering::Relaxed) != count {
            self.cache.bind(py).clear();
        }
        self.cache.bind(py).clone()
    }

    fn of_uid<'py>(&self, py: Python<'py>, uid: &str) -> PyResult<Option<Bound<'py, PyAny>>> {
        let view = lock(&self.view);
        view.by_uid(&Uid::new(uid)).map(|record| self.build_row(py, &view, record)).transpose()
    }

    fn all<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let view = lock(&self.view);
        self.build_rows(py, &view, view.all())
    }

    fn in_namespace<'py>(&self, py: Python<'py>, namespace: &str) -> PyResult<Bound<'py, PyList>> {
        let view = lock(&self.view);
        self.build_rows(py, &view, view.in_namespace(namespace))
    }

    fn containing<'py>(
        &self,
        py: Python<'py>,
        namespace: &str,
        field: &str,
        text: &str,
    ) -> PyResult<Bound<'py, PyList>> {
        let view = lock(&self.view);
        let slot = view.slots(&[field]).map_err(view_error)?[0];
        self.build_rows(
            py,
            &view,
            view.in_namespace(namespace).filter(|record| view.field_contains(record, slot, text)),
        )
    }

    fn revision(&self) -> u64 {
        lock(&self.view).revision()
    }

    fn names_without_newer(
        &self,
        other: &Self,
        namespace: &str,
        revision: u64,
        field: &str,
        exceptions: Vec<(String, u64)>,
    ) -> PyResult<Vec<String>> {
        // Copy the names, so that only one view is locked at a time.
        let mut names: Vec<String> = lock(&self.view).all().map(|record| record.name.to_string()).collect();
        let other = lock(&other.view);
        let slot = other.slots(&[field]).map_err(view_error)?[0];
        let limit_of = |record: &Record| {
            let text = other.pool().text(record.slots[slot]);
            exceptions.iter().find(|(value, _)| value.as_bytes() == text).map_or(revision, |(_, limit)| *limit)
        };
        names.retain(|name| other.get(namespace, name).is_none_or(|record| record.revision <= limit_of(record)));
        Ok(names)
    }

    fn owned_by<'py>(&self, py: Python<'py>, uid: &str) -> PyResult<Bound<'py, PyList>> {
        let view = lock(&self.view);
        self.build_rows(py, &view, view.owned_by(&Uid::new(uid)))
    }

    /// The rows with this controller.
    fn controlled_by<'py>(&self, py: Python<'py>, uid: &str) -> PyResult<Bound<'py, PyList>> {
        let view = lock(&self.view);
        let uid = Uid::new(uid);
        self.build_rows(py, &view, view.controlled_by(&uid))
    }

    /// The rows that have no controller and match a LabelSelector.
    fn orphans<'py>(
        &self,
        py: Python<'py>,
        selector: Option<&Bound<'py, PyDict>>,
        namespace: &str,
    ) -> PyResult<Bound<'py, PyList>> {
        let selector = parse_selector(selector, Selector::from_label_selector)?;
        let view = lock(&self.view);
        self.build_rows(py, &view, view.orphans(&selector, namespace))
    }

    /// The rows that have this controller but do not match the LabelSelector.
    fn strays<'py>(
        &self,
        py: Python<'py>,
        uid: &str,
        selector: Option<&Bound<'py, PyDict>>,
    ) -> PyResult<Bound<'py, PyList>> {
        let selector = parse_selector(selector, Selector::from_label_selector)?;
        let view = lock(&self.view);
        self.build_rows(py, &view, view.controlled_not_matching(&Uid::new(uid), &selector))
    }

    /// The rows in which an indexed field equals `value`.
    fn with_field<'py>(&self, py: Python<'py>, field: &str, value: &str) -> PyResult<Bound<'py, PyList>> {
        let mut text = Vec::with_capacity(value.len() + 2);
        json::write_str(value, &mut text);
        let view = lock(&self.view);
        let found = view.with_field(field, &text).map_err(view_error)?;
        self.build_rows(py, &view, found)
    }

    /// The rows in which the list at `field` has an item whose `member` equals `value`. The first call builds the
    /// index.
    #[pyo3(signature = (field, member, value, namespace = None))]
    fn with_item<'py>(
        &self,
        py: Python<'py>,
        field: &str,
        member: &str,
        value: &str,
        namespace: Option<&str>,
    ) -> PyResult<Bound<'py, PyList>> {
        let mut view = lock(&self.view);
        let number = view.index_items(field, member).map_err(view_error)?;
        self.build_rows(py, &view, view.with_item(number, value, namespace))
    }

    /// The string values of an indexed field, each with its number of rows.
    fn field_values<'py>(&self, py: Python<'py>, field: &str) -> PyResult<Bound<'py, PyDict>> {
        let (view, values) = (lock(&self.view), PyDict::new(py));
        for (text, count) in view.field_values(field).map_err(view_error)?.filter(|(text, _)| text.starts_with(b"\"")) {
            values.set_item(&*unquote_json(text), count)?;
        }
        Ok(values)
    }

    /// Return the rows that match a LabelSelector, in `namespace` if given. A selector of None matches nothing.
    #[pyo3(signature = (selector, namespace = None))]
    fn selected<'py>(
        &self,
        py: Python<'py>,
        selector: Option<&Bound<'py, PyDict>>,
        namespace: Option<&str>,
    ) -> PyResult<Bound<'py, PyList>> {
        let selector = parse_selector(selector, Selector::from_label_selector)?;
        let view = lock(&self.view);
        self.build_rows(py, &view, view.select(&selector, namespace))
    }

    /// The rows that have all of these labels; an empty map matches none.
    fn labelled<'py>(
        &self,
        py: Python<'py>,
        labels: Option<&Bound<'py, PyDict>>,
        namespace: &str,
    ) -> PyResult<Bound<'py, PyList>> {
        let selector = parse_selector(labels, Selector::from_map)?;
        let view = lock(&self.view);
        self.build_rows(py, &view, view.select(&selector, Some(namespace)))
    }
}

fn parse_selector(given: Option<&Bound<'_, PyDict>>, parse: fn(&[u8]) -> Selector) -> PyResult<Selector> {
    let Some(given) = given else { return Ok(Selector::nothing()) };
    Ok(parse(&json::to_vec(&from_python(given)?)))
}

fn atom_to_python<'py>(py: Python<'py>, pool: &TextPool, atom: Atom) -> PyResult<Bound<'py, PyAny>> {
    if atom.is_absent() {
        return Ok(py.None().into_bound(py));
    }
    let text = pool.text(atom);
    Decoder::default().decode(py, text, &mut Cursor::new(text))
}
