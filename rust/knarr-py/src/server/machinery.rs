//! `_core.Machinery`: lets Python call the API's verbs, or single steps of a request that have no side effects, such as
//! decoding or validation. This module also has the thread that runs hooks.

use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::pin::pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{BoxFuture, Clock, Revision, SeededRng, Term, User};
use knarr_gateway::audit::{self, Auditor};
use knarr_io::SystemClock;
use knarr_machinery::{
    Accept, Dependencies, Encoding, Form, HookCall, HookResult, Hooks, KindEntry, Machinery, Options, Request,
    Response, Status, Verb,
};
use knarr_schema::ownership::{self, Manager};
use knarr_schema::{CompiledKind, FieldError, Library, Reason, Subresource};
use knarr_store::{KeySpace, Record};
use knarr_value::{TypeTable, Value};
use knarr_watch::{Hub, Limits};
use pyo3::exceptions::{PyKeyError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PyTuple};
use tokio::sync::oneshot;

use crate::errors::value_error;
use crate::runtime::start_thread;
use crate::storage::store::Store;
use crate::values::codec::{from_python, to_python};

/// The GIL is released after this many hook calls, so that other threads can run.
const HOOK_BATCH_MAX: usize = 256;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Ignore poisoning: queues and maps change in one step, so a panic leaves no partial state.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a future on this thread. The thread sleeps while the future is pending.
fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

