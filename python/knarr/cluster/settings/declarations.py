"""The settings that users give. Each one is a flag, a key of the configuration file, and a field of `Config`."""

from __future__ import annotations

from typing import Literal, NamedTuple

RUNTIMES = ("cri", "docker", "hollow")
POD_ROUTINGS = ("auto", "vxlan")
OFF = "none"


class Setting(NamedTuple):
    """key: the flag without its dashes. separator: what joins name and value in the items of a list; the file may then
    have a mapping instead. A location is a path or a URL."""

    key: str
    type: Literal["text", "path", "location", "number", "switch", "list", "endpoint", "endpoints"]
    metavar: str | None
    help: str
    choices: tuple[str, ...] = ()
    separator: str = ""

    @property
    def field(self) -> str:
        return self.key.replace("-", "_")


def flag_of(field: str) -> str:
    return f"--{field.replace('_', '-')}"


def describe(value: object) -> str:
    """A setting's value, for a message."""
    return (" and ".join(value) if isinstance(value, list | tuple) else str(value)) or "none"


DATA_DIR = Setting("data-dir", "path", "DIR", "The directory of the cluster's files.")

JOIN = (
    Setting("server", "text", "URL", "The URL of a master: https://ADDRESS:PORT."),
    Setting("token", "text", "TOKEN", "A token from `knarr token create`."),
    Setting("ca-hash", "text", "sha256:HEX", "The hash of the cluster's CA key."),
    Setting("master", "switch", None, "Join as a master. Needs a token for masters."),
)

STORE_ACCESS = (
    Setting("store-ca", "path", "FILE", "The CA of etcd's certificates."),
    Setting("store-cert", "path", "FILE", "The client certificate for etcd."),
    Setting("store-key", "path", "FILE", "The key of that certificate."),
    Setting("store-prefix", "text", "PREFIX", "What all keys in etcd begin with.  [default: /knarr]"),
)

SECURITY = (
    Setting("authentication-config", "path", "FILE", "An AuthenticationConfiguration: the OIDC providers of users."),
    Setting("oidc-issuer-url", "text", "URL", "Accept the ID tokens of this OIDC provider."),
    Setting("oidc-client-id", "text", "ID", "The audience that these tokens must have."),
    Setting("oidc-ca-file", "path", "FILE", "The CA of the provider's certificate.  [default: the host's CAs]"),
    Setting("oidc-username-claim", "text", "CLAIM", "The claim with the user's name.  [default: sub]"),
    Setting("oidc-username-prefix", "text", "PREFIX", "Its prefix; - for none.  [default: ISSUER#, or none for email]"),
    Setting("oidc-groups-claim", "text", "CLAIM", "The claim with the user's groups."),
    Setting("oidc-groups-prefix", "text", "PREFIX", "Their prefix."),
    Setting("oidc-required-claim", "list", "CLAIM=VALUE", "A claim that tokens must have.", separator="="),
    Setting("oidc-signing-algs", "list", "ALGORITHM", "What tokens may be signed with.  [default: RS256]"),
    Setting("admission-control-config-file", "path", "FILE", "An AdmissionConfiguration: Pod Security's defaults."),
    Setting("enable-admission-plugins", "list", "NAME", "Further admission plugins: DenyServiceExternalIPs."),
    Setting("snapshot-recipients", "list", "PUBLIC-KEY", "Encrypt snapshots for these keys of age."),
    Setting("audit-policy-file", "path", "FILE", "An audit.k8s.io/v1 Policy: which requests are audited."),
    Setting("audit-log-path", "path", "FILE", "Write audit events to this file."),
    Setting("audit-webhook-config-file", "path", "FILE", "Send audit events to the server of this kubeconfig."),
)
"""The settings that must be equal on all masters; see security.py. The value `none` switches one off."""

S3 = (
    Setting("snapshot-s3-endpoint", "text", "URL", "The S3 server of an s3:// URL.  [default: that of AWS]"),
    Setting("snapshot-s3-region", "text", "REGION", "The region of its bucket.  [default: us-east-1]"),
    Setting("snapshot-s3-credentials", "path", "FILE", "The keys for it, in the format of AWS's credentials file."),
    Setting("snapshot-s3-ca", "path", "FILE", "The CA of its certificate.  [default: the host's CAs]"),
)

