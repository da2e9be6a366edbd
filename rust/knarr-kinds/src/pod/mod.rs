//! Pod: its spec (also used in templates), status, resources, volumes and table cells.

mod annotations;
mod cells;
mod containers;
mod defaults;
mod ephemeral;
mod feature_gates;
mod handlers;
mod label_keys;
mod lifecycle;
mod profiles;
mod references;
mod resize;
mod resources;
mod spec;
mod status;
mod status_update;
mod tolerations;
pub mod update;
mod volumes;
mod warnings;
mod windows;

use knarr_schema::Natives;
use knarr_schema::library::{Rule, with};
use knarr_schema::path::Path;
use knarr_schema::table::cells::text_or;
use knarr_value::Value;

use crate::{behavior, list, plugin};

pub use resources::{amount, amounts, base_name, check_limits, container_name, is_standard_quota, overcommits};
pub use warnings::{deprecated_label, required_node_term};

const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Visits each container of a PodSpec with its path, in Kubernetes' order.
fn each_container(spec: &Value, path: &Path<'_>, see: &mut dyn FnMut(&Value, &Path<'_>)) {
    for field in CONTAINER_LISTS {
        let place = path.field(field);
        for (index, container) in list(spec, field).iter().enumerate() {
            see(container, &place.index(index));
        }
    }
}

pub const NATIVES: Natives = Natives {
    rules: &[
        ("resources", Rule::With(|given| with(given, resources::requirements))),
        ("hostPorts", Rule::Plain(containers::host_ports)),
        ("hostNetworkPorts", Rule::Plain(containers::host_network_ports)),
        ("initHostPorts", Rule::Plain(containers::init_host_ports)),
        ("hostSysctls", Rule::Plain(spec::host_sysctls)),
        ("labelKeys", Rule::Plain(label_keys::check)),
        ("overhead", Rule::Plain(resources::overhead)),
        ("withinPodResources", Rule::Plain(resources::within_pod)),
        ("ephemeralClaimNames", Rule::Plain(volumes::ephemeral_claim_names)),
        ("profileAnnotations", Rule::Plain(profiles::match_annotations)),
        ("windowsUserName", Rule::Plain(windows::user_name)),
        ("hostProcess", Rule::Plain(windows::host_process)),
        ("initNames", Rule::Plain(containers::init_names)),
        ("envFrom", Rule::Plain(containers::env_from)),
        ("resizePolicy", Rule::Plain(containers::resize_policy)),
        ("escalationPrivileged", Rule::Plain(containers::escalation_privileged)),
        ("escalationCapabilities", Rule::Plain(containers::escalation_capabilities)),
        ("headerNames", Rule::Plain(handlers::header_names)),
        ("sleepSeconds", Rule::Plain(handlers::sleep_seconds)),
        ("downwardFiles", Rule::Plain(volumes::downward_files)),
        ("projectedPaths", Rule::Plain(volumes::projected_paths)),
        ("mounts", Rule::Plain(volumes::mounts)),
        ("devices", Rule::Plain(volumes::devices)),
        ("searches", Rule::Plain(spec::searches)),
        ("gateName", Rule::Plain(spec::gate_name)),
        ("spreadRepeated", Rule::Plain(spec::spread_repeated)),
        ("affinityNamespaces", Rule::Plain(spec::affinity_namespaces)),
        ("tolerationOperator", Rule::Plain(spec::toleration_operator)),
        ("tolerationEffect", Rule::Plain(spec::toleration_effect)),
        ("tolerationValue", Rule::Plain(spec::toleration_value)),
        ("trimmed", Rule::Plain(spec::trimmed)),
        ("minDomains", Rule::Plain(spec::min_domains)),
        ("osName", Rule::Plain(spec::os_name)),
        ("fieldRef", Rule::With(|given| with(given, references::field))),
        ("resourceFieldRef", Rule::With(|given| with(given, references::resource))),
        ("portNumberOrName", Rule::Plain(references::port)),
        ("ephemeralContainers", Rule::Plain(ephemeral::added)),
        ("ephemeralNotStatic", Rule::Plain(ephemeral::not_static)),
        ("podAnnotations", Rule::Plain(annotations::of_pod)),
        ("templateAnnotations", Rule::Plain(annotations::of_template)),
        ("podUpdate", Rule::Plain(update::run)),
        ("podResize", Rule::Plain(resize::run)),
        ("podStatusUpdate", Rule::Plain(status_update::run)),
        ("podWarnings", Rule::Plain(warnings::run)),
        ("nameWarning", Rule::With(|given| with(given, warnings::name))),
    ],
    defaults: &[
        ("imagePullPolicy", defaults::image_pull_policy),
        ("requestsFromLimits", defaults::container_requests),
        ("podLevelRequests", defaults::pod_level_requests),
        ("hostNetworkPorts", defaults::host_ports),
    ],
    steps: &[
        ("gatedFields", feature_gates::drop_fields),
        ("labelKeys", label_keys::merge),
        ("appArmorFields", profiles::apparmor_from_annotations),
        ("podHugePages", defaults::pod_level_huge_pages),
        ("podStatus", status::new),
        ("podStatusUpdate", status::update),
        ("podResize", resize::prepare),
    ],
    cells: &[
        ("pod.ready", cells::ready),
        ("pod.status", cells::status),
        ("pod.restarts", cells::restarts),
        ("pod.ip", cells::ip),
        ("pod.node", |row| text_or(row, &["spec", "nodeName"], "<none>")),
        ("pod.nominatedNode", |row| text_or(row, &["status", "nominatedNodeName"], "<none>")),
        ("pod.readinessGates", cells::readiness_gates),
    ],
    plugins: &[("DefaultTolerationSeconds", plugin::<tolerations::DefaultTolerationSeconds>)],
    behaviors: &[("pod", behavior::<lifecycle::Pods>)],
    ..Natives::NONE
};
