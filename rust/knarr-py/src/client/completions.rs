//! `_core.Completions`: passes results from the core's threads to an asyncio event loop.
//!
//! Each loop has one queue, and watches an eventfd. Threads add results, and write to the eventfd only if the queue was
//! empty, so that a busy loop is woken once for many results. The loop takes all results at once, and only its own
//! thread touches Python objects.

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use pyo3::prelude::*;

use crate::errors::os_error;

/// Creates the result of a call on the loop's thread.
type MakeResult = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// An entry of the queue: the result of a call, or an informer's notification.
pub enum Item {
    Result { future: Py<PyAny>, make_result: MakeResult },
    Notification { callback: Arc<Py<PyAny>>, event: &'static str, reason: Box<str>, pending: Option<Arc<AtomicBool>> },
}

pub struct Queue {
    items: Mutex<Vec<Item>>,
    wake: OwnedFd,
}

impl Queue {
    fn new() -> std::io::Result<Self> {
        // SAFETY: eventfd takes no pointers, and nobody else owns the returned descriptor.
        #[allow(unsafe_code)]
        let wake = unsafe {
            let descriptor = libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK);
            if descriptor < 0 {
                return Err(std::io::Error::last_os_error());
            }
            OwnedFd::from_raw_fd(descriptor)
        };
        Ok(Self { items: Mutex::default(), wake })
    }

    pub fn push(&self, item: Item) {
        let first = {
            let mut items = self.items.lock();
            items.push(item);
            items.len() == 1
        };
        if first {
            self.set_signaled(true);
        }
    }

    /// Sets the eventfd's counter, or resets it.
    fn set_signaled(&self, set: bool) {
        let mut counter = 1_u64;
        let at = std::ptr::from_mut(&mut counter).cast();
        // SAFETY: an eventfd transfers eight bytes, the size of `counter`. A full or empty counter is harmless.
        #[allow(unsafe_code)]
        unsafe {
            if set {
                libc::write(self.wake.as_raw_fd(), at, 8);
            } else {
                libc::read(self.wake.as_raw_fd(), at, 8);
            }
        }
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
        self.queue.wake.as_raw_fd()
    }

    /// Deliver all results. Futures that are already done (cancelled) are skipped.
    fn run(&self, py: Python<'_>) -> PyResult<()> {
        self.queue.set_signaled(false);
        let items = std::mem::take(&mut *self.queue.items.lock());
        for item in items {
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
