//! The Pod Security Standards: what pods of each level may not do, with Kubernetes' order and texts. Some checks have
//! changed over time, so a namespace can select the version. Source: k8s.io/pod-security-admission, `policy`.

use std::collections::BTreeSet;

use knarr_schema::error::quote;
use knarr_schema::rules::NULL;
use knarr_value::Value;

use super::Level;
use crate::{list, text};

/// The newest version (1.x) in which a check was added or changed.
const NEWEST_MINOR: u32 = 37;

/// A failed check, with a short reason and details.
pub struct Violation {
    pub reason: String,
    pub detail: String,
}

/// A pod, or a template for pods.
#[derive(Clone, Copy)]
pub struct PodUnderCheck<'v> {
    annotations: &'v Value,
    spec: &'v Value,
}

type CheckFn = fn(PodUnderCheck<'_>, u32) -> Option<Violation>;

struct SecurityCheck {
    name: &'static str,
    level: Level,
    since: u32,
    /// The name of the lower-level check that this check supersedes.
    replaces: &'static str,
    run: CheckFn,
}

const fn baseline_check(name: &'static str, run: CheckFn) -> SecurityCheck {
    SecurityCheck { name, level: Level::Baseline, since: 0, replaces: "", run }
}

const fn restricted_check(name: &'static str, since: u32, replaces: &'static str, run: CheckFn) -> SecurityCheck {
    SecurityCheck { name, level: Level::Restricted, since, replaces, run }
}

const CHECKS: &[SecurityCheck] = &[
    baseline_check("appArmorProfile", check_app_armor),
    baseline_check("capabilities", check_capabilities),
    baseline_check("hostNamespaces", check_host_namespaces),
    baseline_check("hostPathVolumes", check_host_paths),
    baseline_check("hostPorts", check_host_ports),
    SecurityCheck { since: 34, ..baseline_check("probeHosts", check_probe_hosts) },
    baseline_check("privileged", check_privileged),
    baseline_check("procMount", check_proc_mount_with_host_users),
    baseline_check("seLinuxOptions", check_se_linux),
    baseline_check("seccompProfile", check_seccomp),
    baseline_check("sysctls", check_sysctls),
    baseline_check("windowsHostProcess", check_windows_host_process),
    restricted_check("allowPrivilegeEscalation", 8, "", check_privilege_escalation),
    restricted_check("noCapabilities", 22, "capabilities", check_capabilities_dropped),
    restricted_check("defaultProcMount", 35, "procMount", check_proc_mount),
    restricted_check("volumes", 0, "hostPathVolumes", check_volumes),
    restricted_check("runAsNonRoot", 0, "", check_run_as_non_root),
    restricted_check("runAsUser", 23, "", check_run_as_user),
    restricted_check("seccompProfileSet", 19, "seccompProfile", check_seccomp_set),
];

/// Returns a pod's violations of a level. `version` is the Kubernetes minor version; None means the latest.
pub fn violations(pod: &Value, level: Level, version: Option<u32>) -> Vec<Violation> {
    let version = version.unwrap_or(NEWEST_MINOR).min(NEWEST_MINOR);
    let annotations = pod.path(&["metadata", "annotations"]).unwrap_or(&NULL);
    let subject = PodUnderCheck { annotations, spec: pod.get("spec").unwrap_or(&NULL) };
    let applies = |check: &&SecurityCheck| check.level <= level && check.since <= version;
    let replaced: Vec<&str> = CHECKS.iter().filter(applies).map(|check| check.replaces).collect();
    let checks = CHECKS.iter().filter(applies).filter(|check| !replaced.contains(&check.name));
    checks.filter_map(|check| (check.run)(subject, version)).collect()
}

impl<'v> PodUnderCheck<'v> {
    /// All containers, in the order init, regular, ephemeral.
    fn containers(self) -> impl Iterator<Item = &'v Value> {
        ["initContainers", "containers", "ephemeralContainers"]
            .into_iter()
            .flat_map(move |field| list(self.spec, field))
    }

    /// The names of the containers for which a condition holds.
    fn containers_where(self, condition: &dyn Fn(&Value) -> bool) -> Vec<&'v str> {
        self.containers().filter(|container| condition(container)).map(|container| text(container, "name")).collect()
    }

    /// Whether the pod has a user namespace, and this version of the standards relaxes its checks for such pods.
    fn has_own_users(self, version: u32) -> bool {
        version >= 35 && self.spec.get("hostUsers").and_then(Value::as_bool) == Some(false)
    }

    fn is_windows_pod(self) -> bool {
        self.spec.path(&["os", "name"]).and_then(Value::as_str) == Some("windows")
    }
}

