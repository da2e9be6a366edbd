//! The Pod Security Standards: what pods of each level may not do, with Kubernetes' order and texts. Some checks have
//! changed over time, so a namespace can select the version. Source: k8s.io/pod-security-admission, `policy`.

use std::collections::BTreeSet;

use knarr_schema::error::quote;
use knarr_schema::rules::NULL;
use knarr_value::Value;

use super::Level;
use crate::{list, text};

/// The newest version (1.x) in which a check was added or changed.
const NEWEST: u32 = 34;

/// A failed check, with a short reason and details.
pub struct Violation {
    pub reason: String,
    pub detail: String,
}

/// A pod, or a template for pods.
#[derive(Clone, Copy)]
pub struct Subject<'v> {
    annotations: &'v Value,
    spec: &'v Value,
}

type Run = fn(Subject<'_>, u32) -> Option<Violation>;

struct Check {
    name: &'static str,
    level: Level,
    since: u32,
    /// The check of the lower level that it replaces.
    replaces: &'static str,
    run: Run,
}

const fn baseline(name: &'static str, run: Run) -> Check {
    Check { name, level: Level::Baseline, since: 0, replaces: "", run }
}

const fn restricted(name: &'static str, since: u32, replaces: &'static str, run: Run) -> Check {
    Check { name, level: Level::Restricted, since, replaces, run }
}

const CHECKS: &[Check] = &[
    baseline("appArmorProfile", app_armor),
    baseline("capabilities", capabilities),
    baseline("hostNamespaces", host_namespaces),
    baseline("hostPathVolumes", host_paths),
    baseline("hostPorts", host_ports),
    Check { since: 34, ..baseline("probeHosts", probe_hosts) },
    baseline("privileged", privileged),
    baseline("procMount", proc_mount),
    baseline("seLinuxOptions", se_linux),
    baseline("seccompProfile", seccomp),
    baseline("sysctls", sysctls),
    baseline("windowsHostProcess", windows_host_process),
    restricted("allowPrivilegeEscalation", 8, "", privilege_escalation),
    restricted("noCapabilities", 22, "capabilities", no_capabilities),
    restricted("volumes", 0, "hostPathVolumes", volumes),
    restricted("runAsNonRoot", 0, "", not_root),
    restricted("runAsUser", 23, "", not_user_0),
    restricted("seccompProfileSet", 19, "seccompProfile", seccomp_set),
];

/// The violations of a level in a version (1.x); None: the newest.
pub fn violations(pod: &Value, level: Level, version: Option<u32>) -> Vec<Violation> {
    let version = version.unwrap_or(NEWEST).min(NEWEST);
    let annotations = pod.path(&["metadata", "annotations"]).unwrap_or(&NULL);
    let subject = Subject { annotations, spec: pod.get("spec").unwrap_or(&NULL) };
    let holds = |check: &&Check| check.level <= level && check.since <= version;
    let replaced: Vec<&str> = CHECKS.iter().filter(holds).map(|check| check.replaces).collect();
    let checks = CHECKS.iter().filter(holds).filter(|check| !replaced.contains(&check.name));
    checks.filter_map(|check| (check.run)(subject, version)).collect()
}

impl<'v> Subject<'v> {
    /// Init containers, containers, ephemeral ones.
    fn containers(self) -> impl Iterator<Item = &'v Value> {
        ["initContainers", "containers", "ephemeralContainers"]
            .into_iter()
            .flat_map(move |field| list(self.spec, field))
    }

    /// The names of the containers for which a condition holds.
    fn that(self, does: impl Fn(&Value) -> bool) -> Vec<&'v str> {
        self.containers().filter(|container| does(container)).map(|container| text(container, "name")).collect()
    }

    fn on_windows(self) -> bool {
        self.spec.path(&["os", "name"]).and_then(Value::as_str) == Some("windows")
    }
}

fn context<'v>(holder: &'v Value, field: &str) -> &'v Value {
    holder.path(&["securityContext", field]).unwrap_or(&NULL)
}

fn words<'w>(one: &'w str, many: &'w str, count: usize) -> &'w str {
    if count == 1 { one } else { many }
}

fn quoted<S: AsRef<str>>(items: impl IntoIterator<Item = S>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("\"{}\"", item.as_ref())).collect();
    items.join(", ")
}

fn containers(names: &[&str]) -> String {
    format!("{} {}", words("container", "containers", names.len()), quoted(names))
}

