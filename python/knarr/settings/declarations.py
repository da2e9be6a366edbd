"""Declares each setting: its flag, type, help, default, check and scope.

`cluster/settings/host_config.py` adds the host's identity, and `cluster/settings/validation.py` checks combinations.
"""

from dataclasses import dataclass

from knarr.conventions import node_leases
from knarr.kits.log_format import LEVELS
from knarr.settings import node_settings, notify_settings, parsing, registration, volume_settings
from knarr.settings.setting import setting


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class Settings:
    """The settings that the agent, the server and the controllers read. `Settings()` has the defaults."""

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
        between=(node_leases.USUAL_INTERVAL_SECONDS, node_leases.LONGEST_INTERVAL_SECONDS),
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
        "number", "MEGABYTES", "Rotate the audit log at this size.", default=100, between=(0, 1 << 20)
    )
    audit_log_maxbackup: int = setting(
        "number", "COUNT", "How many rotated audit logs to keep.  [default: {}, all]", default=0, between=(0, 1 << 20)
    )
    audit_log_maxage: int = setting(
        "number",
        "DAYS",
        "How long to keep rotated audit logs.  [default: {}, no limit]",
        default=0,
        between=(0, 36_500),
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
    max_pods: int = setting("number", "COUNT", "The most pods on this node.", default=110, between=(0, (1 << 31) - 1))
    pod_max_pids: int = setting(
        "number",
        "COUNT",
        "The most processes in one pod.  [default: {}, its namespace's share]",
        default=-1,
        check=parsing.check_max_pids,
    )
    max_container_restart_period: int = setting(
        "number", "SECONDS", "The longest back-off of a container.", default=300, between=(1, 300)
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
