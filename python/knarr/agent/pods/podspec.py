"""Converts a Pod to requests for the runtime: names, labels, DNS, hosts file, sandbox and container specs. Pure.

Labels and annotations are the same as kubelet's, so that crictl and log collectors understand them.
`knarr.dev/agent` marks what this agent created. Source: pkg/kubelet/kuberuntime/labels.go,
pkg/kubelet/network/dns/dns.go, kubelet_pods.go.
"""

import hashlib
import ipaddress
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from knarr.kits.text.variable_references import find_variable_references
from knarr.network.values import canonical_address

from ..host.cgroups import pod_cgroup_path
from ..runtime import CgroupDriver, ContainerSpec, Image, Mount, PortMapping, SandboxSpec
from . import env as environment
from .env import ConfigError, Sources, expand, expand_all, variable_references
from .env_digests import env_annotation
from .resources import container_limits, is_sidecar, overhead_limits, qos_class, sandbox_limits
from .security import container_security, namespaces, sandbox_security, sysctls

if TYPE_CHECKING:
    from . import v1

POD_NAME = "io.kubernetes.pod.name"
POD_NAMESPACE = "io.kubernetes.pod.namespace"
POD_UID = "io.kubernetes.pod.uid"
CONTAINER_NAME = "io.kubernetes.container.name"
CONTAINER_HASH = "io.kubernetes.container.hash"
RESTART_COUNT = "io.kubernetes.container.restartCount"
TERMINATION_PATH = "io.kubernetes.container.terminationMessagePath"
TERMINATION_POLICY = "io.kubernetes.container.terminationMessagePolicy"
CONTAINER_PORTS = "io.kubernetes.container.ports"
POD_GRACE = "io.kubernetes.pod.terminationGracePeriod"
TRIAL_UID = "knarr-trial"  # the UID of the pod that `runtime/trial.py` starts and removes
AGENT_LABEL = "knarr.dev/agent"
HOST_IDS_LABEL = "knarr.dev/host-ids"  # the first id of a sandbox's user namespace; never copied from a pod

LOCAL_HOSTS = (
    "127.0.0.1\tlocalhost",
    "::1\tlocalhost ip6-localhost ip6-loopback",
    "fe00::0\tip6-localnet",
    "fe00::0\tip6-mcastprefix",
    "fe00::1\tip6-allnodes",
    "fe00::2\tip6-allrouters",
)
PATH_BYTES_MAX = 4096
LABELS_BYTES_MAX, PORTS_BYTES_MAX = 16 << 10, 4 << 10
"""Larger pod labels and port lists are not passed to the runtime: they are informational, and bloat each list call."""
HOSTNAME_BYTES_MAX = 63
KERNEL_HOSTNAME_BYTES_MAX = 64
DNS_SERVERS_MAX, DNS_SEARCHES_MAX = 3, 32
DNS_NAME_BYTES_MAX, DNS_SEARCH_LINE_BYTES_MAX = 253, 2048


@dataclass(frozen=True)
class NodeFacts:
    """The information about the node that a pod's configuration needs."""

    instance: str
    name: str
    ips: tuple[str, ...]
    memory_capacity: int
    pods_dir: Path
    logs_dir: Path
    cluster_dns: tuple[str, ...] = ()
    cluster_domain: str = "cluster.local"
    resolv_conf: str = ""
    real: bool = True
    """Whether there are real containers. Otherwise pods have no cgroups, and nobody reads their files."""
    sources: Sources = field(default_factory=Sources)
    cgroup_driver: CgroupDriver = "cgroupfs"
    unified: Mapping[str, str] = field(default_factory=dict)
    """The cgroup v2 settings of every container."""


def every_container(pod: v1.Pod) -> list[v1.Container]:
    """List the pod's init, main and ephemeral containers, in this order."""
    spec = pod["spec"]
    return [*spec.get("initContainers", ()), *spec.get("containers", ()), *spec.get("ephemeralContainers", ())]


