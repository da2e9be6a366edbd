//! The module `knarr._core`, from which Python assembles a server, an agent and controllers. It only converts values
//! and releases the GIL, and has no logic of its own.

use pyo3::prelude::*;

mod allocator;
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

#[pymodule(name = "_core")]
mod module {
    use pyo3::prelude::*;
    use pyo3::types::PyBytes;

    #[pymodule_export]
    use crate::allocator::release_memory;
    #[pymodule_export]
    use crate::client::{
        completions::Completions,
        feed::{Feed, Subscription},
        hollow::{ChangeTimes, HeldWatches, HollowNodes, Journal, StallMeter, Track, Volley},
        ownership::Ownership,
        page::Page,
        transport::{Channels, Chunks, Pending, Transport, check},
        view::{Counts, Lens, Tracker, View, WatchStatus},
    };
    #[pymodule_export]
    use crate::logging::set_log_level;
    #[pymodule_export]
    use crate::metrics::{certificate_expiry, client_metrics, fsync_metrics, process_metrics};
    #[pymodule_export]
    use crate::node::{
        dns::Dns,
        forwarder::{Forwarder, ask_masters},
        log_export::{LogExport, VictoriaLogsQuery, VictoriaLogsRows, otlp_rejected_lines},
        logs::{LogFilter, LogLabels, LogSearch, LogStore},
        server::{NodeCall, NodeServer},
        spdy::SpdySession,
    };
    #[pymodule_export]
    use crate::scheduling::{
        scheduler::{RemoteScheduler, Scheduler},
        snapshot::{Decoder, Snapshot},
    };
    #[pymodule_export]
    use crate::server::{
        admission::check_types,
        aggregator::Aggregator,
        audit::{AuditQueue, start_audit},
        clock::advance,
        gateway::Gateway,
        machinery::PyMachinery,
        quota::Quota,
        response_stream::ResponseStream,
        routes::PyColdRequest,
        user::PyUser,
    };
    #[pymodule_export]
    use crate::storage::{encryption::Encryption, history::PyHistory, records::Records, store::Store};
    #[pymodule_export]
    use crate::values::{
        codec::{
            CodecError, JsonError, ProtobufError, PyQuantity, QuantityError, YamlError, YamlNode, json_dumps,
            json_loads, protobuf_decode, protobuf_encode, yaml_dump, yaml_load_all, yaml_nodes,
        },
        cron::CronSchedule,
        formats::{
            JsonPath, apply_patch, duration_seconds, format_errors, selector_matches, selector_requirements, unquoted,
        },
        pod::{PyPlacement, host_ports, pod_total, qos_class, selects},
    };

    /// Starts logging at the level `warning`, and adds the constants.
    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        knarr_io::logging::init();
        module.add("__version__", env!("CARGO_PKG_VERSION"))?;
        module.add("FEATURE_LEVEL", knarr_store::LEVEL_LATEST)?;
        module.add("STORE_QUOTA_BYTES", knarr_base::limits::SPACE_BYTES_MAX)?;
        // The static pause program, from which Python builds the sandbox image.
        module.add("PAUSE", PyBytes::new(module.py(), include_bytes!(concat!(env!("OUT_DIR"), "/pause"))))
    }
}