/// Names the pod and the containers that set a field, for a message.
fn setters(pod: bool, names: &[&str]) -> String {
    let parts = [pod.then(|| "pod".to_owned()), (!names.is_empty()).then(|| containers(names))];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" and ")
}

fn found(reason: &str, detail: String) -> Option<Violation> {
    Some(Violation { reason: reason.to_owned(), detail })
}

fn app_armor(pod: Subject<'_>, _: u32) -> Option<Violation> {
    const CONTAINER: &str = "container.apparmor.security.beta.kubernetes.io/";
    let profile =
        |holder: &Value| context(holder, "appArmorProfile").get("type").and_then(Value::as_str).map(str::to_owned);
    let bad = |holder: &Value| profile(holder).filter(|kind| !matches!(&kind[..], "RuntimeDefault" | "Localhost"));
    let names = pod.that(|container| bad(container).is_some());
    let values: BTreeSet<String> = pod.containers().chain([pod.spec]).filter_map(bad).collect();
    let mut values: Vec<String> = values.into_iter().collect();
    let mut annotations: Vec<String> = pod
        .annotations
        .as_map()
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| Some((key, value.as_str()?)))
        .filter(|(key, value)| {
            key.starts_with(CONTAINER) && !matches!(*value, "" | "runtime/default") && !value.starts_with("localhost/")
        })
        .map(|(key, value)| format!("{key}={}", quote(value)))
        .collect();
    annotations.sort();
    let by = [
        Some(setters(bad(pod.spec).is_some(), &names)).filter(|by| !by.is_empty()),
        (!annotations.is_empty()).then(|| words("annotation", "annotations", annotations.len()).to_owned()),
    ];
    let by: Vec<String> = by.into_iter().flatten().collect();
    if by.is_empty() {
        return None;
    }
    values.extend(annotations);
    let reason = words("forbidden AppArmor profile", "forbidden AppArmor profiles", values.len());
    found(reason, format!("{} must not set AppArmor profile type to {}", by.join(" and "), quoted(values)))
}

fn added(container: &Value) -> impl Iterator<Item = &str> {
    list(context(container, "capabilities"), "add").iter().filter_map(Value::as_str)
}

fn adding(pod: Subject<'_>, allowed: &[&str]) -> Option<String> {
    let bad = |name: &&str| !allowed.contains(name);
    let names = pod.that(|container| added(container).any(|name| bad(&name)));
    let capabilities: BTreeSet<&str> = pod.containers().flat_map(added).filter(bad).collect();
    let detail = || {
        let capabilities = quoted(capabilities);
        format!("{} must not include {capabilities} in securityContext.capabilities.add", containers(&names))
    };
    (!names.is_empty()).then(detail)
}

fn capabilities(pod: Subject<'_>, _: u32) -> Option<Violation> {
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
    found("non-default capabilities", adding(pod, ALLOWED)?)
}

fn host_namespaces(pod: Subject<'_>, _: u32) -> Option<Violation> {
    let shared: Vec<String> = ["hostNetwork", "hostPID", "hostIPC"]
        .into_iter()
        .filter(|field| pod.spec.get(field).and_then(Value::as_bool) == Some(true))
        .map(|field| format!("{field}=true"))
        .collect();
    if shared.is_empty() { None } else { found("host namespaces", shared.join(", ")) }
}

fn host_paths(pod: Subject<'_>, _: u32) -> Option<Violation> {
    let volumes = list(pod.spec, "volumes").iter().filter(|volume| volume.get("hostPath").is_some());
    let names: Vec<&str> = volumes.map(|volume| text(volume, "name")).collect();
    if names.is_empty() {
        return None;
    }
    found("hostPath volumes", format!("{} {}", words("volume", "volumes", names.len()), quoted(names)))
}

fn host_ports(pod: Subject<'_>, _: u32) -> Option<Violation> {
    fn used(container: &Value) -> impl Iterator<Item = i64> {
        let ports = list(container, "ports").iter();
        ports.filter_map(|port| port.get("hostPort").and_then(Value::as_i64)).filter(|port| *port != 0)
    }
    let names = pod.that(|container| used(container).next().is_some());
    if names.is_empty() {
        return None;
    }
    let ports: BTreeSet<String> = pod.containers().flat_map(used).map(|port| port.to_string()).collect();
    let (verb, noun) = (words("uses", "use", names.len()), words("hostPort", "hostPorts", ports.len()));
    let ports = ports.into_iter().collect::<Vec<_>>().join(", ");
    found("hostPort", format!("{} {verb} {noun} {ports}", containers(&names)))
}