def target_of(pod: v1.Pod, name: str) -> str | None:
    """The container whose processes this ephemeral container wants to see."""
    ephemeral = pod["spec"].get("ephemeralContainers") or ()
    return next((each.get("targetContainerName") for each in ephemeral if each["name"] == name), None)


def container_hash(container: v1.Container) -> str:
    """Hash the fields whose change requires a new container. Only the image can change in a running pod."""
    return _hash_name_and_image(container["name"], container.get("image", ""))


@lru_cache(maxsize=1024)  # Every sync of a pod needs this hash.
def _hash_name_and_image(name: str, image: str) -> str:
    return hashlib.sha256(json.dumps([name, image]).encode()).hexdigest()[:8]


def pod_dir(node: NodeFacts, pod: v1.Pod) -> Path:
    return node.pods_dir / str(pod["metadata"]["uid"])


def log_dir(node: NodeFacts, pod: v1.Pod) -> Path:
    return node.logs_dir / log_dir_name(pod)


def log_dir_name(pod: v1.Pod) -> str:
    metadata = pod["metadata"]
    return f"{metadata['namespace']}_{metadata['name']}_{metadata['uid']}"


def hosts_path(node: NodeFacts, pod: v1.Pod) -> Path:
    return pod_dir(node, pod) / "etc-hosts"


def termination_file(node: NodeFacts, pod: v1.Pod, container: str, attempt: int) -> Path:
    return pod_dir(node, pod) / "containers" / container / str(attempt)


def hostname(pod: v1.Pod, cluster_domain: str) -> tuple[str, str]:
    """Return the hostname, and the fully qualified domain or ""."""
    spec, metadata = pod["spec"], pod["metadata"]
    if spec.get("hostnameOverride"):
        return _sanitize_word(spec["hostnameOverride"][:HOSTNAME_BYTES_MAX].rstrip("-.")), ""
    name = spec.get("hostname") or metadata["name"][:HOSTNAME_BYTES_MAX].rstrip("-.")
    domain = ""
    if spec.get("subdomain"):
        domain = f"{spec['subdomain']}.{metadata['namespace']}.svc.{cluster_domain}"
    return _sanitize_word(name), _sanitize_word(domain)


def parse_resolv_conf(text: str) -> tuple[list[str], list[str], list[str]]:
    """Return the nameservers, search domains and options. The last `search` or `domain` line wins."""
    servers: list[str] = []
    searches: list[str] = []
    options: list[str] = []
    for line in text.splitlines():
        words = line.split("#", 1)[0].split()
        if not words or words[0].startswith(";"):
            continue
        if words[0] == "nameserver" and len(words) > 1:
            servers.append(words[1])
        elif words[0] in ("search", "domain"):
            searches = [word.removesuffix(".") for word in words[1:] if word != "."]
        elif words[0] == "options":
            options = _merge_options(options, words[1:])
    return servers, searches, options


def _merge_options(old: Iterable[str], new: Iterable[str]) -> list[str]:
    """Merge resolv.conf options. A new option replaces an old option of the same name."""
    by_name = {option.partition(":")[0]: option for option in new}
    return [*(option for option in old if option.partition(":")[0] not in by_name), *by_name.values()]


def _reachable_from_pods(server: str) -> bool:
    """Whether pods can reach the server. Loopback and IPv6 link-local addresses are local to a network namespace."""
    try:
        address = ipaddress.ip_address(server)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_unspecified or (address.version == 6 and address.is_link_local))


def _sanitize_word(text: str) -> str:
    """Replace separators and comment characters with "_". Hosts files and resolv.conf cannot escape them."""
    return re.sub(r"[^!-~]|[#;]", "_", text)


def dns(pod: v1.Pod, node: NodeFacts) -> tuple[tuple[str, ...], tuple[str, ...], tuple[str, ...]]:
    """Return the nameservers, search domains and options for the pod's resolv.conf."""
    servers, searches, options = _requested_dns(pod, node)
    return servers[:DNS_SERVERS_MAX], _truncate_searches(searches), options