fn security_context_field<'v>(holder: &'v Value, field: &str) -> &'v Value {
    holder.path(&["securityContext", field]).unwrap_or(&NULL)
}

fn pluralize<'w>(one: &'w str, many: &'w str, count: usize) -> &'w str {
    if count == 1 { one } else { many }
}

fn join_quoted<S: AsRef<str>>(items: impl IntoIterator<Item = S>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("\"{}\"", item.as_ref())).collect();
    items.join(", ")
}

fn describe_containers(names: &[&str]) -> String {
    format!("{} {}", pluralize("container", "containers", names.len()), join_quoted(names))
}

/// Names the pod and the containers that set a field, for a message.
fn describe_pod_and_containers(pod: bool, names: &[&str]) -> String {
    let parts = [pod.then(|| "pod".to_owned()), (!names.is_empty()).then(|| describe_containers(names))];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" and ")
}

fn new_violation(reason: &str, detail: String) -> Option<Violation> {
    Some(Violation { reason: reason.to_owned(), detail })
}

fn check_app_armor(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    const CONTAINER: &str = "container.apparmor.security.beta.kubernetes.io/";
    let profile = |holder: &Value| {
        security_context_field(holder, "appArmorProfile").get("type").and_then(Value::as_str).map(str::to_owned)
    };
    let bad = |holder: &Value| profile(holder).filter(|kind| !matches!(&kind[..], "RuntimeDefault" | "Localhost"));
    let names = pod.containers_where(&|container| bad(container).is_some());
    let values: BTreeSet<String> = pod.containers().chain([pod.spec]).filter_map(bad).collect();
    let mut values: Vec<String> = values.into_iter().collect();
    let mut annotations: Vec<String> = pod
        .annotations
        .entries()
        .filter_map(|(key, value)| Some((key, value.as_str()?)))
        .filter(|(key, value)| {
            key.starts_with(CONTAINER) && !matches!(*value, "" | "runtime/default") && !value.starts_with("localhost/")
        })
        .map(|(key, value)| format!("{key}={}", quote(value)))
        .collect();
    annotations.sort();
    let setters = [
        Some(describe_pod_and_containers(bad(pod.spec).is_some(), &names)).filter(|setters| !setters.is_empty()),
        (!annotations.is_empty()).then(|| pluralize("annotation", "annotations", annotations.len()).to_owned()),
    ];
    let setters: Vec<String> = setters.into_iter().flatten().collect();
    if setters.is_empty() {
        return None;
    }
    values.extend(annotations);
    let reason = pluralize("forbidden AppArmor profile", "forbidden AppArmor profiles", values.len());
    new_violation(
        reason,
        format!("{} must not set AppArmor profile type to {}", setters.join(" and "), join_quoted(values)),
    )
}

fn added_capabilities(container: &Value) -> impl Iterator<Item = &str> {
    list(security_context_field(container, "capabilities"), "add").iter().filter_map(Value::as_str)
}

fn describe_forbidden_capabilities(pod: PodUnderCheck<'_>, allowed: &[&str]) -> Option<String> {
    let bad = |name: &&str| !allowed.contains(name);
    let names = pod.containers_where(&|container| added_capabilities(container).any(|name| bad(&name)));
    let capabilities: BTreeSet<&str> = pod.containers().flat_map(added_capabilities).filter(bad).collect();
    let detail = || {
        let capabilities = join_quoted(capabilities);
        format!("{} must not include {capabilities} in securityContext.capabilities.add", describe_containers(&names))
    };
    (!names.is_empty()).then(detail)
}

