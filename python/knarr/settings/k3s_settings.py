"""What to use instead of each setting of k3s. In k3s, a flag and its key in config.yaml have the same name.

Sources: k3s' manual, "k3s server" and "k3s agent"; k3s `pkg/cli/cmds/server.go`.
"""

import os
import re
from typing import Final

from knarr.cluster.refusal import Refusal

_S3_KEYS: Final = (
    "put the keys into a file in the format of AWS's credentials, and name it in <snapshot-s3-credentials>"
)
#: The names in k3s, and their hint. `<name>` is a setting of knarr.
_GROUPS: Final = {
    # Logs
    "debug v vmodule": "use <log-level> with the value debug",
    "log l alsologtostderr": "remove it; knarr writes its logs to logs/ in the data directory",
    "enable-pprof": "remove it; knarr has no Go profiler",
    "supervisor-metrics etcd-expose-metrics": "remove it; metrics are always served (docs/operating/monitoring.md)",
    # Addresses
    "bind-address advertise-address i": "use <node-ip>, the address that knarr serves on and advertises",
    "https-listen-port": "use <port>",
    "advertise-port": "use <port>, or <control-plane-endpoint> for a load balancer in front of the masters",
    "supervisor-port apiserver-port apiserver-bind-address lb-server-port disable-apiserver-lb": (
        "remove it; knarr's ports follow from <port> (docs/operating/networking.md)"
    ),
    "tls-san-security": "remove it; knarr adds no names that clients ask for, only those of <tls-san>",
    "node-external-ip node-internal-dns node-external-dns": (
        "knarr has no counterpart; a node has the address <node-ip>, and <tls-san> adds names to the API's certificate"
    ),
    # The network
    "cluster-dns": "remove it; DNS has the tenth address of <service-cidr>",
    "flannel-backend": (
        "for vxlan or host-gw, remove it or use <pod-routing>; for none, use <disable> with pod-network;"
        " for WireGuard, see docs/operating/vpn.md"
    ),
    "no-flannel": "use <disable> with pod-network",
    "flannel-iface": "use <node-ip> with that interface's address",
    "flannel-conf flannel-cni-conf": "knarr has no Flannel; to bring your own, see docs/operating/network-add-ons.md",
    "flannel-ipv6-masq": "remove it; knarr masquerades all pods, except those of <routed-cidr>",
    "flannel-external-ip vpn-auth vpn-auth-file": "use a VPN's address as <node-ip> (docs/operating/vpn.md)",
    "egress-selector-mode": "remove it; knarr has no tunnel, so masters must reach the nodes' addresses",
    "servicelb-namespace": "remove it; knarr's load balancer has no pods",
    # Access
    "write-kubeconfig": "use <kubeconfig>",
    "write-kubeconfig-mode write-kubeconfig-group": "remove it, and give each user a copy (docs/start/access.md)",
    "token-file agent-token agent-token-file cluster-secret t s": (
        "remove it; `knarr token create --print-join-command` on a master prints the command that joins a host"
    ),
    "secrets-encryption secrets-encryption-provider": "remove it; a new cluster always encrypts its Secrets",
    # The store
    "cluster-init": "remove it; every cluster can take more masters with `knarr join --master`",
    "cluster-reset": "remove it; see `knarr recover --help`",
    "cluster-reset-restore-path": "remove it; `knarr snapshot restore` reads only knarr's own snapshots",
    "datastore-endpoint": "for etcd, use <store> with etcd://HOST:PORT; knarr supports no other database",
    "datastore-cafile": "use <store-ca>",
    "datastore-certfile": "use <store-cert>",
    "datastore-keyfile": "use <store-key>",
    "etcd-arg kine-tls": "remove it; knarr has its own store, whose size is limited by <store-quota>",
    # Snapshots
    "etcd-disable-snapshots": "use <snapshot-schedule-cron> with the value none",
    "etcd-snapshot-schedule-cron": "use <snapshot-schedule-cron>",
    "etcd-snapshot-retention etcd-s3-retention": "use <snapshot-retention>",
    "etcd-snapshot-dir": "use <snapshot-dir>",
    "etcd-snapshot-name etcd-snapshot-compress etcd-snapshot-reconcile-interval etcd-s3-timeout"
    " etcd-s3-bucket-lookup-type": "remove it; knarr has no such choice (docs/operating/backups.md)",
    "etcd-s3 etcd-s3-bucket etcd-s3-folder": "use <snapshot-dir> with s3://BUCKET/FOLDER",
    "etcd-s3-endpoint etcd-s3-insecure": "use <snapshot-s3-endpoint> with a URL, which begins with https:// or http://",
    "etcd-s3-endpoint-ca": "use <snapshot-s3-ca>",
    "etcd-s3-skip-ssl-verify": "knarr always checks the certificate; name its CA in <snapshot-s3-ca>",
    "etcd-s3-region": "use <snapshot-s3-region>",
    "etcd-s3-access-key etcd-s3-secret-key etcd-s3-session-token etcd-s3-config-secret": _S3_KEYS,
    "etcd-s3-proxy": "knarr has no proxy setting for S3 alone; see docs/operating/systemd.md",
    # Components
    "no-deploy": "use <disable>, whose parts have other names (docs/start/k3s.md)",
    "disable-kube-proxy": "use <disable> with service-proxy",
    "disable-network-policy": "use <disable> with network-policy",
    "disable-cloud-controller": "remove it; for a cloud's own controller, use <cloud-provider> with external",
    "disable-helm-controller helm-job-image": "remove it; knarr has no Helm controller, so install charts with helm",
    "disable-scheduler disable-apiserver disable-controller-manager disable-etcd": (
        "knarr has no counterpart; every master runs the whole control plane"
    ),
    "disable-agent": "use <control-plane-only>; the master then stays a Node, with a taint",
    "default-local-storage-path": "use <volumes-dir> with a new directory; docs/start/k3s.md shows how to move volumes",
    "kube-apiserver-arg": "knarr passes no flags on; the audit, OIDC and admission flags are settings of their own",
    "kube-controller-manager-arg kube-controller-arg": (
        "knarr passes no flags on; it has <node-cidr-mask-size> and <node-monitor-grace-period>"
    ),
    "kube-scheduler-arg": "knarr passes no flags on; it has <scheduler-config>",
    "kubelet-arg": "knarr passes no flags on; it has <max-pods>, <system-reserved>, <eviction-hard> and others",
    "kube-proxy-arg kube-cloud-controller-manager-arg kube-cloud-controller-arg": (
        "remove it; knarr does not run that program"
    ),
    # The node
    "node-label": "use <labels>",
    "node-taint": "use <taints>",
    "with-node-id": "remove it, and give each host its own <node-name>",
    "protect-kernel-defaults": "knarr has no counterpart; `knarr check` examines the host",
    "prefer-bundled-bin": "remove it; knarr uses the host's programs",
    "rootless": "knarr has no counterpart; it needs root to run containers",
    "d": "use <data-dir>",
    "c": "use --config on the command line",
    # The runtime and images
    "container-runtime-endpoint": "use <cri>; for Docker's socket, use <docker>",
    "image-service-endpoint": "knarr has no counterpart; the runtime of <cri> must also serve the images",
    "default-runtime nonroot-devices selinux": "set it in a drop-in file for containerd (docs/operating/runtimes.md)",
    "snapshotter": "knarr chooses the snapshotter; for another, run your own containerd, and name it in <cri>",
    "pause-image": "remove it; knarr brings its own sandbox image",
    "private-registry": "copy that file to registries.yaml in the data directory; knarr reads k3s' format",
    "system-default-registry airgap-extra-registry": "name a mirror in registries.yaml (docs/guides/images.md)",
    "disable-default-registry-endpoint": "knarr has no counterpart; it asks the registry when no mirror has the image",
    "embedded-registry": "knarr has no counterpart; `knarr image load` puts an image on all nodes",
    "image-credential-provider-bin-dir image-credential-provider-config": (
        "knarr has no credential providers; use imagePullSecrets, or a login in registries.yaml"
    ),
}
HINTS: Final = {name: hint for names, hint in _GROUPS.items() for name in names.split()}
#: The hints for k3s' values of `disable`.
PART_HINTS: Final = {
    "traefik": "remove it; knarr has no Traefik until you run `knarr ingress enable`",
    "servicelb": "write load-balancer",
    "local-storage": "write local-path",
    "coredns": "write dns",
    "metrics-server": "write metrics",
    "runtimes": "remove it; knarr creates no RuntimeClasses",
}
DOCKER_HINT: Final = "use unix:///path/to/socket. Unlike in k3s, this is no switch: `--runtime docker` selects Docker"
#: The data directory of a k3s server or agent contains one of these entries. knarr's data directory contains none.
_DATA_DIR_ENTRIES: Final = ("server/db", "server/token", "agent/k3scontroller.kubeconfig")


def hint_for(name: str, prefix: str = "") -> str | None:
    """The hint for a key or flag of k3s, without its dashes. `prefix` comes before the names of knarr's settings."""
    hint = HINTS.get(name.removesuffix("+"))  # In k3s, `key+` appends to the list of an earlier file.
    return hint and re.sub(r"<([-a-z0-9]+)>", rf"{prefix}\1", hint)


def refuse_data_dir(directory: str) -> None:
    if any(os.path.exists(os.path.join(directory, each)) for each in _DATA_DIR_ENTRIES):
        raise Refusal(
            f"{directory} is the data directory of k3s, which knarr cannot use",
            "remove data-dir, or name a new directory; docs/start/k3s.md shows how to move your data",
        )