type HookResults = Vec<Result<HookResult, Status>>;
type Job = (Vec<HookCall>, oneshot::Sender<HookResults>);
/// Group, kind and step.
type HookKey = (String, String, &'static str);

struct HookQueue {
    jobs: Mutex<(VecDeque<Job>, bool)>,
    filled: Condvar,
    hooks: Mutex<HashMap<HookKey, Py<PyAny>>>,
}

/// Hooks written in Python. One thread takes all waiting calls, acquires the GIL once and runs them. An exception
/// affects only the object that it was raised for.
pub(crate) struct PythonHooks {
    queue: Arc<HookQueue>,
}

impl PythonHooks {
    fn start() -> PyResult<Arc<Self>> {
        let queue = Arc::new(HookQueue { jobs: Mutex::default(), filled: Condvar::new(), hooks: Mutex::default() });
        let of_thread = Arc::clone(&queue);
        start_thread("knarr-hooks", Box::new(move || run_hooks(&of_thread)))?;
        Ok(Arc::new(Self { queue }))
    }
}

impl Drop for PythonHooks {
    fn drop(&mut self) {
        lock(&self.queue.jobs).1 = true;
        self.queue.filled.notify_all();
    }
}

impl Hooks for PythonHooks {
    fn call(&self, batch: Vec<HookCall>) -> BoxFuture<HookResults> {
        let (answer, answered) = oneshot::channel();
        let calls = batch.len();
        lock(&self.queue.jobs).0.push_back((batch, answer));
        self.queue.filled.notify_one();
        let dropped = move |_| (0..calls).map(|_| Err(Status::internal("the thread of the hooks panicked"))).collect();
        Box::pin(async move { answered.await.unwrap_or_else(dropped) })
    }
}

fn run_hooks(queue: &HookQueue) {
    loop {
        let taken: Vec<Job> = {
            let mut jobs = lock(&queue.jobs);
            while jobs.0.is_empty() {
                if jobs.1 {
                    return;
                }
                jobs = queue.filled.wait(jobs).unwrap_or_else(PoisonError::into_inner);
            }
            let mut calls = 0;
            let fits = jobs.0.iter().take_while(|(batch, _)| {
                calls += batch.len();
                calls <= HOOK_BATCH_MAX
            });
            let count = fits.count().max(1);
            jobs.0.drain(..count).collect()
        };
        let mut done = Vec::with_capacity(taken.len());
        Python::attach(|py| {
            for (batch, answer) in taken {
                let answers: HookResults = batch.into_iter().map(|call| run_hook(py, queue, &call)).collect();
                done.push((answer, answers));
            }
        });
        // Send the results after releasing the GIL, because waking a task may run its code.
        for (answer, answers) in done {
            // Sending fails only if the request was cancelled.
            let _ = answer.send(answers);
        }
    }
}

fn run_hook(py: Python<'_>, queue: &HookQueue, call: &HookCall) -> Result<HookResult, Status> {
    let compiled = &call.kind.compiled;
    let step = call.step.names().first().copied().unwrap_or("");
    let name = (compiled.group.to_string(), compiled.kind.to_string(), step);
    let hook = lock(&queue.hooks).get(&name).map(|hook| hook.clone_ref(py));
    let Some(hook) = hook else {
        return Err(Status::internal(format_args!("{} has no hook {step}", compiled.kind)));
    };
    call_hook(py, &hook, call).map_err(|error| {
        // The Status gets the exception's type and text. The traceback goes to standard error, as usual in Python.
        let text = error.to_string();
        error.print(py);
        Status::internal(format_args!("the hook {step} of {} failed: {text}", compiled.kind))
    })
}

/// `hook(request, new, old)`: request is a dict (operation, user, uid, groups, extra, namespace, name, subresource,
/// dryRun). A validating step returns errors: dicts of `field`, `reason` and `detail` (and `value`). A preparing or
/// mutating step returns the object, or None to leave it unchanged.
fn call_hook(py: Python<'_>, hook: &Py<PyAny>, call: &HookCall) -> PyResult<HookResult> {
    let request = PyDict::new(py);
    request.set_item("operation", call.operation.as_str())?;
    request.set_item("user", &call.user.name)?;
    request.set_item("uid", &call.user.uid)?;
    request.set_item("groups", &call.user.groups)?;
    request.set_item("extra", call.user.extra.iter().cloned().collect::<HashMap<_, _>>())?;
    request.set_item("namespace", call.namespace.as_str())?;
    request.set_item("name", call.name.as_str())?;
    request.set_item("subresource", call.subresource.as_str())?;
    request.set_item("dryRun", call.dry_run)?;
    let new = to_python(py, &call.new)?;
    let old = call.old.as_ref().map(|old| to_python(py, old)).transpose()?;
    let answer = hook.bind(py).call1((request, new, old))?;
    let mut out = HookResult::default();
    if answer.is_none() {
        return Ok(out);
    }
    let validates = call.step.names().iter().any(|name| name.starts_with("validate"));
    if validates {
        for item in answer.try_iter()? {
            out.errors.push(parse_field_error(&from_python(&item?)?)?);
        }
    } else {
        out.object = Some(from_python(&answer)?);
    }
    Ok(out)
}

fn parse_field_error(item: &Value) -> PyResult<FieldError> {
    let wanted = item.str_at(&["reason"]);
    let reason = Reason::ALL
        .into_iter()
        .find(|reason| format!("{reason:?}") == wanted || reason.cause() == wanted)
        .ok_or_else(|| PyValueError::new_err(format!("{wanted:?} is not a valid reason for a field error")))?;
    Ok(FieldError {
        path: item.str_at(&["field"]).to_owned(),
        reason,
        value: item.get("value").cloned(),
        detail: item.str_at(&["detail"]).to_owned(),
    })
}

/// Serves the API's verbs on the objects in a store.
#[pyclass(name = "Machinery", module = "knarr._core", frozen)]
pub(crate) struct PyMachinery {
    machinery: Arc<Machinery>,
    hooks: Arc<PythonHooks>,
    library: Library,
    pub(crate) audit: OnceLock<Arc<Auditor>>,
}

impl PyMachinery {
    pub(crate) fn shared(&self) -> Arc<Machinery> {
        Arc::clone(&self.machinery)
    }

    fn find_kind(&self, group: &str, version: &str, plural: &str) -> PyResult<Arc<KindEntry>> {
        self.machinery
            .registry()
            .find(group, version, plural)
            .cloned()
            .ok_or_else(|| PyKeyError::new_err(format!("{group}/{version}/{plural} is not served")))
    }
}

/// Calls `Machinery::tick` once a second until the machinery is dropped.
fn run_ticker(machinery: &Weak<Machinery>) {
    loop {
        thread::sleep(Duration::from_secs(1));
        let Some(machinery) = machinery.upgrade() else { return };
        block_on(machinery.tick());
    }
}

pub(crate) fn parse_accept(accept: &str) -> Accept {
    let encoding = match accept.split(';').next().unwrap_or("") {
        "application/yaml" => Encoding::Yaml,
        "application/vnd.kubernetes.protobuf" => Encoding::Protobuf,
        _ => Encoding::Json,
    };
    let form = if accept.contains("as=Table") { Form::Table { version: "v1" } } else { Form::Object };
    Accept { encoding, form }
}

fn field_errors_to_python(py: Python<'_>, errors: &[FieldError]) -> PyResult<Vec<Py<PyAny>>> {
    errors
        .iter()
        .map(|error| {
            let dict = PyDict::new(py);
            dict.set_item("field", &error.path)?;
            dict.set_item("reason", error.reason.cause())?;
            dict.set_item("message", error.message())?;
            Ok(dict.into_any().unbind())
        })
        .collect()
}

#[pymethods]
impl PyMachinery {
    /// Create the machinery for a store. `types` is the serialized type table; raises ValueError if it is corrupt.
    #[new]
    fn new(store: &Store, types: &[u8]) -> PyResult<Self> {
        let types = Arc::new(TypeTable::load(types).map_err(value_error)?);
        let store = store.inner();
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let hub = Arc::new(Hub::new(Arc::clone(&store), Arc::clone(&clock), Limits::default()));
        let hooks = PythonHooks::start()?;
        // The seed only has to differ after a restart, so that names and uids do not repeat.
        let seed = RandomState::new().build_hasher().finish();
        let machinery = Machinery::new(Dependencies {
            store,
            hub,
            clock,
            rng: Box::new(SeededRng::new(seed)),
            hooks: Arc::clone(&hooks) as Arc<dyn Hooks>,
            types,
        });
        let weak = Arc::downgrade(&machinery);
        start_thread("knarr-tick", Box::new(move || run_ticker(&weak)))?;
        Ok(Self { machinery, hooks, library: knarr_kinds::library(), audit: OnceLock::new() })
    }

    /// Adds kinds atomically. Each kind is a pair: the output of `Kind.encode`, and a dict from step name to hook.
    /// Raises ValueError, and adds nothing, if any kind is invalid.
    fn add_kinds(&self, py: Python<'_>, kinds: Vec<(Bound<'_, PyBytes>, Bound<'_, PyDict>)>) -> PyResult<()> {
        // Release the GIL, because compiling hundreds of validation rules takes 50 ms.
        let docs: Vec<Vec<u8>> = kinds.iter().map(|(doc, _)| doc.as_bytes().to_vec()).collect();
        let compile = |doc: &Vec<u8>| CompiledKind::compile(doc, self.machinery.types(), &self.library);
        let all: Result<Vec<_>, _> = py.detach(|| docs.iter().map(compile).collect());
        let all = all.map_err(value_error)?;
        let mut hooks: Vec<(HookKey, Py<PyAny>)> = Vec::new();
        for (compiled, (_, given)) in all.iter().zip(kinds) {
            for step in compiled.hooks.names() {
                let hook = given.get_item(step)?.ok_or_else(|| {
                    PyValueError::new_err(format!("{} declares the hook {step}, but it was not passed", compiled.kind))
                })?;
                hooks.push(((compiled.group.to_string(), compiled.kind.to_string(), step), hook.unbind()));
            }
        }
        let all = CompiledKind::link_versions(all).map_err(value_error)?;
        lock(&self.hooks.queue.hooks).extend(hooks);
        self.machinery.add_kinds(all);
        Ok(())
    }

    /// Stops serving a kind. Its stored objects remain. Raises KeyError if it is not served.
    fn remove_kind(&self, group: &str, version: &str, plural: &str) -> PyResult<()> {
        let entry = self.find_kind(group, version, plural)?;
        self.machinery.remove_kind(group, version, plural);
        let compiled = &entry.compiled;
        let registry = self.machinery.registry();
        if !registry.iter().any(|other| other.compiled.group == compiled.group && other.compiled.kind == compiled.kind)
        {
            let of = |(group, kind, _): &HookKey| *group == *compiled.group && *kind == *compiled.kind;
            lock(&self.hooks.queue.hooks).retain(|name, _| !of(name));
        }
        Ok(())
    }

    /// Replaces the set of webhooks and policies that come from manifests.
    fn set_admission_manifests(&self, by_plural: &Bound<'_, PyAny>) -> PyResult<()> {
        self.machinery.set_admission_manifests(&from_python(by_plural)?);
        Ok(())
    }

    /// The metrics of mutating admission policies.
    #[staticmethod]
    fn mutation_metrics() -> String {
        knarr_machinery::mutation_metrics()
    }

    /// The names of a cluster-scoped kind's objects, each with its revision. Raises KeyError if it is not served.
    fn revisions(&self, group: &str, version: &str, plural: &str) -> PyResult<Vec<(String, u64)>> {
        let entry = self.find_kind(group, version, plural)?;
        let (from, to) = entry.range("");
        let mut found = Vec::new();
        let visit = &mut |key: &Bytes, record: &Arc<Record>| {
            found.push((entry.split_key(key).1.to_owned(), record.mod_revision.0));
            true
        };
        let visited = self.machinery.store().visit(KeySpace::Cluster, &from, &to, None, visit);
        visited.map_err(value_error)?;
        Ok(found)
    }

    /// The objects that were written after a revision, as NAMESPACE/NAME. None if the watch history no longer reaches
    /// back to that revision.
    fn changed_keys(&self, group: &str, version: &str, plural: &str, after: u64) -> PyResult<Option<Vec<String>>> {
        let entry = self.find_kind(group, version, plural)?;
        let (_, keys) = self.machinery.hub().changed_keys(entry.resource, Revision(after));
        let relative = |key: &Bytes| String::from_utf8_lossy(&key[entry.prefix.len()..]).into_owned();
        Ok(keys.map(|keys| keys.iter().map(relative).collect()))
    }

    /// Stores objects as they are, without admission. Raises KeyError if the kind is not served, and ValueError.
    fn load(&self, group: &str, version: &str, plural: &str, objects: &Bound<'_, PyList>) -> PyResult<()> {
        let entry = self.find_kind(group, version, plural)?;
        let values = objects.iter().map(|object| from_python(&object)).collect::<PyResult<Vec<_>>>()?;
        let loaded = objects.py().detach(|| block_on(self.machinery.load(&entry, values)));
        loaded.map_err(|status| PyValueError::new_err(status.message))
    }

    /// The kinds served: (group, version, plural, kind, namespaced).
    fn kinds(&self) -> Vec<(String, String, String, String, bool)> {
        let registry = self.machinery.registry();
        let row = |entry: &Arc<KindEntry>| {
            let kind = &entry.compiled;
            let text = |s: &knarr_value::Str| s.to_string();
            (text(&kind.group), text(&kind.version), text(&kind.plural), text(&kind.kind), kind.namespaced)
        };
        registry.iter().map(row).collect()
    }

    /// Processes one request without authentication or authorization, and returns (code, content type, body). Raises
    /// KeyError for a kind that is not served, and ValueError for an unknown verb or a watch.
    ///
    /// - user: a name, or a name and its groups.
    /// - term: a write is rejected unless this is still the leader's term. 0 accepts any term.
    #[allow(clippy::too_many_arguments)]
    #[pyo3(signature = (user, verb, group, version, plural, namespace = "", name = "", subresource = "", query = None, body = None, content_type = "application/json", accept = "application/json", term = 0))]
    fn handle<'py>(
        &self,
        py: Python<'py>,
        user: &Bound<'py, PyAny>,
        verb: &str,
        group: &str,
        version: &str,
        plural: &str,
        namespace: &str,
        name: &str,
        subresource: &str,
        query: Option<HashMap<String, String>>,
        body: Option<&[u8]>,
        content_type: &str,
        accept: &str,
        term: u64,
    ) -> PyResult<(u16, &'static str, Bound<'py, PyBytes>)> {
        let (user, groups) = match user.cast::<PyTuple>() {
            Ok(pair) => pair.extract::<(String, Vec<String>)>()?,
            Err(_) => (user.extract::<String>()?, Vec::new()),
        };
        let verb = Verb::parse(verb)
            .filter(|verb| *verb != Verb::Watch)
            .ok_or_else(|| PyValueError::new_err(format!("{verb:?} is not a verb with a single response")))?;
        let term = (term > 0).then_some(Term(term));
        let mut options = Options { user_agent: "knarr".into(), term, ..Options::default() };
        for (key, value) in query.unwrap_or_default() {
            options.set(&key, &value).map_err(|status| PyValueError::new_err(status.message))?;
        }
        let request = Request {
            verb,
            kind: self.find_kind(group, version, plural)?,
            namespace: namespace.into(),
            name: name.into(),
            subresource: subresource.into(),
            user: Arc::new(User { name: user, groups, ..User::default() }),
            body: Bytes::copy_from_slice(body.unwrap_or_default()),
            content_type: content_type.into(),
            accept: parse_accept(accept),
            options,
        };
        let trail = self.audit.get().and_then(|audit| audit.begin_call(&request, true));
        let response = py.detach(|| block_on(audit::run_audited(trail, self.machinery.handle(request))));
        let code = response.code();
        let (Response::Whole { content_type, .. } | Response::Watch { content_type, .. }) = response;
        Ok((code, content_type, PyBytes::new(py, &response.body())))
    }

    /// decode(group, version, plural, object) -> (object in canonical form, strict errors). Raises ValueError with Go's
    /// message.
    fn decode<'py>(
        &self,
        py: Python<'py>,
        group: &str,
        version: &str,
        plural: &str,
        object: &Bound<'py, PyAny>,
    ) -> PyResult<(Bound<'py, PyAny>, Vec<String>)> {
        let entry = self.find_kind(group, version, plural)?;
        let decoded = entry.compiled.decode(from_python(object)?).map_err(value_error)?;
        Ok((to_python(py, &decoded.value)?, decoded.unknown))
    }

    /// The object with its defaults. It must already be decoded.
    fn default<'py>(
        &self,
        py: Python<'py>,
        group: &str,
        version: &str,
        plural: &str,
        object: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let entry = self.find_kind(group, version, plural)?;
        let mut value = from_python(object)?;
        entry.compiled.apply_defaults(&mut value);
        to_python(py, &value)
    }

    /// Field errors of a new object, as dicts of field, reason and message.
    fn validate_create(
        &self,
        py: Python<'_>,
        group: &str,
        version: &str,
        plural: &str,
        object: &Bound<'_, PyAny>,
    ) -> PyResult<Vec<Py<PyAny>>> {
        let entry = self.find_kind(group, version, plural)?;
        field_errors_to_python(py, &entry.compiled.validate_create(&from_python(object)?))
    }

    /// Returns the field errors of an update.
    #[allow(clippy::too_many_arguments)]
    #[pyo3(signature = (group, version, plural, new, old, subresource = ""))]
    fn validate_update(
        &self,
        py: Python<'_>,
        group: &str,
        version: &str,
        plural: &str,
        new: &Bound<'_, PyAny>,
        old: &Bound<'_, PyAny>,
        subresource: &str,
    ) -> PyResult<Vec<Py<PyAny>>> {
        let entry = self.find_kind(group, version, plural)?;
        let (new, old) = (from_python(new)?, from_python(old)?);
        field_errors_to_python(py, &entry.compiled.validate_update(&new, &old, Subresource::from_name(subresource)))
    }

    /// The object with a patch applied. how: json, merge or strategic. Raises ValueError.
    #[allow(clippy::too_many_arguments)]
    fn patch<'py>(
        &self,
        py: Python<'py>,
        group: &str,
        version: &str,
        plural: &str,
        object: &Bound<'py, PyAny>,
        patch: &Bound<'py, PyAny>,
        how: &str,
    ) -> PyResult<Bound<'py, PyAny>> {
        use knarr_schema::patch::{json_patch, merge_patch, strategic};
        let entry = self.find_kind(group, version, plural)?;
        let (object, patch) = (from_python(object)?, from_python(patch)?);
        let patched = match how {
            "json" => json_patch(object, &patch),
            "merge" => Ok(merge_patch(object, patch)),
            "strategic" => strategic(&entry.compiled.types, entry.compiled.type_id, object, patch),
            other => return Err(PyValueError::new_err(format!("{other:?} is not a patch type"))),
        };
        to_python(py, &patched.map_err(value_error)?)
    }

    /// Server-side apply of a configuration to a live object ({} for none). Raises ValueError listing any conflicts.
    #[allow(clippy::too_many_arguments)]
    #[pyo3(signature = (group, version, plural, live, config, manager, force = false))]
    fn apply<'py>(
        &self,
        py: Python<'py>,
        group: &str,
        version: &str,
        plural: &str,
        live: &Bound<'py, PyAny>,
        config: &Bound<'py, PyAny>,
        manager: &str,
        force: bool,
    ) -> PyResult<Bound<'py, PyAny>> {
        let entry = self.find_kind(group, version, plural)?;
        let manager = Manager::new(manager, "", entry.api_version.clone());
        let (live, config) = (from_python(live)?, from_python(config)?);
        let now = SystemClock.wall();
        let applied = entry
            .with_schema(|schema| ownership::apply(schema, &live, &config, &manager, force, now))
            .map_err(value_error)?;
        to_python(py, &applied)
    }

    /// Returns the kind's column definitions and the object's cells.
    fn table<'py>(
        &self,
        py: Python<'py>,
        group: &str,
        version: &str,
        plural: &str,
        object: &Bound<'py, PyAny>,
    ) -> PyResult<(Bound<'py, PyAny>, Bound<'py, PyAny>)> {
        let entry = self.find_kind(group, version, plural)?;
        let columns = Value::List(entry.compiled.columns.definitions());
        let now = SystemClock.wall();
        let cells = entry.compiled.columns.cells(&from_python(object)?, now);
        Ok((to_python(py, &columns)?, to_python(py, &Value::List(cells))?))
    }
}