fn check_capabilities(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    const ALLOWED: &[&str] = &[
        "AUDIT_WRITE",
        "CHOWN",
        "DAC_OVERRIDE",
        "FOWNER",
        "FSETID",
        "KILL",
        "MKNOD",
        "NET_BIND_SERVICE",
        "SETFCAP",
        "SETGID",
        "SETPCAP",
        "SETUID",
        "SYS_CHROOT",
    ];
    new_violation("non-default capabilities", describe_forbidden_capabilities(pod, ALLOWED)?)
}

fn check_host_namespaces(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    let shared: Vec<String> = ["hostNetwork", "hostPID", "hostIPC"]
        .into_iter()
        .filter(|field| pod.spec.get(field).and_then(Value::as_bool) == Some(true))
        .map(|field| format!("{field}=true"))
        .collect();
    if shared.is_empty() { None } else { new_violation("host namespaces", shared.join(", ")) }
}

fn check_host_paths(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    let volumes = list(pod.spec, "volumes").iter().filter(|volume| volume.get("hostPath").is_some());
    let names: Vec<&str> = volumes.map(|volume| text(volume, "name")).collect();
    if names.is_empty() {
        return None;
    }
    new_violation("hostPath volumes", format!("{} {}", pluralize("volume", "volumes", names.len()), join_quoted(names)))
}

fn check_host_ports(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    fn used_ports(container: &Value) -> impl Iterator<Item = i64> {
        let ports = list(container, "ports").iter();
        ports.filter_map(|port| port.get("hostPort").and_then(Value::as_i64)).filter(|port| *port != 0)
    }
    let names = pod.containers_where(&|container| used_ports(container).next().is_some());
    if names.is_empty() {
        return None;
    }
    let ports: BTreeSet<String> = pod.containers().flat_map(used_ports).map(|port| port.to_string()).collect();
    let (verb, noun) = (pluralize("uses", "use", names.len()), pluralize("hostPort", "hostPorts", ports.len()));
    let ports = ports.into_iter().collect::<Vec<_>>().join(", ");
    new_violation("hostPort", format!("{} {verb} {noun} {ports}", describe_containers(&names)))
}

fn check_probe_hosts(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    const HANDLERS: [&[&str]; 5] = [
        &["livenessProbe"],
        &["readinessProbe"],
        &["startupProbe"],
        &["lifecycle", "postStart"],
        &["lifecycle", "preStop"],
    ];
    fn hosts(container: &Value) -> impl Iterator<Item = &str> {
        let handlers = HANDLERS.into_iter().filter_map(move |place| container.path(place));
        let hosts = handlers.flat_map(|handler| ["httpGet", "tcpSocket"].map(|kind| handler.str_at(&[kind, "host"])));
        hosts.filter(|host| !host.is_empty())
    }
    let names: BTreeSet<&str> =
        pod.containers_where(&|container| hosts(container).next().is_some()).into_iter().collect();
    if names.is_empty() {
        return None;
    }
    let hosts: BTreeSet<&str> = pod.containers().flat_map(hosts).collect();
    let names: Vec<&str> = names.into_iter().collect();
    let noun = pluralize("probe or lifecycle host", "probe or lifecycle hosts", hosts.len());
    let verb = pluralize("uses", "use", names.len());
    new_violation(
        "probe or lifecycle host",
        format!("{} {verb} {noun} {}", describe_containers(&names), join_quoted(hosts)),
    )
}

fn check_privileged(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    let names =
        pod.containers_where(&|container| security_context_field(container, "privileged").as_bool() == Some(true));
    if names.is_empty() {
        return None;
    }
    new_violation("privileged", format!("{} must not set securityContext.privileged=true", describe_containers(&names)))
}

fn check_proc_mount_with_host_users(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    check_proc_mount(pod, version).filter(|_| !pod.has_own_users(version))
}

