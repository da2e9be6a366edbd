//! The module `knarr._core`, from which Python assembles a server, an agent and controllers. It only converts values
//! and releases the GIL, and has no logic of its own. Each part is one file with a `register`.

use mimalloc::MiMalloc;
use pyo3::prelude::*;

mod client;
mod errors;
mod logging;
mod metrics;
mod node;
mod runtime;
mod scheduling;
mod server;
mod storage;
mod values;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

#[pymodule]
#[pyo3(name = "_core")]
fn core(m: &Bound<'_, PyModule>) -> PyResult<()> {
    m.add("__version__", env!("CARGO_PKG_VERSION"))?;
    client::completions::register(m)?;
    client::hollow::register(m)?;
    client::ownership::register(m)?;
    client::transport::register(m)?;
    client::view::register(m)?;
    logging::register(m)?;
    metrics::register(m)?;
    node::dns::register(m)?;
    node::forwarder::register(m)?;
    node::log_export::register(m)?;
    node::logs::register(m)?;
    node::pause::register(m)?;
    node::server::register(m)?;
    node::spdy::register(m)?;
    scheduling::scheduler::register(m)?;
    scheduling::snapshot::register(m)?;
    server::admission::register(m)?;
    server::aggregator::register(m)?;
    server::audit::register(m)?;
    server::clock::register(m)?;
    server::gateway::register(m)?;
    server::machinery::register(m)?;
    server::quota::register(m)?;
    server::response_stream::register(m)?;
    storage::encryption::register(m)?;
    storage::records::register(m)?;
    storage::store::register(m)?;
    values::codec::register(m)?;
    values::cron::register(m)?;
    values::formats::register(m)?;
    values::pod::register(m)
}
