"""What to tell users about the keys that the conversion does not read."""

from typing import Final

EDIT_MANIFESTS: Final = "edit the output of `knarr compose convert`"
GENERAL_WAY: Final = f"remove it, or {EDIT_MANIFESTS} without it"

#: The default values of these keys. A key with its default value has no effect.
DEFAULTS: Final = {"isolation": "default", "pids": -1, "pids_limit": -1, "userns_mode": "host"}

#: An application works without these keys, and is no less safe. They get a warning.
HARMLESS: Final = {
    "attach": "`knarr compose up` prints no logs",
    "cache_from": "the builder uses its local cache",
    "cache_to": "the builder uses its local cache",
    "consistency": "it is only for macOS",
    "cpu_shares": "`deploy.resources.reservations.cpus` sets a container's share",
    "develop": "run `knarr compose up` again after a change",
    "endpoint_mode": "a service's name always leads to its containers' addresses",
    "logging": "knarr stores and rotates logs itself (docs/guides/logs.md)",
    "mem_swappiness": "containers do not swap",
    "memswap_limit": "containers do not swap",
    "start_interval": "checks run at `interval` from the start",
    "tags": "the image's tag is made from its content",
    "ulimits": "containers get the limits of the node's runtime",
}

DEVICE_WAY: Final = f"install a device plugin (docs/guides/devices.md), and {EDIT_MANIFESTS} to request the device"
_FIXED_ADDRESS_WAY: Final = "remove it, and reach the service by its name"
OWN_CLAIM_WAY: Final = "create a PersistentVolumeClaim of this name (docs/guides/csi.md), and set `external: true`"
_CPU_WAY: Final = "use `cpus`"
_PLACEMENT_WAY: Final = "remove it; `deploy.placement.constraints` chooses nodes"

#: The closest alternative for each key that is refused. Any other key gets GENERAL_WAY.
WAYS: Final = {
    "cpu_count": _CPU_WAY,
    "cpu_percent": _CPU_WAY,
    "cpu_period": _CPU_WAY,
    "cpu_quota": _CPU_WAY,
    "cpuset": _CPU_WAY,
    "devices": DEVICE_WAY,
    "dns": "set `dns-stub-domains` for the domains that need another server (docs/guides/services.md)",
    "driver_opts": f"remove it. For a volume, use a bind mount, or {OWN_CLAIM_WAY}",
    "external": "remove it. A secret or config needs `file` or `environment`",
    "external_links": "publish the other service's port, and connect to SERVICE-ports.PROJECT",
    "gpus": DEVICE_WAY,
    "ipv4_address": _FIXED_ADDRESS_WAY,
    "ipv6_address": _FIXED_ADDRESS_WAY,
    "mac_address": _FIXED_ADDRESS_WAY,
    "max_replicas_per_node": _PLACEMENT_WAY,
    "pids": "remove it: each node limits the processes of its pods",
    "pids_limit": "remove it: each node limits the processes of its pods",
    "pre_start": "make it a service, and depend on it with `condition: service_completed_successfully`",
    "preferences": _PLACEMENT_WAY,
    "provider": "replace it with a service that has an `image`",
    "ssh": "build the image yourself, run `knarr image load`, and name it in `image`",
    "use_api_socket": "remove the service: containers cannot control Docker here",
    "x-knarr": "write `x-knarr`, inside the service that gets the host name",
}