fn check_proc_mount(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    fn forbidden_value(container: &Value) -> Option<&str> {
        security_context_field(container, "procMount").as_str().filter(|kind| *kind != "Default")
    }
    let names = pod.containers_where(&|container| forbidden_value(container).is_some());
    if names.is_empty() {
        return None;
    }
    let kinds: BTreeSet<&str> = pod.containers().filter_map(forbidden_value).collect();
    let detail =
        format!("{} must not set securityContext.procMount to {}", describe_containers(&names), join_quoted(kinds));
    new_violation("procMount", detail)
}

fn check_se_linux(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    let allowed = |kind: &str| {
        matches!(kind, "" | "container_t" | "container_init_t" | "container_kvm_t")
            || (kind == "container_engine_t" && version >= 31)
    };
    fn options(holder: &Value) -> &Value {
        security_context_field(holder, "seLinuxOptions")
    }
    let set = |holder: &Value, field: &str| !text(options(holder), field).is_empty();
    let bad = |holder: &Value| !allowed(text(options(holder), "type")) || set(holder, "user") || set(holder, "role");
    let names = pod.containers_where(&bad);
    let setters = describe_pod_and_containers(bad(pod.spec), &names);
    if setters.is_empty() {
        return None;
    }
    let holders = || pod.containers().chain([pod.spec]);
    let types: BTreeSet<&str> =
        holders().map(|holder| text(options(holder), "type")).filter(|kind| !allowed(kind)).collect();
    let data = [
        (!types.is_empty()).then(|| format!("{} {}", pluralize("type", "types", types.len()), join_quoted(&types))),
        holders().any(|holder| set(holder, "user")).then(|| "user may not be set".to_owned()),
        holders().any(|holder| set(holder, "role")).then(|| "role may not be set".to_owned()),
    ];
    let data = data.into_iter().flatten().collect::<Vec<_>>().join("; ");
    new_violation("seLinuxOptions", format!("{setters} set forbidden securityContext.seLinuxOptions: {data}"))
}

fn seccomp_profile_type(holder: &Value) -> Option<&str> {
    let profile = Some(security_context_field(holder, "seccompProfile")).filter(|profile| !profile.is_null())?;
    Some(text(profile, "type"))
}

fn is_confined(profile: &str) -> bool {
    matches!(profile, "RuntimeDefault" | "Localhost")
}

/// Reports the pod or containers that set an unconfined seccomp profile.
fn check_unconfined_seccomp(pod: PodUnderCheck<'_>) -> Option<Violation> {
    fn forbidden_value(holder: &Value) -> Option<&str> {
        seccomp_profile_type(holder).filter(|kind| !is_confined(kind))
    }
    let names = pod.containers_where(&|container| forbidden_value(container).is_some());
    let setters = describe_pod_and_containers(forbidden_value(pod.spec).is_some(), &names);
    if setters.is_empty() {
        return None;
    }
    let values: BTreeSet<&str> = pod.containers().chain([pod.spec]).filter_map(forbidden_value).collect();
    new_violation(
        "seccompProfile",
        format!("{setters} must not set securityContext.seccompProfile.type to {}", join_quoted(values)),
    )
}

fn check_seccomp(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    if version >= 19 {
        return check_unconfined_seccomp(pod);
    }
    let keys = pod
        .containers()
        .map(|container| format!("container.seccomp.security.alpha.kubernetes.io/{}", text(container, "name")));
    let confines =
        |value: &str| matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/");
    let bad: BTreeSet<String> = keys
        .chain(["seccomp.security.alpha.kubernetes.io/pod".to_owned()])
        .filter_map(|key| {
            let value = pod.annotations.get(&key)?.as_str().filter(|value| !confines(value))?;
            Some(format!("{key}={}", quote(value)))
        })
        .collect();
    if bad.is_empty() {
        return None;
    }
    let noun = pluralize("annotation", "annotations", bad.len());
    new_violation("seccompProfile", format!("forbidden {noun} {}", bad.into_iter().collect::<Vec<_>>().join(", ")))
}

