"""Declares each setting of a host: its flag, help, default and check. validation.py checks their combinations."""

import dataclasses
import ipaddress
import json
from dataclasses import KW_ONLY, dataclass
from typing import Any

from knarr.cluster.address import bracket_ipv6
from knarr.cluster.paths import Paths, paths_of, write_private
from knarr.cluster.settings import node_settings, notify_settings, parsing, registration, volume_settings
from knarr.cluster.settings.recorded_fields import RecordedFields
from knarr.cluster.settings.setting import flag_of, setting, settings_of, whole_value
from knarr.conventions import node_leases
from knarr.kits.log_format import LEVELS

FORMAT = 1  # The data directory's format version. Raise it when older releases cannot use the directory.
NODE_PREFIX = 24


@dataclass(frozen=True, slots=True)
class Config(RecordedFields):
    """The settings from `knarr up` or `knarr join`. Addresses are in their canonical form."""

    data_dir: str
    node_name: str = setting(
        "text", "NAME", "This node's name.  [default: the host's name]", check=parsing.check_node_name, sticky=True
    )
    node_ip: str = setting(
        "text",
        "IPV4[,IPV6]",
        "The addresses to serve on.  [default: auto, that of the default route]",
        check=parsing.check_node_ip,
    )
    port: int = setting(
        "number",
        "PORT",
        "The API server's port.  [default: {}, or that of --server]",
        default=6443,
        check=parsing.check_port,
        sticky=True,
    )
    _: KW_ONLY
    cri: str | None = setting(
        "text", "ENDPOINT", "Use this CRI runtime instead of starting a containerd.", default=None, sticky=True
    )
    docker: str | None = setting(
        "text", "ENDPOINT", "Docker's socket.  [default: unix:///var/run/docker.sock]", default=None, sticky=True
    )
    runtime: str = setting(
        "text",
        None,
        "How to run pods: as containers, by Docker Engine, or simulated (hollow).",
        default="cri",
        choices=("cri", "docker", "hollow"),
        sticky=True,
    )
    cluster_cidr: str = setting(
        "text",
        "CIDR[,CIDR]",
        "The address ranges of pods.",
        default="10.244.0.0/16",
        scope="cluster",
        sticky=True,
    )
    node_cidr_mask_size: int | None = setting(
        "number",
        "BITS",
        "The prefix length of each node's part of the IPv4 range.  [default: 24]",
        default=None,
        scope="cluster",
        sticky=True,
    )
    node_cidr_mask_size_ipv4: int | None = setting("number", "BITS", "Another name for it.", default=None, sticky=True)
    node_cidr_mask_size_ipv6: int | None = setting(
        "number", "BITS", "The same for the IPv6 range.  [default: 64]", default=None, scope="cluster", sticky=True
    )
    service_cidr: str = setting(
        "text", "CIDR[,CIDR]", "The address ranges of Services.", default="10.96.0.0/16", scope="cluster", sticky=True
    )
    service_node_port_range: str = setting(
        "text",
        "FIRST-LAST",
        "The range of NodePorts.",
        default="30000-32767",
        check=parsing.parse_port_range,
        scope="cluster",
    )
    cluster_domain: str = setting(
        "text",
        "DOMAIN",
        "The DNS domain of Services.",
        default="cluster.local",
        check=parsing.parse_domain,
        scope="cluster",
    )
    pod_routing: str = setting(
        "text",
        None,
        "Tunnel pod traffic only between subnets (auto), or between all nodes (vxlan).",
        default="auto",
        choices=("auto", "vxlan"),
        scope="cluster",
    )
    ufw: str = setting(
        "text", None, "Whether pods' public ports obey ufw.", default="obey", choices=("obey", "bypass"), sticky=True
    )
    routed_cidr: tuple[str, ...] = setting(
        "list",
        "CIDR",
        "Do not masquerade the pods of this range, which your network routes; may be repeated.  [default: none]",
        default=(),
        check=parsing.check_routed_ranges,
        scope="synced",
    )
    disable: tuple[str, ...] = setting(
        "list",
        "PART",
        f"Switch off built-in parts in the whole cluster: {', '.join(parsing.PARTS)}.  [default: none]",
        default=(),
        check=parsing.check_parts,
        scope="synced",
    )
    node_monitor_grace_period: int = setting(
        "number",
        "SECONDS",
        "How long a node may be silent before it counts as lost. The default grows with a Lease interval above 30.",
        default=node_leases.USUAL_GRACE_SECONDS,
        check=parsing.check_grace_period,
    )
    node_lease_interval: int | None = setting(
        "number",
        "SECONDS",
        "How often nodes renew their Leases.  [default: auto]",
        default=None,
        accepts_auto=True,
        scope="master",
    )
    scheduler_config: str | None = setting(
        "path", "FILE", "A KubeSchedulerConfiguration.  [default: that of Kubernetes]", default=None
    )
    manifests_dir: str | None = setting(
        "path",
        "DIR",
        "Apply the manifests in this directory at the start, and when they change.",
        default=None,
        scope="master",
    )
    snapshot_dir: str | None = setting(
        "location",
        "DIR",
        "Where backups are kept: a directory, or s3://BUCKET/PREFIX.  [default: backups in the data directory]",
        default=None,
        scope="master",
    )
    snapshot_s3_endpoint: str = setting(
        "text", "URL", "The S3 server of an s3:// URL.  [default: that of AWS]", default="", scope="master"
    )
    snapshot_s3_region: str = setting(
        "text", "REGION", "The region of its bucket.  [default: us-east-1]", default="", scope="master"
    )
    snapshot_s3_credentials: str | None = setting(
        "path", "FILE", "The keys for it, in the format of AWS's credentials file.", default=None, scope="master"
    )
    snapshot_s3_ca: str | None = setting(
        "path", "FILE", "The CA of its certificate.  [default: the host's CAs]", default=None, scope="master"
    )
    snapshot_schedule_cron: str = setting(
        "text",
        "SCHEDULE",
        "When to make backups, or none.",
        default="0 */12 * * *",
        check=parsing.check_schedule,
        scope="master",
    )
    snapshot_retention: int = setting(
        "number",
        "COUNT",
        "How many backups this master keeps.",
        default=5,
        check=parsing.check_retention,
        scope="master",
    )
    authentication_config: str | None = setting(
        "path", "FILE", "An AuthenticationConfiguration: the OIDC providers of users.", default=None, scope="security"
    )
    oidc_issuer_url: str = setting(
        "text", "URL", "Accept the ID tokens of this OIDC provider.", default="", scope="security"
    )
    oidc_client_id: str = setting(
        "text", "ID", "The audience that these tokens must have.", default="", scope="security"
    )
    oidc_ca_file: str | None = setting(
        "path",
        "FILE",
        "The CA of the provider's certificate.  [default: the host's CAs]",
        default=None,
        scope="security",
    )
    oidc_username_claim: str = setting(
        "text", "CLAIM", "The claim with the user's name.  [default: sub]", default="", scope="security"
    )
    oidc_username_prefix: str = setting(
        "text", "PREFIX", "Its prefix; - for none.  [default: ISSUER#, or none for email]", default="", scope="security"
    )
    oidc_groups_claim: str = setting("text", "CLAIM", "The claim with the user's groups.", default="", scope="security")
    oidc_groups_prefix: str = setting("text", "PREFIX", "Their prefix.", default="", scope="security")
    oidc_required_claim: tuple[str, ...] = setting(
        "list", "CLAIM=VALUE", "A claim that tokens must have.", default=(), separator="=", scope="security"
    )
    oidc_signing_algs: tuple[str, ...] = setting(
        "list", "ALGORITHM", "What tokens may be signed with.  [default: RS256]", default=(), scope="security"
    )
    service_account_issuer: tuple[str, ...] = setting(
        "list",
        "URL",
        "The issuer of ServiceAccount tokens, then earlier ones that stay valid.  [default: the Service kubernetes]",
        default=(),
        check=parsing.check_issuers,
        scope="security",
    )
    service_account_jwks_uri: str = setting(
        "text",
        "URL",
        "Where others find the keys of these tokens.  [default: ISSUER/openid/v1/jwks]",
        default="",
        check=parsing.check_jwks_uri,
        scope="security",
    )
    api_audiences: tuple[str, ...] = setting(
        "list", "AUDIENCE", "The audiences of tokens for the API.  [default: the issuers]", default=(), scope="security"
    )
    admission_control_config_file: str | None = setting(
        "path", "FILE", "An AdmissionConfiguration: Pod Security, manifests.", default=None, scope="security"
    )
    enable_admission_plugins: tuple[str, ...] = setting(
        "list", "NAME", "Further admission plugins: DenyServiceExternalIPs.", default=(), scope="security"
    )
    snapshot_recipients: tuple[str, ...] = setting(
        "list",
        "PUBLIC-KEY",
        "Encrypt snapshots for these keys of age.",
        default=(),
        check=parsing.check_recipients,
        scope="security",
    )
    audit_policy_file: str | None = setting(
        "path", "FILE", "An audit.k8s.io/v1 Policy: which requests are audited.", default=None, scope="security"
    )
    audit_log_path: str | None = setting(
        "path", "FILE", "Write audit events to this file.", default=None, scope="security"
    )
    audit_webhook_config_file: str | None = setting(
        "path", "FILE", "Send audit events to the server of this kubeconfig.", default=None, scope="security"
    )
    audit_log_maxsize: int = setting(
        "number", "MEGABYTES", "Rotate the audit log at this size.", default=100, maximum=1 << 20
    )
    audit_log_maxbackup: int = setting(
        "number", "COUNT", "How many rotated audit logs to keep.  [default: {}, all]", default=0, maximum=1 << 20
    )
    audit_log_maxage: int = setting(
        "number", "DAYS", "How long to keep rotated audit logs.  [default: {}, no limit]", default=0, maximum=36_500
    )
    kubeconfig: str | None = setting("path", "FILE", "Also write the administrator's kubeconfig here.", default=None)
    tls_san: tuple[str, ...] = setting(
        "list",
        "NAME",
        "An additional name for the serving certificate; may be repeated.",
        default=(),
        check=parsing.check_sans,
    )
    control_plane_endpoint: str = setting(
        "text",
        "HOST:PORT",
        "A load balancer or DNS name in front of the masters.",
        default="",
        check=parsing.check_endpoint,
        scope="cluster",
    )
    api_address: str = setting(
        "text", "ADDRESS", "A virtual address for the API, which a working master holds.", default="", scope="synced"
    )
    load_balancer_pool: tuple[str, ...] = setting(
        "list",
        "FIRST-LAST",
        "Virtual addresses for LoadBalancer Services; may be repeated.  [default: none, they use the nodes']",
        default=(),
        scope="synced",
    )
    control_plane_only: bool = setting(
        "switch", None, "Taint this master, so that no pods are scheduled to it.", default=False, scope="master"
    )
    store: str = setting(
        "text",
        "etcd://HOST:PORT",
        "Keep the data in this etcd; several members are separated by commas.  [default: an embedded store]",
        default="",
        sticky=True,
    )
    store_ca: str | None = setting("path", "FILE", "The CA of etcd's certificates.", default=None, sticky=True)
    store_cert: str | None = setting("path", "FILE", "The client certificate for etcd.", default=None, sticky=True)
    store_key: str | None = setting("path", "FILE", "The key of that certificate.", default=None, sticky=True)
    store_prefix: str = setting("text", "PREFIX", "What all keys in etcd begin with.", default="/knarr", sticky=True)
    store_quota: str = setting(
        "text",
        "QUANTITY",
        "The most data in the store.  [default: by the masters' memory]",
        default="",
        check=parsing.check_store_quota,
        scope="master",
    )
    history_size: str = setting(
        "text",
        "QUANTITY",
        "The most disk space for the history on this master.",
        default="1Gi",
        check=parsing.check_history_size,
        scope="master",
    )
    history_keep: str = setting(
        "text",
        "DURATION",
        "How long this master keeps edits and deletions in the history.",
        default="90d",
        check=parsing.parse_history_age,
        scope="master",
    )
    encryption_provider_config: str | None = setting(
        "path",
        "FILE",
        "Where this master keeps the keys of encrypted Secrets.  [default: pki/encryption-config.yaml]",
        default=None,
        sticky=True,
    )
    labels: tuple[str, ...] = setting(
        "list", "KEY=VALUE", "Initial labels of the Node.", default=(), separator="=", check=registration.parse_labels
    )
    taints: tuple[str, ...] = setting(
        "list", "KEY=VALUE:EFFECT", "Initial taints of the Node.", default=(), check=registration.parse_taints
    )
    cloud_provider: str = setting(
        "text", None, "Whether a cloud controller initializes the Node.", default="none", choices=("none", "external")
    )
    provider_id: str = setting("text", "ID", "This machine's ID in its cloud, for the Node's spec.", default="")
    max_pods: int = setting("number", "COUNT", "The most pods on this node.", default=110, check=parsing.check_max_pods)
    pod_max_pids: int = setting(
        "number",
        "COUNT",
        "The most processes in one pod.  [default: {}, its namespace's share]",
        default=-1,
        check=parsing.check_max_pids,
    )
    max_container_restart_period: int = setting(
        "number", "SECONDS", "The longest back-off of a container.", default=300, check=parsing.check_restart_period
    )
    system_reserved: tuple[str, ...] = setting(
        "list",
        "RESOURCE=QUANTITY",
        "Resources that pods cannot request, such as cpu=500m,memory=1Gi.",
        default=(),
        separator="=",
        check=node_settings.parse_reserved,
    )
    eviction_hard: tuple[str, ...] = setting(
        "list",
        "SIGNAL<AMOUNT",
        "When the node evicts pods, such as 'memory.available<500Mi,nodefs.available<5%'.",
        default=(),
        separator="<",
        check=node_settings.parse_thresholds,
    )
    volumes_dir: str | None = setting(
        "path",
        "DIR",
        "Where local volumes are kept.  [default: volumes in the data directory]",
        default=None,
        sticky=True,
    )
    volume_bin_retention: str = setting(
        "text",
        "DURATION",
        "How long deleted volumes stay in the bin; 0 deletes them at once.",
        default="3d",
        check=volume_settings.parse_bin_retention,
        scope="synced",
    )
    volume_backup_dir: str | None = setting(
        "location",
        "DIR",
        "Back up all local volumes to this directory, or to s3://BUCKET/PREFIX.  [default: no backups]",
        default=None,
        scope="master",
    )
    volume_backup_schedule_cron: str = setting(
        "text",
        "SCHEDULE",
        "When to back them up, or none.",
        default="0 */12 * * *",
        check=volume_settings.check_schedule,
        scope="master",
    )
    volume_backup_retention: int = setting(
        "number",
        "COUNT",
        "Keep this many newest backups of each volume, and as many hourly, half-daily and scheduled ones.",
        default=28,
        check=volume_settings.check_retention,
        scope="master",
    )
    volume_backup_interval_min: str = setting(
        "text",
        "DURATION",
        "The shortest interval that a claim gets with knarr.dev/backup-every.",
        default="5m",
        check=volume_settings.parse_interval_min,
        scope="master",
    )
    volume_backup_password_file: str | None = setting(
        "path",
        "FILE",
        "The password of these backups.  [default: a new one; see `knarr volume password`]",
        default=None,
        scope="master",
    )
    resolv_conf: str | None = setting(
        "path", "FILE", "The resolver configuration for pods.  [default: the host's]", default=None
    )
    dns_stub_domains: tuple[str, ...] = setting(
        "list",
        "DOMAIN=ADDRESS[:PORT]",
        "Send the pods' DNS queries for a domain to this server; may be repeated.",
        default=(),
        separator="=",
    )
    cni_bin_dir: str | None = setting(
        "path", "DIR", "The directory of the CNI plugins.  [default: search the usual ones]", default=None
    )
    log_level: str = setting("text", None, "How much knarr's own processes log.", default="info", choices=tuple(LEVELS))
    logs_collect: bool = setting(
        "switch", None, "Keep logs on this node, also of pods that are gone.  [default: on]", default=True
    )
    logs_max_age: str = setting(
        "text", "DURATION", "How long this node keeps logs.", default="7d", check=parsing.parse_log_age
    )
    logs_max_size: str = setting(
        "text", "QUANTITY", "The most disk space for logs on this node.", default="2Gi", check=parsing.check_log_size
    )
    logs_store: str = setting(
        "endpoint",
        "URL[,OPTION=VALUE]",
        "Ship logs to this VictoriaLogs, and search them there.  [default: none, each node's own store]",
        default="",
        scope="cluster",
    )
    logs_forward: tuple[str, ...] = setting(
        "endpoints",
        "URL[,OPTION=VALUE]",
        "Also send logs to this Fluentd (forward://, forward+tls://) or OTLP receiver (http://, https://); "
        "may be repeated.  [default: none]",
        default=(),
        scope="cluster",
    )
    notify_url: str | None = setting(
        "secret",
        "URL",
        "Report faults to this URL of ntfy, Slack, Discord or any receiver of text.  [default: none]",
        default=None,
        check=notify_settings.check_notify_url,
        scope="master",
    )
    notify_command: str | None = setting(
        "secret",
        "COMMAND",
        "Report faults to this program, on its standard input.  [default: none]",
        default=None,
        check=notify_settings.parse_command,
        scope="master",
    )
    heartbeat_url: str | None = setting(
        "secret",
        "URL",
        "Request this URL regularly, as long as faults can be reported.  [default: none]",
        default=None,
        check=notify_settings.check_heartbeat_url,
        scope="master",
    )

    @property
    def real(self) -> bool:
        """Whether this host's node runs real containers."""
        return self.runtime != "hollow"

    @property
    def docker_endpoint(self) -> str | None:
        """Docker Engine's socket: "" for the default one, None for other runtimes."""
        return (self.docker or "") if self.runtime == "docker" else None

    @property
    def processes(self) -> tuple[str, ...]:
        """The roles that run on this host, in starting order."""
        return ("server", "controllers", "agent") if self.master else ("agent",)

    @property
    def paths(self) -> Paths:
        return paths_of(self.data_dir)

    @property
    def server_url(self) -> str:
        """The URL of this host's server; on a node, of the server that it joined through."""
        return f"https://{bracket_ipv6(self.node_ip)}:{self.port}" if self.master else f"https://{self.join}"

    @property
    def external_url(self) -> str:
        """The URL for other hosts: the masters' load balancer, else their virtual address, else `server_url`."""
        endpoint = self.control_plane_endpoint or (self.api_address and f"{self.api_address}:{self.port}")
        return f"https://{endpoint}" if endpoint else self.server_url

    @property
    def has_virtual_addresses(self) -> bool:
        return bool(self.api_address or self.load_balancer_pool)

    @property
    def notifies(self) -> bool:
        """Whether this host checks the cluster by itself, to report faults or to send a heartbeat."""
        return bool(self.notify_url or self.notify_command or self.heartbeat_url)

    @property
    def forwarder_host(self) -> str:
        """The loopback address of the forwarder to the masters. Hosts that share a machine each use their own."""
        return self.node_ip if ipaddress.ip_address(self.node_ip).is_loopback else "127.0.0.1"

    @property
    def forwarder_port(self) -> int:
        return self.port + 2

    @property
    def member_address(self) -> str:
        """The address at which the other masters reach this one."""
        return f"{bracket_ipv6(self.node_ip)}:{self.port + 1}"

    @property
    def admin_kubeconfig(self) -> str:
        return self.kubeconfig or str(self.paths.admin_kubeconfig)

    def service_address(self, offset: int) -> str:
        """The address at `offset` in the Service range: 1 is Service default/kubernetes, 10 is cluster DNS."""
        return str(ipaddress.ip_network(self.service_cidr)[offset])

    @property
    def node_prefix(self) -> int:
        """The prefix length of a node's range of pod addresses: the configured one, else 24 as in Kubernetes, or the
        whole range if that is smaller."""
        if self.node_cidr_mask_size is not None:
            return self.node_cidr_mask_size
        return max(ipaddress.ip_network(self.cluster_cidr).prefixlen, NODE_PREFIX)

    @property
    def node_ports(self) -> tuple[int, int]:
        """The first and the last NodePort."""
        return parsing.parse_port_range(self.service_node_port_range)

    @property
    def initial_taints(self) -> tuple[str, ...]:
        """The taints that the Node is registered with."""
        return registration.initial_taints(self.taints, self.control_plane_only, self.cloud_provider)

    def shared(self) -> dict[str, Any]:
        """The settings that all hosts of a cluster share, by field."""
        return {name: getattr(self, name) for name in (*SHARED, *FOLLOWED, "changed_at")}

    def differing_flags(self, other: Config) -> list[str]:
        """The flags whose values differ in `other`."""
        names = (each.field for each in HOST)
        old = other.file_contents()
        edited = [key[0] for key, content in self.file_contents().items() if old.get(key, content) != content]
        return [
            flag_of(each) for each in names if whole_value(self, each) != whole_value(other, each) or each in edited
        ]

    def save(self) -> None:
        """Save the settings in the data directory."""
        content = json.dumps({"format": FORMAT, **dataclasses.asdict(self)}, indent=1).encode()
        for path in (self.paths.config, self.paths.config_copy):
            write_private(path, content)


DEFAULTS: dict[str, Any] = {each.name: each.default for each in dataclasses.fields(Config)}
HOST = settings_of(Config)
SECURITY = tuple(each for each in HOST if each.scope == "security")
SECRETS = tuple(each.field for each in HOST if each.type == "secret")
SHARED = (*(each.field for each in HOST if each.scope == "cluster"), "ipv6_cluster_cidr", "ipv6_service_cidr")
SYNCED = tuple(each.field for each in HOST if each.scope == "synced")
FOLLOWED = (*SYNCED, "cluster_id")  # The fields whose changes spread to all hosts.
S3 = tuple(each for each in HOST if each.key.startswith("snapshot-s3-"))
STORE_ACCESS = tuple(each for each in HOST if each.key in ("store-ca", "store-cert", "store-key", "store-prefix"))
