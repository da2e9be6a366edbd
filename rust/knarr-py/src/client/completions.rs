//! `_core.Completions`: passes results from the core's threads to an asyncio event loop.
//!
//! Each loop has one queue, and watches a socket. Threads add results, and write to the socket only if the queue was
//! empty, so that a busy loop is woken once for many results. The loop takes all results at once, and only its own
//! thread touches Python objects.

use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use pyo3::prelude::*;

use crate::errors::os_error;

/// A closure that creates a call's Python result. It runs on the event loop's thread.
type MakeResult = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// An entry of the queue: the result of a call, or an informer's notification.
pub enum Item {
    Result { future: Py<PyAny>, make_result: MakeResult },
    Notification { callback: Arc<Py<PyAny>>, event: &'static str, reason: Box<str>, pending: Option<Arc<AtomicBool>> },
}

pub struct Queue {
    items: Mutex<Vec<Item>>,
    wake_reader: UnixStream,
    wake_writer: UnixStream,
}

impl Queue {
    fn new() -> std::io::Result<Self> {
        let (wake_reader, wake_writer) = UnixStream::pair()?;
        wake_reader.set_nonblocking(true)?;
        wake_writer.set_nonblocking(true)?;
        Ok(Self { items: Mutex::default(), wake_reader, wake_writer })
    }

    pub fn push(&self, item: Item) {
        let first = {
            let mut items = self.items.lock();
            items.push(item);
            items.len() == 1
        };
        if first {
            // This fails only if the socket is full, and then the loop wakes anyway.
            let _ = (&self.wake_writer).write(&[0]);
        }
    }

    /// Takes all queued items. Drains the socket before it empties the queue, so that no wake-up is lost.
    fn take(&self) -> Vec<Item> {
        let _ = (&self.wake_reader).read(&mut [0; 64]);
        std::mem::take(&mut *self.items.lock())
    }
}

#[pyclass(frozen, module = "knarr._core")]
pub struct Completions {
    pub queue: Arc<Queue>,
}

#[pymethods]
impl Completions {
    #[new]
    fn new() -> PyResult<Self> {
        let queue = Queue::new().map_err(os_error)?;
        Ok(Self { queue: Arc::new(queue) })
    }

    /// For `loop.add_reader(completions.fileno(), completions.run)`.
    fn fileno(&self) -> RawFd {
        self.queue.wake_reader.as_raw_fd()
    }

    /// Deliver all results. Futures that are already done (cancelled) are skipped.
    fn run(&self, py: Python<'_>) -> PyResult<()> {
        for item in self.queue.take() {
            match item {
                Item::Result { future, make_result } => {
                    let future = future.bind(py);
                    if future.call_method0(pyo3::intern!(py, "done"))?.is_truthy()? {
                        continue;
                    }
                    match make_result(py) {
                        Ok(value) => future.call_method1(pyo3::intern!(py, "set_result"), (value,))?,
                        Err(error) => future.call_method1(pyo3::intern!(py, "set_exception"), (error,))?,
                    };
                }
                Item::Notification { callback, event, reason, pending } => {
                    if let Some(pending) = pending {
                        pending.store(false, Ordering::Release); // A later change sends another notification.
                    }
                    if let Err(error) = callback.bind(py).call1((event, &*reason)) {
                        error.write_unraisable(py, Some(callback.bind(py)));
                    }
                }
            }
        }
        Ok(())
    }
}