fn check_sysctls(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    /// The allowed sysctls, each with the first minor version that allows it.
    const ALLOWED: &[(&str, u32)] = &[
        ("kernel.shm_rmid_forced", 0),
        ("net.ipv4.ip_local_port_range", 0),
        ("net.ipv4.tcp_syncookies", 0),
        ("net.ipv4.ping_group_range", 0),
        ("net.ipv4.ip_unprivileged_port_start", 0),
        ("net.ipv4.ip_local_reserved_ports", 27),
        ("net.ipv4.tcp_keepalive_time", 29),
        ("net.ipv4.tcp_fin_timeout", 29),
        ("net.ipv4.tcp_keepalive_intvl", 29),
        ("net.ipv4.tcp_keepalive_probes", 29),
        ("net.ipv4.tcp_rmem", 32),
        ("net.ipv4.tcp_wmem", 32),
        ("net.ipv4.tcp_slow_start_after_idle", 37),
        ("net.ipv4.tcp_notsent_lowat", 37),
    ];
    let is_allowed = |name: &str| ALLOWED.iter().any(|(known, since)| *known == name && *since <= version);
    let set = security_context_field(pod.spec, "sysctls").items();
    let bad: Vec<&str> = set.iter().map(|one| text(one, "name")).filter(|name| !is_allowed(name)).collect();
    if bad.is_empty() { None } else { new_violation("forbidden sysctls", bad.join(", ")) }
}

fn check_windows_host_process(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    let is_set = |holder: &Value| {
        security_context_field(holder, "windowsOptions").get("hostProcess").and_then(Value::as_bool) == Some(true)
    };
    let setters = describe_pod_and_containers(is_set(pod.spec), &pod.containers_where(&is_set));
    if setters.is_empty() {
        return None;
    }
    new_violation("hostProcess", format!("{setters} must not set securityContext.windowsOptions.hostProcess=true"))
}

fn check_privilege_escalation(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    let names = pod.containers_where(&|container| {
        security_context_field(container, "allowPrivilegeEscalation").as_bool() != Some(false)
    });
    if names.is_empty() || (version >= 25 && pod.is_windows_pod()) {
        return None;
    }
    let detail = format!("{} must set securityContext.allowPrivilegeEscalation=false", describe_containers(&names));
    new_violation("allowPrivilegeEscalation != false", detail)
}

fn check_capabilities_dropped(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    if version >= 25 && pod.is_windows_pod() {
        return None;
    }
    let drops_all = |container: &Value| {
        list(security_context_field(container, "capabilities"), "drop").iter().any(|name| name.as_str() == Some("ALL"))
    };
    let keeping = pod.containers_where(&|container| !drops_all(container));
    let keeping = (!keeping.is_empty())
        .then(|| format!("{} must set securityContext.capabilities.drop=[\"ALL\"]", describe_containers(&keeping)));
    let details: Vec<String> =
        [keeping, describe_forbidden_capabilities(pod, &["NET_BIND_SERVICE"])].into_iter().flatten().collect();
    if details.is_empty() { None } else { new_violation("unrestricted capabilities", details.join("; ")) }
}

fn check_volumes(pod: PodUnderCheck<'_>, _: u32) -> Option<Violation> {
    const ALLOWED: &[&str] = &[
        "configMap",
        "csi",
        "downwardAPI",
        "emptyDir",
        "ephemeral",
        "image",
        "persistentVolumeClaim",
        "projected",
        "secret",
    ];
    /// The type of a volume: the only field besides its name.
    fn kind(volume: &Value) -> &str {
        let mut fields = volume.entries();
        let kind = fields.find(|(field, value)| field.as_str() != "name" && !value.is_null());
        kind.map_or("unknown", |(field, _)| field.as_str())
    }
    let bad: Vec<&Value> = list(pod.spec, "volumes").iter().filter(|volume| !ALLOWED.contains(&kind(volume))).collect();
    if bad.is_empty() {
        return None;
    }
    let kinds: BTreeSet<&str> = bad.iter().map(|volume| kind(volume)).collect();
    let count = bad.len();
    let names = join_quoted(bad.iter().map(|volume| text(volume, "name")));
    let noun = pluralize("restricted volume type", "restricted volume types", kinds.len());
    let (volumes, verb) = (pluralize("volume", "volumes", count), pluralize("uses", "use", count));
    new_violation("restricted volume types", format!("{volumes} {names} {verb} {noun} {}", join_quoted(kinds)))
}

