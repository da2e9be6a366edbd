//! The module `knarr._core`, from which Python assembles a server, an agent and controllers. It only converts values
//! and releases the GIL, and has no logic of its own. Each part is one file with a `register`.

use mimalloc::MiMalloc;
use pyo3::prelude::*;

mod admission;
mod aggregator;
mod audit;
mod client;
mod clock;
mod codec;
mod completions;
mod dns;
mod encryption;
mod forwarder;
mod gateway;
mod hollow;
mod log_export;
mod logs;
mod machinery;
mod metrics;
mod nodeserver;
mod ownership;
mod pause;
mod plan;
mod pod;
mod quota;
mod records;
mod response_stream;
mod routes;
mod runtime;
mod schedule;
mod scheduler;
mod snapshot;
mod spdy;
mod store;
mod user;
mod values;
mod view;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

#[pymodule]
#[pyo3(name = "_core")]
fn core(m: &Bound<'_, PyModule>) -> PyResult<()> {
    m.add("__version__", env!("CARGO_PKG_VERSION"))?;
    admission::register(m)?;
    aggregator::register(m)?;
    audit::register(m)?;
    client::register(m)?;
    clock::register(m)?;
    codec::register(m)?;
    completions::register(m)?;
    dns::register(m)?;
    encryption::register(m)?;
    forwarder::register(m)?;
    gateway::register(m)?;
    hollow::register(m)?;
    log_export::register(m)?;
    logs::register(m)?;
    machinery::register(m)?;
    metrics::register(m)?;
    nodeserver::register(m)?;
    ownership::register(m)?;
    pause::register(m)?;
    pod::register(m)?;
    quota::register(m)?;
    records::register(m)?;
    response_stream::register(m)?;
    schedule::register(m)?;
    scheduler::register(m)?;
    snapshot::register(m)?;
    spdy::register(m)?;
    store::register(m)?;
    values::register(m)?;
    view::register(m)
}
