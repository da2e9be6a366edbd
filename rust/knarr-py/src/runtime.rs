//! The threads of a process: one tokio runtime, which the gateway, the node server and DNS share, and separate threads
//! for other work.

use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use knarr_base::restart_on_panic;
use pyo3::exceptions::PyOSError;
use pyo3::{PyResult, Python};
use tokio::runtime::{Builder, Runtime};

/// One worker per two cores, but at least 2 and at most 16. On a small machine, more than two workers would only
/// compete for the cores.
fn worker_count() -> usize {
    std::thread::available_parallelism().map_or(2, |cores| (cores.get() / 2).clamp(2, 16))
}

/// A process's runtime. The runtime's threads do not survive a fork, so a forked process creates a new runtime in
/// `child`. The inherited runtime is never dropped, because it shares descriptors with the parent.
struct ProcessRuntime {
    process: u32,
    runtime: Runtime,
    child: OnceLock<Box<ProcessRuntime>>,
}

/// The runtime, created at the first use in each process. Raises OSError if its threads cannot be started.
pub(crate) fn runtime() -> PyResult<&'static Runtime> {
    static FIRST: OnceLock<Box<ProcessRuntime>> = OnceLock::new();
    let (process, mut slot) = (std::process::id(), &FIRST);
    while let Some(generation) = slot.get() {
        if generation.process == process && generation.child.get().is_none() {
            return Ok(&generation.runtime);
        }
        slot = &generation.child;
    }
    let runtime = Builder::new_multi_thread()
        .worker_threads(worker_count())
        .thread_name("knarr-io")
        .enable_all()
        .build()
        .map_err(|cause| PyOSError::new_err(format!("cannot start the I/O threads: {cause}")))?;
    Ok(&slot.get_or_init(|| Box::new(ProcessRuntime { process, runtime, child: OnceLock::new() })).runtime)
}

/// Runs a future on this thread without the GIL. The future's type is erased, so that tokio's `block_on` is compiled
/// only once.
pub(crate) fn block_on<T: Send>(py: Python<'_>, work: impl Future<Output = T> + Send) -> PyResult<T> {
    let mut output = None;
    block_on_boxed(py, Box::pin(async { output = Some(work.await) }))?;
    Ok(output.expect("the future has finished"))
}

fn block_on_boxed(py: Python<'_>, work: knarr_base::BorrowedFuture<'_, ()>) -> PyResult<()> {
    let runtime = runtime()?;
    py.detach(|| runtime.block_on(work));
    Ok(())
}

/// The pause of a thread after a panic, so that repeated panics do not fill the log.
const PANIC_PAUSE: Duration = Duration::from_secs(1);

/// Starts a thread that runs `work`. If `work` panics, the thread logs the reason and calls `work` again, so only the
/// work in progress is lost. The thread ends when `work` returns.
pub(crate) fn start_thread(name: &'static str, work: Box<dyn FnMut() + Send>) -> std::io::Result<()> {
    let on_panic = move |why: &str| {
        tracing::error!(thread = name, error = why, "thread panicked, restarting");
        thread::sleep(PANIC_PAUSE);
    };
    thread::Builder::new().name(name.to_owned()).spawn(move || restart_on_panic(work, on_panic)).map(drop)
}