def dns_warnings(pod: v1.Pod, node: NodeFacts) -> list[str]:
    """Return a DNSConfigForming message for each list that is too long for the pod's resolv.conf."""
    servers, searches, _ = _requested_dns(pod, node)
    warnings = []
    if len(servers) > DNS_SERVERS_MAX:
        omitted = "Nameserver limits were exceeded, some nameservers have been omitted"
        warnings.append(f"{omitted}, the applied nameserver line is: {' '.join(servers[:DNS_SERVERS_MAX])}")
    if (fitting := _truncate_searches(searches)) != searches:
        omitted = "Search Line limits were exceeded, some search paths have been omitted"
        warnings.append(f"{omitted}, the applied search line is: {' '.join(fitting)}")
    return warnings


def _requested_dns(pod: v1.Pod, node: NodeFacts) -> tuple[tuple[str, ...], tuple[str, ...], tuple[str, ...]]:
    spec = pod["spec"]
    policy = spec.get("dnsPolicy") or "ClusterFirst"
    servers, searches, options = parse_resolv_conf(node.resolv_conf)
    cluster = policy == "ClusterFirstWithHostNet" or (policy == "ClusterFirst" and not spec.get("hostNetwork"))
    if policy == "None":
        servers, searches, options = [], [], []
    elif cluster and node.cluster_dns:
        servers = list(node.cluster_dns)
        base = f"svc.{node.cluster_domain}"
        searches = [f"{pod['metadata']['namespace']}.{base}", base, node.cluster_domain, *searches]
        # Drop the node's options, because they are meant for the node's DNS servers.
        options = ["ndots:5"]
    elif not spec.get("hostNetwork"):
        # If pods can reach none of the host's resolvers, use the cluster's DNS server, which forwards from the host.
        servers = [server for server in servers if _reachable_from_pods(server)] or list(node.cluster_dns) or servers
    if config := spec.get("dnsConfig"):
        servers = [*servers, *(config.get("nameservers") or ())]
        searches = [*searches, *(config.get("searches") or ())]
        own: dict[str, str] = {}
        for option in config.get("options") or ():
            text = f"{option['name']}:{option['value']}" if option.get("value") else option["name"]
            own.pop(name := text.partition(":")[0], None)  # a repeated option moves to the end
            own[name] = text
        options = _merge_options(options, own.values())
    return _unique_words(servers), _unique_words(searches), _unique_words(options)


def _truncate_searches(searches: Sequence[str]) -> tuple[str, ...]:
    """Drop the search domains beyond the resolver's limits. Some glibc versions abort if a name is too long."""
    kept = [name for name in searches[:DNS_SEARCHES_MAX] if len(name) <= DNS_NAME_BYTES_MAX]
    while len(" ".join(kept)) > DNS_SEARCH_LINE_BYTES_MAX:
        kept.pop()
    return tuple(kept)


def _unique_words(values: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(map(_sanitize_word, values)))


def hosts_file(pod: v1.Pod, ips: Sequence[str], cluster_domain: str, host_file: str) -> str:
    """Render the pod's /etc/hosts. `host_file` is the node's /etc/hosts, which hostNetwork pods get."""
    spec = pod["spec"]
    if spec.get("hostNetwork"):
        text = "# Kubernetes-managed hosts file (host network).\n" + host_file
    else:
        name, domain = hostname(pod, cluster_domain)
        names = f"{name}.{domain}\t{name}" if domain else name
        lines = ["# Kubernetes-managed hosts file.", *LOCAL_HOSTS, *(f"{ip}\t{names}" for ip in ips)]
        text = "\n".join(lines) + "\n"
    if aliases := spec.get("hostAliases"):
        text += "\n# Entries added by HostAliases.\n"
        for alias in aliases:
            names = "\t".join(map(_sanitize_word, alias.get("hostnames") or ()))
            text += f"{_sanitize_word(alias['ip'])}\t{names}\n"
    return text


def identity_labels(pod: v1.Pod, instance: str) -> dict[str, str]:
    metadata = pod["metadata"]
    return {
        POD_NAME: metadata["name"],
        POD_NAMESPACE: metadata["namespace"],
        POD_UID: metadata["uid"],
        AGENT_LABEL: instance,
    }