fn probe_hosts(pod: Subject<'_>, _: u32) -> Option<Violation> {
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
    let names: BTreeSet<&str> = pod.that(|container| hosts(container).next().is_some()).into_iter().collect();
    if names.is_empty() {
        return None;
    }
    let hosts: BTreeSet<&str> = pod.containers().flat_map(hosts).collect();
    let names: Vec<&str> = names.into_iter().collect();
    let noun = words("probe or lifecycle host", "probe or lifecycle hosts", hosts.len());
    let verb = words("uses", "use", names.len());
    found("probe or lifecycle host", format!("{} {verb} {noun} {}", containers(&names), quoted(hosts)))
}

fn privileged(pod: Subject<'_>, _: u32) -> Option<Violation> {
    let names = pod.that(|container| context(container, "privileged").as_bool() == Some(true));
    if names.is_empty() {
        return None;
    }
    found("privileged", format!("{} must not set securityContext.privileged=true", containers(&names)))
}

fn proc_mount(pod: Subject<'_>, _: u32) -> Option<Violation> {
    fn bad(container: &Value) -> Option<&str> {
        context(container, "procMount").as_str().filter(|kind| *kind != "Default")
    }
    let names = pod.that(|container| bad(container).is_some());
    if names.is_empty() {
        return None;
    }
    let kinds: BTreeSet<&str> = pod.containers().filter_map(bad).collect();
    let detail = format!("{} must not set securityContext.procMount to {}", containers(&names), quoted(kinds));
    found("procMount", detail)
}

fn se_linux(pod: Subject<'_>, version: u32) -> Option<Violation> {
    let allowed = |kind: &str| {
        matches!(kind, "" | "container_t" | "container_init_t" | "container_kvm_t")
            || (kind == "container_engine_t" && version >= 31)
    };
    fn options(holder: &Value) -> &Value {
        context(holder, "seLinuxOptions")
    }
    let set = |holder: &Value, field: &str| !text(options(holder), field).is_empty();
    let bad = |holder: &Value| !allowed(text(options(holder), "type")) || set(holder, "user") || set(holder, "role");
    let names = pod.that(bad);
    let by = setters(bad(pod.spec), &names);
    if by.is_empty() {
        return None;
    }
    let holders = || pod.containers().chain([pod.spec]);
    let types: BTreeSet<&str> =
        holders().map(|holder| text(options(holder), "type")).filter(|kind| !allowed(kind)).collect();
    let data = [
        (!types.is_empty()).then(|| format!("{} {}", words("type", "types", types.len()), quoted(&types))),
        holders().any(|holder| set(holder, "user")).then(|| "user may not be set".to_owned()),
        holders().any(|holder| set(holder, "role")).then(|| "role may not be set".to_owned()),
    ];
    let data = data.into_iter().flatten().collect::<Vec<_>>().join("; ");
    found("seLinuxOptions", format!("{by} set forbidden securityContext.seLinuxOptions: {data}"))
}

fn profile(holder: &Value) -> Option<&str> {
    let profile = Some(context(holder, "seccompProfile")).filter(|profile| !profile.is_null())?;
    Some(text(profile, "type"))
}

fn is_confined(profile: &str) -> bool {
    matches!(profile, "RuntimeDefault" | "Localhost")
}

/// Reports the pod or containers that set an unconfined seccomp profile.
fn unconfined(pod: Subject<'_>) -> Option<Violation> {
    fn bad(holder: &Value) -> Option<&str> {
        profile(holder).filter(|kind| !is_confined(kind))
    }
    let names = pod.that(|container| bad(container).is_some());
    let by = setters(bad(pod.spec).is_some(), &names);
    if by.is_empty() {
        return None;
    }
    let values: BTreeSet<&str> = pod.containers().chain([pod.spec]).filter_map(bad).collect();
    found("seccompProfile", format!("{by} must not set securityContext.seccompProfile.type to {}", quoted(values)))
}

fn seccomp(pod: Subject<'_>, version: u32) -> Option<Violation> {
    if version >= 19 {
        return unconfined(pod);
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
    let noun = words("annotation", "annotations", bad.len());
    found("seccompProfile", format!("forbidden {noun} {}", bad.into_iter().collect::<Vec<_>>().join(", ")))
}

fn sysctls(pod: Subject<'_>, version: u32) -> Option<Violation> {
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
    ];
    let is_allowed = |name: &str| ALLOWED.iter().any(|(known, since)| *known == name && *since <= version);
    let set = context(pod.spec, "sysctls").as_list().unwrap_or(&[]);
    let bad: Vec<&str> = set.iter().map(|one| text(one, "name")).filter(|name| !is_allowed(name)).collect();
    if bad.is_empty() { None } else { found("forbidden sysctls", bad.join(", ")) }
}

