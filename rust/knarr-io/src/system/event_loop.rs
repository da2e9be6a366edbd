//! An event loop that runs on its caller's thread. That thread may also do blocking work.
//!
//! The loop's tasks run only while that thread drives the loop. So an incoming packet wakes only the thread that
//! handles the packet.

use std::pin::{Pin, pin};
use std::time::{Duration, Instant};

use knarr_base::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep_until};

/// How long a dropped loop waits for the disk operations of its tasks.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A runtime that may be dropped anywhere, even inside another runtime. Dropping it ends its tasks and their sockets.
pub(crate) struct OwnedRuntime(Option<Runtime>);

impl OwnedRuntime {
    pub fn new(builder: &mut Builder) -> std::io::Result<Self> {
        builder.enable_all().build().map(|runtime| Self(Some(runtime)))
    }

    fn get(&self) -> &Runtime {
        self.0.as_ref().expect("only `drop` takes the runtime")
    }

    /// Spawns a task. It is boxed, so that tokio's task code is compiled once.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.get().spawn(Box::pin(task) as BoxFuture<()>);
    }
}

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        let may_block = Handle::try_current().is_err();
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_timeout(if may_block { CLOSE_TIMEOUT } else { Duration::ZERO });
        }
    }
}

pub(crate) struct EventLoop {
    /// Kept between waits, because setting a timer costs a system call.
    timer: Mutex<Option<Pin<Box<Sleep>>>>,
    runtime: OwnedRuntime,
}

impl EventLoop {
    pub fn new() -> std::io::Result<Self> {
        Ok(Self { timer: Mutex::new(None), runtime: OwnedRuntime::new(&mut Builder::new_current_thread())? })
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Calls `wake`, and runs the tasks that have been woken. Waking them outside the loop would cost a system call.
    pub fn wake_and_run(&self, wake: impl FnOnce()) {
        self.runtime.get().block_on(async {
            wake();
            yield_now().await;
        });
    }

    /// Runs the tasks whose sockets or timers are ready. Never waits.
    pub fn run_ready_tasks(&self) {
        self.runtime.get().block_on(async {
            yield_now().await; // polls the sockets
            yield_now().await; // runs the sockets' tasks
        });
    }

    /// Runs the tasks until `event` completes or the deadline passes. Returns false after the deadline.
    pub fn run_until(&self, event: impl Future<Output = ()>, deadline: Option<Instant>) -> bool {
        let mut timer = self.timer.lock();
        let event = pin!(event);
        self.runtime.get().block_on(async {
            let deadline = deadline.map(tokio::time::Instant::from_std);
            if timer.as_ref().map(|timer| timer.deadline()) != deadline {
                *timer = deadline.map(|deadline| Box::pin(sleep_until(deadline)));
            }
            let Some(timer) = timer.as_mut() else {
                event.await;
                return true;
            };
            tokio::select! {
                biased;
                () = event => true,
                () = timer => false,
            }
        })
    }
}