def cgroup(pod: v1.Pod, node: NodeFacts) -> str:
    """The pod's cgroup. Its sandbox and all of its containers are inside."""
    if not node.real:
        return ""
    uid = pod["metadata"]["uid"]
    return pod_cgroup_path(node.instance, qos_class(pod), uid, node.cgroup_driver)


def _port_mappings(pod: v1.Pod) -> Iterator[PortMapping]:
    """The pod's host ports. Ports whose hostIP is not an IP address are skipped; the network code reports them.

    The API accepts any text as hostIP. If the CNI plugin portmap cannot parse the text, it passes the text on to
    ip6tables, which accepts ranges, lists and host names. So a pod could take a host port without any check.
    """
    spec = pod["spec"]
    # Skip init containers other than sidecars: the scheduler reserves no host ports for them.
    containers = (*filter(is_sidecar, spec.get("initContainers", ())), *spec["containers"])
    for port in (port for each in containers for port in each.get("ports") or () if port.get("hostPort")):
        try:
            address = canonical_address(port["hostIP"]) if port.get("hostIP") else ""
        except ValueError:
            continue
        yield PortMapping(port.get("protocol") or "TCP", port["containerPort"], port["hostPort"], address)


def sandbox_spec(pod: v1.Pod, node: NodeFacts, attempt: int) -> SandboxSpec:
    """Build the pod's sandbox request. Raises ConfigError if the kernel would reject the hostname."""
    metadata, spec = pod["metadata"], pod["spec"]
    servers, searches, options = dns(pod, node)
    name, domain = hostname(pod, node.cluster_domain)
    ports = tuple(_port_mappings(pod))
    host_network = bool(spec.get("hostNetwork"))
    full = f"{name}.{domain}" if spec.get("setHostnameAsFQDN") and domain else name
    if len(full) > KERNEL_HOSTNAME_BYTES_MAX and not host_network:
        raise ConfigError(
            f"failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long "
            f"({KERNEL_HOSTNAME_BYTES_MAX} characters is the max, {len(full)} characters requested)"
        )
    labels = {key: value for key, value in (metadata.get("labels") or {}).items() if key != HOST_IDS_LABEL}
    if sum(len(key) + len(value) for key, value in labels.items()) > LABELS_BYTES_MAX:
        labels = {}
    return SandboxSpec(
        name=metadata["name"],
        namespace=metadata["namespace"],
        uid=metadata["uid"],
        attempt=attempt,
        hostname="" if host_network else full,
        log_directory=str(log_dir(node, pod)),
        dns_servers=servers,
        dns_searches=searches,
        dns_options=options,
        ports=() if host_network else ports,
        labels={**labels, **identity_labels(pod, node.instance)},
        annotations=dict(metadata.get("annotations") or {}),
        cgroup_parent=cgroup(pod, node),
        namespaces=namespaces(pod),
        security=sandbox_security(pod),
        sysctls=sysctls(pod),
        limits=sandbox_limits(pod),
        overhead=overhead_limits(pod),
    )


