//! Pod: its spec (also used in templates), status, resources, volumes and table cells.

mod annotations;
mod cells;
mod containers;
mod defaults;
mod device_status;
mod ephemeral;
mod handlers;
mod label_keys;
mod late_defaults;
mod lifecycle;
mod profiles;
mod references;
mod resize;
mod resize_admission;
mod resources;
mod spec;
mod status;
mod status_update;
mod stored_templates;
mod tolerations;
pub mod update;
mod volumes;
mod warnings;
mod windows;

use knarr_schema::Natives;
use knarr_schema::library::{Rule, rule_with_args};
use knarr_schema::path::Path;
use knarr_schema::table::cells::text_or;
use knarr_value::Value;

use crate::{build_plugin, list, plugin_without_settings};

pub use resources::{
    allows_overcommit, is_standard_quota_resource, validate_amount, validate_amounts, validate_as_container_resources,
    validate_container_resource_name, validate_resource_name,
};
pub use warnings::{deprecated_label_warning, warn_about_required_node_term};

const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Visits each container of a PodSpec with its path, in Kubernetes' order.
fn visit_containers<'v>(spec: &'v Value, path: &Path<'_>, visit: &mut dyn FnMut(&'v Value, &Path<'_>)) {
    for field in CONTAINER_LISTS {
        let place = path.field(field);
        for (index, container) in list(spec, field).iter().enumerate() {
            visit(container, &place.index(index));
        }
    }
}

pub const NATIVES: Natives = Natives {
    rules: &[
        ("resources", Rule::With(|given| rule_with_args(given, resources::validate_requirements))),
        ("hostPorts", Rule::Plain(containers::validate_host_ports)),
        ("hostNetworkPorts", Rule::Plain(containers::validate_host_network_ports)),
        ("initHostPorts", Rule::Plain(containers::validate_init_host_ports)),
        ("hostSysctls", Rule::Plain(spec::validate_host_sysctls)),
        ("labelKeys", Rule::Plain(label_keys::validate_label_keys)),
        ("overhead", Rule::Plain(resources::validate_overhead)),
        ("withinPodResources", Rule::Plain(resources::validate_containers_fit_pod)),
        ("ephemeralClaimNames", Rule::Plain(volumes::validate_ephemeral_claim_names)),
        ("profileAnnotations", Rule::Plain(profiles::validate_annotations_match)),
        ("windowsUserName", Rule::Plain(windows::validate_user_name)),
        ("hostProcess", Rule::Plain(windows::validate_host_process)),
        ("initNames", Rule::Plain(containers::validate_init_container_names)),
        ("envFrom", Rule::Plain(containers::validate_env_from)),
        ("resizePolicy", Rule::Plain(containers::validate_resize_policy)),
        ("escalationPrivileged", Rule::Plain(containers::reject_privileged_without_escalation)),
        ("escalationCapabilities", Rule::Plain(containers::reject_sys_admin_without_escalation)),
        ("headerNames", Rule::Plain(handlers::validate_header_names)),
        ("sleepSeconds", Rule::Plain(handlers::validate_sleep_seconds)),
        ("downwardFiles", Rule::Plain(volumes::validate_downward_files)),
        ("projectedPaths", Rule::Plain(volumes::validate_projected_paths)),
        ("projectedBundleName", Rule::Plain(volumes::validate_bundle_name)),
        ("projectedCertificateLifetime", Rule::Plain(volumes::validate_certificate_lifetime)),
        ("envFileVolume", Rule::Plain(volumes::validate_env_file_volume)),
        ("podSpecAddress", Rule::Plain(stored_templates::validate_address)),
        ("initResizePolicy", Rule::Plain(stored_templates::validate_init_resize_policy)),
        ("podDeviceStatus", Rule::Plain(device_status::validate_device_status)),
        ("tolerationComparison", Rule::Plain(spec::reject_comparison_operator)),
        ("mounts", Rule::Plain(volumes::validate_mounts)),
        ("devices", Rule::Plain(volumes::validate_devices)),
        ("searches", Rule::Plain(spec::validate_dns_searches)),
        ("gateName", Rule::Plain(spec::validate_gate_name)),
        ("spreadRepeated", Rule::Plain(spec::validate_unique_spread_constraints)),
        ("affinityNamespaces", Rule::Plain(spec::validate_affinity_namespaces)),
        ("tolerationOperator", Rule::Plain(spec::validate_toleration_operator)),
        ("tolerationEffect", Rule::Plain(spec::validate_toleration_effect)),
        ("tolerationValue", Rule::Plain(spec::validate_toleration_value)),
        ("trimmed", Rule::Plain(spec::validate_image_trimmed)),
        ("minDomains", Rule::Plain(spec::validate_min_domains)),
        ("osName", Rule::Plain(spec::validate_os_name)),
        ("fieldRef", Rule::With(|given| rule_with_args(given, references::validate_field_ref))),
        ("resourceFieldRef", Rule::With(|given| rule_with_args(given, references::validate_resource_field_ref))),
        ("portNumberOrName", Rule::Plain(references::validate_port)),
        ("ephemeralContainers", Rule::Plain(ephemeral::validate_containers_update)),
        ("ephemeralNotStatic", Rule::Plain(ephemeral::validate_not_mirror_pod)),
        ("podAnnotations", Rule::Plain(annotations::validate_pod_annotations)),
        ("templateAnnotations", Rule::Plain(annotations::validate_template_annotations)),
        ("podUpdate", Rule::Plain(update::validate_spec_update)),
        ("podResize", Rule::Plain(resize::validate_resize)),
        ("podStatusUpdate", Rule::Plain(status_update::validate_status_update)),
        ("podWarnings", Rule::Plain(warnings::collect_pod_warnings)),
        ("nameWarning", Rule::With(|given| rule_with_args(given, warnings::warn_about_name))),
    ],
    defaults: &[
        ("imagePullPolicy", defaults::default_image_pull_policy),
        ("requestsFromLimits", defaults::default_container_requests),
        ("podLevelRequests", defaults::default_pod_level_requests),
        ("hostNetworkPorts", defaults::default_host_ports),
    ],
    steps: &[
        ("lateDefaults", late_defaults::apply),
        ("labelKeys", label_keys::merge_into_selectors),
        ("appArmorFields", profiles::apparmor_from_annotations),
        ("podHugePages", defaults::set_pod_level_huge_pages),
        ("podLevelResources", |pod, _| defaults::complete_pod_level_resources(pod)),
        ("podStatus", status::initialize_status),
        ("podStatusUpdate", status::prepare_update),
        ("podResize", resize::prepare_resize),
    ],
    cells: &[
        ("pod.ready", cells::ready_cell),
        ("pod.status", cells::status_cell),
        ("pod.restarts", cells::restarts_cell),
        ("pod.ip", cells::ip_cell),
        ("pod.node", |row| text_or(row, &["spec", "nodeName"], "<none>")),
        ("pod.nominatedNode", |row| text_or(row, &["status", "nominatedNodeName"], "<none>")),
        ("pod.readinessGates", cells::readiness_gates_cell),
    ],
    plugins: &[
        ("DefaultTolerationSeconds", build_plugin::<tolerations::DefaultTolerationSeconds>),
        ("PodResizeValidator", |settings| plugin_without_settings(settings, resize_admission::PodResizeValidator)),
    ],
    behaviors: &[("pod", |_| Ok(Box::new(lifecycle::PodBehavior)))],
    ..Natives::NONE
};
