"""Variables, commands, images, host names, /etc/hosts and resolv.conf."""

from collections.abc import Iterator
from typing import Any

from tests.peers.kubelet.cases.base import Case, Step, api_object, case, container, encoded, init, resources, sidecar

CONFIG_ERROR = "waiting:CreateContainerConfigError"
METADATA = {"labels": {"app": "demo", "a.b/c": "d"}, "annotations": {"note": 'two\nlines "quoted" é', "empty": ""}}
FIELDS = (
    "metadata.name", "metadata.namespace", "metadata.uid", "metadata.labels['app']", "metadata.labels['none']",
    "metadata.annotations['note']", "spec.nodeName", "spec.serviceAccountName", "status.hostIP", "status.hostIPs",
    "status.podIP", "status.podIPs",
)  # fmt: skip


def value(name: str, text: str) -> dict[str, Any]:
    return {"name": name, "value": text}


def source(variable: str, kind: str, /, **reference: Any) -> dict[str, Any]:
    return {"name": variable, "valueFrom": {kind: reference}}


LITERALS = [
    value("A", "1"), value("B", "$(A)-$(A)"), value("C", "$$(A)"), value("D", "$(LATER)"), value("LATER", "$"),
    value("A", "$(A)2"), value("E", "$(A"), value("F", "$$$(A)$()"), value("G", "$(KUBERNETES_SERVICE_HOST)"),
    value("odd name.1", "é\n"), {"name": "EMPTY"}, value("PATH", "/bin:$(PATH)"), value("HOSTNAME", "mine"),
    value("KUBERNETES_PORT", "mine"), value("H", "$(A$(A))$A${A}"),
]  # fmt: skip
FIELD_REFS = [source(f"F{n}", "fieldRef", fieldPath=path) for n, path in enumerate(FIELDS)]
RESOURCE_REFS = [
    source(f"R{n}", "resourceFieldRef", resource=name, divisor=divisor)
    for n, (name, divisor) in enumerate(
        (f"{part}.{name}", divisor)
        for part in ("requests", "limits")
        for name, divisors in (("cpu", "1 1m"), ("memory", "1 1M 1Mi 1Gi"), ("ephemeral-storage", "1Mi"))
        for divisor in divisors.split()
    )
]
KEY_REFS = [
    source("K0", "configMapKeyRef", name="settings", key="b.conf"),
    source("K1", "secretKeyRef", name="login", key="password"),
    source("K2", "configMapKeyRef", name="settings", key="none", optional=True),
    source("K3", "secretKeyRef", name="none", key="a", optional=True),
    source("A", "configMapKeyRef", name="none", key="a", optional=True),
    source("K4", "configMapKeyRef", name="settings", key="binary", optional=True),
    value("K5", "$(K1)$(K2)"),
]
FROM = [
    {"configMapRef": {"name": "settings"}},
    {"secretRef": {"name": "login"}},
    {"prefix": "P_", "configMapRef": {"name": "settings"}},
    {"prefix": "s.", "secretRef": {"name": "login"}},
    {"configMapRef": {"name": "none", "optional": True}},
    {"configMapRef": {"name": "empty"}},
]
NETWORKS: dict[str, dict[str, Any]] = {
    "hostname": {"hostname": "custom"},
    "subdomain": {"subdomain": "sub"},
    "fqdn": {"hostname": "h", "subdomain": "sub", "setHostnameAsFQDN": True},
    "fqdn-alone": {"setHostnameAsFQDN": True},
    "aliases": {"hostAliases": [{"ip": "192.0.2.1", "hostnames": ["a", "b.example"]}, {"ip": "2001:db8::1"}]},
    "host": {"hostNetwork": True},
    "host-aliases": {"hostNetwork": True, "hostAliases": [{"ip": "192.0.2.1", "hostnames": ["a"]}], "hostname": "h"},
    "host-cluster-dns": {"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"},
    "default-dns": {"dnsPolicy": "Default"},
    "no-dns": {"dnsPolicy": "None", "dnsConfig": {"nameservers": ["192.0.2.9"], "searches": ["a.example.", "."]}},
    "dns-config": {
        "dnsConfig": {
            "nameservers": ["192.0.2.1", "10.96.0.10"],
            "searches": ["corp.example", "x.example"],
            "options": [{"name": "ndots", "value": "2"}],
        }
    },
    "dns-options": {
        "dnsPolicy": "Default",
        "dnsConfig": {"options": [{"name": "edns0"}, {"name": "timeout", "value": "9"}]},
    },
}


ENV_FILE = "# note\n A='one $(B)' # note\nB='two\nlines'\nA='again'\nEMPTY=''\nBLANK= 'x'\n"