def container_spec(
    pod: v1.Pod,
    container: v1.Container,
    attempt: int,
    restarts: int,
    image_id: str,
    image: Image | None,
    mounts: tuple[Mount, ...],
    node: NodeFacts,
) -> ContainerSpec:
    """Build a container's request. restarts: the count in the status. attempt: unique among this container's runs.

    Raises ConfigError in the same cases as kubelet's CreateContainerConfigError.
    """
    variables = environment.environment(pod, container, node.sources)
    termination_path = container.get("terminationMessagePath") or "/dev/termination-log"
    grace = pod["metadata"].get("deletionGracePeriodSeconds", pod["spec"].get("terminationGracePeriodSeconds", 30))
    return ContainerSpec(
        name=container["name"],
        attempt=attempt,
        image=image_id,
        role=role(pod, container),
        image_name=container.get("image", ""),
        command=expand_all(container.get("command") or (), variables),
        args=expand_all(container.get("args") or (), variables),
        working_dir=container.get("workingDir") or "",
        env=tuple(variables.items()),
        mounts=mounts,
        labels={**identity_labels(pod, node.instance), CONTAINER_NAME: container["name"]},
        annotations={
            CONTAINER_HASH: container_hash(container),
            RESTART_COUNT: str(restarts),
            TERMINATION_PATH: termination_path[:PATH_BYTES_MAX],
            TERMINATION_POLICY: container.get("terminationMessagePolicy") or "File",
            POD_GRACE: str(grace),
            **_ports_annotation(container),
            **env_annotation(container, node.sources),
        },
        log_path=f"{container['name']}/{attempt}.log",
        stdin=bool(container.get("stdin")),
        stdin_once=bool(container.get("stdinOnce")),
        tty=bool(container.get("tty")),
        limits=container_limits(pod, container, node.memory_capacity, node.unified),
        security=container_security(pod, container, image),
        namespaces=namespaces(pod),
    )


def _ports_annotation(container: v1.Container) -> dict[str, str]:
    """Return the annotation from which monitoring agents read a container's ports."""
    fields: Final = ("name", "hostPort", "containerPort", "protocol", "hostIP")
    ports = [{field: port[field] for field in fields if port.get(field)} for port in container.get("ports") or ()]
    text = json.dumps(ports, separators=(",", ":"))
    return {CONTAINER_PORTS: text} if ports and len(text) <= PORTS_BYTES_MAX else {}


def role(pod: v1.Pod, container: v1.Container) -> Literal["main", "init", "sidecar"]:
    if all(each["name"] != container["name"] for each in pod["spec"].get("initContainers") or ()):
        return "main"
    return "sidecar" if is_sidecar(container) else "init"


def subpath(mount: v1.VolumeMount, container_variables: Callable[[], Mapping[str, str]]) -> str:
    """The mount's subPath, or its expanded subPathExpr. Raises ConfigError if it leads outside the volume."""
    path = str(mount.get("subPath") or "")
    if expression := mount.get("subPathExpr"):
        variables = container_variables()
        path = expand(expression, variables)
        # Reject empty variables. Otherwise the path could expand to nothing, which would mount the whole volume.
        names = {found[1] for found in find_variable_references(expression) if found.lastindex}
        if missing := sorted(name for name in names if not variables.get(name)):
            raise ConfigError(f"missing value for {', '.join(missing)}")
    if len(path) > PATH_BYTES_MAX:
        raise ConfigError(f"SubPath must not be longer than {PATH_BYTES_MAX} characters")
    if path.startswith("/"):  # The expanded path is not quoted, because it may have a Secret's value.
        raise ConfigError(f"error SubPath `{expression or path}` must not be an absolute path")
    if ".." in path.split("/"):
        raise ConfigError(f"unable to provision SubPath `{expression or path}`: must not contain '..'")
    return path


def object_references(pod: v1.Pod) -> set[tuple[str, str]]:
    """Return the kind and name of each ConfigMap, Secret and RuntimeClass that the pod needs."""
    references = {(kind, name) for each in every_container(pod) for kind, name, _ in variable_references(each)}
    for volume in pod["spec"].get("volumes") or ():
        if config_map := volume.get("configMap"):
            references.add(("ConfigMap", config_map.get("name", "")))
        if secret := volume.get("secret"):
            references.add(("Secret", secret.get("secretName", "")))
        for source in (volume.get("projected") or {}).get("sources") or ():
            if projected := source.get("configMap"):
                references.add(("ConfigMap", projected.get("name", "")))
            if projected := source.get("secret"):
                references.add(("Secret", projected.get("name", "")))
    for pull_secret in pod["spec"].get("imagePullSecrets") or ():
        references.add(("Secret", pull_secret.get("name", "")))
    references.add(("RuntimeClass", pod["spec"].get("runtimeClassName") or ""))
    return {(kind, name) for kind, name in references if name}