fn check_run_as_non_root(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    const REASON: &str = "runAsNonRoot != true";
    if pod.has_own_users(version) {
        return None;
    }
    let runs_as_non_root = |holder: &Value| security_context_field(holder, "runAsNonRoot").as_bool();
    let setters = describe_pod_and_containers(
        runs_as_non_root(pod.spec) == Some(false),
        &pod.containers_where(&|container| runs_as_non_root(container) == Some(false)),
    );
    if !setters.is_empty() {
        return new_violation(REASON, format!("{setters} must not set securityContext.runAsNonRoot=false"));
    }
    let unset = pod.containers_where(&|container| runs_as_non_root(container).is_none());
    if unset.is_empty() || runs_as_non_root(pod.spec) == Some(true) {
        return None;
    }
    new_violation(REASON, format!("pod or {} must set securityContext.runAsNonRoot=true", describe_containers(&unset)))
}

fn check_run_as_user(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    if pod.has_own_users(version) {
        return None;
    }
    let is_root = |holder: &Value| security_context_field(holder, "runAsUser").as_i64() == Some(0);
    let setters = describe_pod_and_containers(is_root(pod.spec), &pod.containers_where(&is_root));
    if setters.is_empty() { None } else { new_violation("runAsUser=0", format!("{setters} must not set runAsUser=0")) }
}

fn check_seccomp_set(pod: PodUnderCheck<'_>, version: u32) -> Option<Violation> {
    if version >= 25 && pod.is_windows_pod() {
        return None;
    }
    if let Some(violation) = check_unconfined_seccomp(pod) {
        return Some(violation);
    }
    let unset = pod.containers_where(&|container| seccomp_profile_type(container).is_none());
    if unset.is_empty() || seccomp_profile_type(pod.spec).is_some() {
        return None;
    }
    let detail = format!(
        "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"",
        describe_containers(&unset)
    );
    new_violation("seccompProfile", detail)
}

#[cfg(test)]
mod tests {
    use knarr_value::value;

    use super::*;

    #[test]
    fn newer_versions_allow_more_sysctls_and_root_in_a_user_namespace() {
        let mut pod = value!({ "spec": {
            "hostUsers": false,
            "securityContext": {
                "runAsUser": 0,
                "seccompProfile": { "type": "RuntimeDefault" },
                "sysctls": [{ "name": "net.ipv4.tcp_notsent_lowat" }, { "name": "net.ipv4.tcp_slow_start_after_idle" }]
            },
            "containers": [{ "name": "c", "securityContext": {
                "procMount": "Unmasked", "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] }
            } }]
        } });
        let reasons = |pod: &Value, level, version| -> Vec<String> {
            violations(pod, level, version).into_iter().map(|each| each.reason).collect()
        };
        let (sysctls, non_root, root) = ("forbidden sysctls", "runAsNonRoot != true", "runAsUser=0");
        assert_eq!(reasons(&pod, Level::Restricted, Some(34)), ["procMount", sysctls, non_root, root]);
        assert_eq!(reasons(&pod, Level::Restricted, Some(35)), [sysctls, "procMount"]);
        assert_eq!(reasons(&pod, Level::Baseline, Some(36)), [sysctls]);
        assert!(reasons(&pod, Level::Baseline, None).is_empty());
        pod.set_path(&["spec", "hostUsers"], true);
        assert_eq!(reasons(&pod, Level::Restricted, None), ["procMount", non_root, root]);
        assert_eq!(reasons(&pod, Level::Baseline, None), ["procMount"]);
    }
}