fn windows_host_process(pod: Subject<'_>, _: u32) -> Option<Violation> {
    let is_set =
        |holder: &Value| context(holder, "windowsOptions").get("hostProcess").and_then(Value::as_bool) == Some(true);
    let by = setters(is_set(pod.spec), &pod.that(is_set));
    if by.is_empty() {
        return None;
    }
    found("hostProcess", format!("{by} must not set securityContext.windowsOptions.hostProcess=true"))
}

fn privilege_escalation(pod: Subject<'_>, version: u32) -> Option<Violation> {
    let names = pod.that(|container| context(container, "allowPrivilegeEscalation").as_bool() != Some(false));
    if names.is_empty() || (version >= 25 && pod.on_windows()) {
        return None;
    }
    let detail = format!("{} must set securityContext.allowPrivilegeEscalation=false", containers(&names));
    found("allowPrivilegeEscalation != false", detail)
}

fn no_capabilities(pod: Subject<'_>, version: u32) -> Option<Violation> {
    if version >= 25 && pod.on_windows() {
        return None;
    }
    let drops_all = |container: &Value| {
        list(context(container, "capabilities"), "drop").iter().any(|name| name.as_str() == Some("ALL"))
    };
    let keeping = pod.that(|container| !drops_all(container));
    let keeping = (!keeping.is_empty())
        .then(|| format!("{} must set securityContext.capabilities.drop=[\"ALL\"]", containers(&keeping)));
    let details: Vec<String> = [keeping, adding(pod, &["NET_BIND_SERVICE"])].into_iter().flatten().collect();
    if details.is_empty() { None } else { found("unrestricted capabilities", details.join("; ")) }
}

fn volumes(pod: Subject<'_>, _: u32) -> Option<Violation> {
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
        let mut fields = volume.as_map().into_iter().flatten();
        let kind = fields.find(|(field, value)| field.as_str() != "name" && !value.is_null());
        kind.map_or("unknown", |(field, _)| field.as_str())
    }
    let bad: Vec<&Value> = list(pod.spec, "volumes").iter().filter(|volume| !ALLOWED.contains(&kind(volume))).collect();
    if bad.is_empty() {
        return None;
    }
    let kinds: BTreeSet<&str> = bad.iter().map(|volume| kind(volume)).collect();
    let count = bad.len();
    let names = quoted(bad.iter().map(|volume| text(volume, "name")));
    let noun = words("restricted volume type", "restricted volume types", kinds.len());
    let (volumes, verb) = (words("volume", "volumes", count), words("uses", "use", count));
    found("restricted volume types", format!("{volumes} {names} {verb} {noun} {}", quoted(kinds)))
}

fn not_root(pod: Subject<'_>, _: u32) -> Option<Violation> {
    const REASON: &str = "runAsNonRoot != true";
    let says = |holder: &Value| context(holder, "runAsNonRoot").as_bool();
    let by = setters(says(pod.spec) == Some(false), &pod.that(|container| says(container) == Some(false)));
    if !by.is_empty() {
        return found(REASON, format!("{by} must not set securityContext.runAsNonRoot=false"));
    }
    let silent = pod.that(|container| says(container).is_none());
    if silent.is_empty() || says(pod.spec) == Some(true) {
        return None;
    }
    found(REASON, format!("pod or {} must set securityContext.runAsNonRoot=true", containers(&silent)))
}

fn not_user_0(pod: Subject<'_>, _: u32) -> Option<Violation> {
    let is_root = |holder: &Value| context(holder, "runAsUser").as_i64() == Some(0);
    let by = setters(is_root(pod.spec), &pod.that(is_root));
    if by.is_empty() { None } else { found("runAsUser=0", format!("{by} must not set runAsUser=0")) }
}

fn seccomp_set(pod: Subject<'_>, version: u32) -> Option<Violation> {
    if version >= 25 && pod.on_windows() {
        return None;
    }
    if let Some(violation) = unconfined(pod) {
        return Some(violation);
    }
    let silent = pod.that(|container| profile(container).is_none());
    if silent.is_empty() || profile(pod.spec).is_some() {
        return None;
    }
    let detail = format!(
        "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"",
        containers(&silent)
    );
    found("seccompProfile", detail)
}