HOST = (
    Setting("node-name", "text", "NAME", "This node's name.  [default: the host's name]"),
    Setting("node-ip", "text", "ADDRESS", "The address to serve on.  [default: auto, that of the default route]"),
    Setting("port", "number", "PORT", "The API server's port.  [default: 6443, or that of --server]"),
    Setting("cri", "text", "ENDPOINT", "Use this CRI runtime instead of starting a containerd."),
    Setting("docker", "text", "ENDPOINT", "Docker's socket.  [default: unix:///var/run/docker.sock]"),
    Setting(
        "runtime",
        "text",
        None,
        "How to run pods: as containers, by Docker Engine, or simulated (hollow).  [default: cri]",
        choices=RUNTIMES,
    ),
    Setting("cluster-cidr", "text", "CIDR", "The address range of pods.  [default: 10.244.0.0/16]"),
    Setting("node-cidr-mask-size", "number", "BITS", "The prefix length of each node's part of it.  [default: 24]"),
    Setting("service-cidr", "text", "CIDR", "The address range of Services.  [default: 10.96.0.0/16]"),
    Setting("service-node-port-range", "text", "FIRST-LAST", "The range of NodePorts.  [default: 30000-32767]"),
    Setting("cluster-domain", "text", "DOMAIN", "The DNS domain of Services.  [default: cluster.local]"),
    Setting(
        "pod-routing",
        "text",
        None,
        "Tunnel pod traffic only between subnets (auto), or between all nodes (vxlan).  [default: auto]",
        choices=POD_ROUTINGS,
    ),
    Setting(
        "node-monitor-grace-period",
        "number",
        "SECONDS",
        "How long a node may be silent before it counts as lost.  [default: 50]",
    ),
    Setting("scheduler-config", "path", "FILE", "A KubeSchedulerConfiguration.  [default: that of Kubernetes]"),
    Setting(
        "snapshot-dir",
        "location",
        "DIR",
        "Where backups are kept: a directory, or s3://BUCKET/PREFIX.  [default: backups in the data directory]",
    ),
    *S3,
    Setting("snapshot-schedule-cron", "text", "SCHEDULE", "When to make backups, or none.  [default: 0 */12 * * *]"),
    Setting("snapshot-retention", "number", "COUNT", "How many backups this master keeps.  [default: 5]"),
    *SECURITY,
    Setting("audit-log-maxsize", "number", "MEGABYTES", "Rotate the audit log at this size.  [default: 100]"),
    Setting("audit-log-maxbackup", "number", "COUNT", "How many rotated audit logs to keep.  [default: 0, all]"),
    Setting("audit-log-maxage", "number", "DAYS", "How long to keep rotated audit logs.  [default: 0, no limit]"),
    Setting("kubeconfig", "path", "FILE", "Also write the administrator's kubeconfig here."),
    Setting("tls-san", "list", "NAME", "An additional name for the serving certificate; may be repeated."),
    Setting("control-plane-endpoint", "text", "HOST:PORT", "A load balancer or DNS name in front of the masters."),
    Setting("control-plane-only", "switch", None, "Taint this master, so that no pods are scheduled to it."),
    Setting(
        "store",
        "text",
        "etcd://HOST:PORT",
        "Keep the data in this etcd; several members are separated by commas.  [default: an embedded store]",
    ),
    *STORE_ACCESS,
    Setting("store-quota", "text", "QUANTITY", "The most data in the store.  [default: by the masters' memory]"),
    Setting(
        "encryption-provider-config",
        "path",
        "FILE",
        "Where this master keeps the keys of encrypted Secrets.  [default: pki/encryption-config.yaml]",
    ),
    Setting("labels", "list", "KEY=VALUE", "Initial labels of the Node.", separator="="),
    Setting("taints", "list", "KEY=VALUE:EFFECT", "Initial taints of the Node."),
    Setting("max-pods", "number", "COUNT", "The most pods on this node.  [default: 110]"),
    Setting("pod-max-pids", "number", "COUNT", "The most processes in one pod.  [default: -1, no limit]"),
    Setting(
        "system-reserved",
        "list",
        "RESOURCE=QUANTITY",
        "Resources that pods cannot request, such as cpu=500m,memory=1Gi.",
        separator="=",
    ),
    Setting(
        "eviction-hard",
        "list",
        "SIGNAL<AMOUNT",
        "When the node evicts pods, such as 'memory.available<500Mi,nodefs.available<5%'.",
        separator="<",
    ),
    Setting("volumes-dir", "path", "DIR", "Where local volumes are kept.  [default: volumes in the data directory]"),
    Setting("resolv-conf", "path", "FILE", "The resolver configuration for pods.  [default: the host's]"),
    Setting(
        "dns-stub-domains",
        "list",
        "DOMAIN=ADDRESS[:PORT]",
        "Send the pods' DNS queries for a domain to this server; may be repeated.",
        separator="=",
    ),
    Setting("cni-bin-dir", "path", "DIR", "The directory of the CNI plugins.  [default: search the usual ones]"),
    Setting("logs-collect", "switch", None, "Keep logs on this node, also of pods that are gone.  [default: on]"),
    Setting("logs-max-age", "text", "DURATION", "How long this node keeps logs.  [default: 7d]"),
    Setting("logs-max-size", "text", "QUANTITY", "The most disk space for logs on this node.  [default: 2Gi]"),
    Setting(
        "logs-store",
        "endpoint",
        "URL[,OPTION=VALUE]",
        "Ship logs to this VictoriaLogs, and search them there.  [default: none, each node's own store]",
    ),
    Setting(
        "logs-forward",
        "endpoints",
        "URL[,OPTION=VALUE]",
        "Also send logs to this Fluentd (forward://, forward+tls://) or OTLP receiver (http://, https://); "
        "may be repeated.  [default: none]",
    ),
)

SHARED = (
    "cluster_cidr",
    "node_cidr_mask_size",
    "service_cidr",
    "control_plane_endpoint",
    "cluster_domain",
    "service_node_port_range",
    "pod_routing",
    "logs_store",
    "logs_forward",
)
"""The fields that are equal on all hosts of a cluster."""


def kept_fields(joined: bool) -> tuple[str, ...]:
    """The fields that keep their value when their key leaves the file, because stored data, running pods or other hosts
    depend on it. joined: whether the host got the shared settings from a cluster."""
    host = ("node_name", "port", "runtime", "cri", "docker", "store", *(each.field for each in STORE_ACCESS))
    return (
        *host,
        "encryption_provider_config",
        "volumes_dir",
        *(SHARED if joined else ("cluster_cidr", "node_cidr_mask_size", "service_cidr")),
    )


def split_items(text: str) -> list[str]:
    """The items of a list that is written with commas."""
    return [item.strip() for item in text.split(",") if item.strip()]