def _env_files() -> Iterator[Case]:
    def key(name: str, path: str = "env", **more: Any) -> dict[str, Any]:
        return source(name, "fileKeyRef", volumeName="v0", path=path, key=name, **more)

    optional = [key(name, optional=True) for name in ("EMPTY", "BLANK", "NONE")]
    for name, content, variables, until in (
        ("values", ENV_FILE, [key("A"), key("B"), *optional, value("C", "$(A)!")], "ready"),
        ("empty-value", ENV_FILE, [key("EMPTY")], CONFIG_ERROR),
        ("missing", ENV_FILE, [key("A", "none", optional=True)], CONFIG_ERROR),
        ("unquoted", "A=1", [key("A")], CONFIG_ERROR),
    ):
        mounts = [{"name": "v0", "mountPath": "/v0"}]
        writer = container(
            "init", 'printf %s "$ENV_FILE" >/v0/env', env=[value("ENV_FILE", content)], volumeMounts=mounts
        )
        spec = {"initContainers": [writer], "volumes": [{"name": "v0", "emptyDir": {}}]}
        yield case(f"env-file-{name}", container(env=variables), until=until, **spec)


def cases() -> Iterator[Case]:
    yield from _env_files()
    binary = api_object("Secret", "binary", data=encoded(A=b"a\xffb"))
    yield case("env-binary", container(envFrom=[{"secretRef": {"name": "binary"}}]), objects=(binary,))
    yield case("env-literals", container(env=LITERALS))
    yield case("env-fields", container(env=FIELD_REFS), metadata=METADATA, serviceAccountName="robot")
    yield case("env-fields-host-network", container(env=FIELD_REFS), hostNetwork=True)
    yield case("env-resources", container(env=RESOURCE_REFS, resources=resources("15m/33M", "1100m/65Mi")))
    yield case("env-resources-of-node", container(env=RESOURCE_REFS))
    yield case("env-resources-of-pod", container(env=RESOURCE_REFS), resources=resources("20m/40Mi", "300m/90Mi"))
    others = [source(name, "resourceFieldRef", containerName=name, resource="limits.memory") for name in ("b", "init")]
    limited = [init(resources=resources("", "/48Mi"))]
    yield case("env-resources-of-others", container(env=others), container("b"), initContainers=limited)
    yield case("env-keys", container(env=[value("A", "kept"), *KEY_REFS]))
    yield case("env-from", container(envFrom=FROM, env=[value("a", "$(a)+$(P_a)")]))
    yield case("env-services", container(env=[value("URL", "$(WEB_APP_PORT)")]), enableServiceLinks=True)
    for name, fields in {
        "map": {"envFrom": [{"configMapRef": {"name": "none"}}]},
        "secret": {"env": [source("A", "secretKeyRef", name="none", key="a")]},
        "map-key": {"env": [source("A", "configMapKeyRef", name="settings", key="binary")]},
        "secret-key": {"env": [source("A", "secretKeyRef", name="login", key="none")]},
    }.items():
        yield case(f"env-missing-{name}", container(**fields), until=CONFIG_ERROR)
    late = Step("ready", "create", api_object("ConfigMap", "late", data={"a": "b"}))
    yield case(
        "env-late-map", container(envFrom=[{"configMapRef": {"name": "late"}}]), until=CONFIG_ERROR, then=(late,)
    )
    entry = {"image": "knarr.dev/entry:1", "command": None}
    words = ["$(A)", "$$(A)", "$(FROM_IMAGE)", "$(KUBERNETES_SERVICE_PORT)", ""]
    yield case("command-of-image", container(**entry))
    yield case("command-args", container(**entry, args=words, env=[value("A", "pod")], workingDir="/new/dir"))
    yield case("command-replaces-image", container(image="knarr.dev/entry:1"))
    yield case("command-terminal", container(stdin=True, stdinOnce=True, tty=True))
    yield case(
        "command-none", container(image="knarr.dev/user:root", command=None), until="waiting:CreateContainerError"
    )
    yield case("image-short-name", container(image="short:1"))
    yield case(
        "image-never-pulled", container(image="none:1", imagePullPolicy="Never"), until="waiting:ErrImageNeverPull"
    )
    yield case("image-invalid-name", container(image="Not/Valid::1"), until="waiting:InvalidImageName")
    for name, spec in NETWORKS.items():
        yield case(f"network-{name}", **spec)
    yield case("network-override", hostnameOverride="any.example", hostname="h", subdomain="sub")
    yield case("network-long-override", hostnameOverride="h" * 62 + ".x")
    yield case("network-name-that-is-too-long-for-a-host-so-it-is-cut-at-dash--63.and.more")
    yield case(
        "network-long-fqdn",
        hostname="h" * 50,
        subdomain="sub",
        setHostnameAsFQDN=True,
        until="event:FailedCreatePodSandBox",
    )
    many = {"nameservers": ["192.0.2.1", "192.0.2.2", "192.0.2.3"]}
    yield case("network-many-servers", dnsConfig=many)
    ports = [{"name": "http", "containerPort": 80, "hostPort": 8080}, {"containerPort": 53, "protocol": "UDP"}]
    side = sidecar(ports=[{"containerPort": 81, "hostPort": 8081, "hostIP": "127.0.0.1"}])
    yield case("network-ports", container(ports=ports), initContainers=[side])
    yield case("network-host-ports", container(ports=[{"containerPort": 8090}]), hostNetwork=True)
