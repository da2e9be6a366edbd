"""The flags `--store...`: where a cluster keeps its data.

By default, each master has an embedded store in its data directory. With `--store etcd://HOST:PORT,...` the data is in
an external etcd, and the data directory contains only certificates and settings.
"""

import ipaddress
import re
from collections.abc import Mapping
from typing import Any

from knarr.cluster.child import run_in_child
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings.host_config import Config
from knarr.cluster.settings.unchecked import as_config
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import exists
from knarr.settings.setting import flag_of
lazy from knarr import _core

SCHEME = "etcd://"
MEMBER = re.compile(r"(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?):([0-9]{1,5})")
PREFIX = re.compile(r"(/[-A-Za-z0-9_.]+)+")
FILES = ("store_ca", "store_cert", "store_key")
ETCD_FIELDS = ("store", "store_cluster", *FILES)  # the fields that an embedded store leaves at their defaults


def etcd_members(config: Config) -> list[str]:
    """HOST:PORT of each member of the external etcd; empty for an embedded store."""
    return config.store.removeprefix(SCHEME).split(",") if config.store else []


def refuse_store_change(directory: str, known: Mapping[str, Any], given: Mapping[str, Any]) -> None:
    """Raises Refusal if --store would switch a cluster's kind of store. `known` has the saved settings, if any."""
    store = given.get("store")
    before = as_config(known)
    if not known or store is None or not before.master:
        return
    if bool(store) != bool(before.store):
        where = "in etcd" if before.store else "there"
        raise Refusal(f"the cluster of {directory} keeps its data {where}", "to move it, use `knarr store copy`")


def check(config: Config) -> None:
    """Raises Refusal for invalid flags."""
    if not config.store:
        for name in FILES:
            if getattr(config, name) is not None:
                raise Refusal(f"{flag_of(name)} needs --store", "name the etcd: --store etcd://HOST:PORT")
        return
    matches = [MEMBER.fullmatch(each) for each in etcd_members(config)]
    if not config.store.startswith(SCHEME) or not all(each and 0 < int(each[3]) < 65536 for each in matches):
        raise Refusal(
            f"--store {config.store!r} is not an etcd", "use etcd://HOST:PORT, with a comma between several members"
        )
    if not PREFIX.fullmatch(config.store_prefix):
        raise Refusal(f"--store-prefix {config.store_prefix!r} is not a prefix", "use one such as /knarr")
    if (config.store_cert is None) != (config.store_key is None):
        raise Refusal("--store-cert and --store-key belong together", "name both files, or none")
    if config.store_ca is None:
        if config.store_cert is not None:
            raise Refusal("--store-cert needs --store-ca", "name the CA that has signed etcd's certificates")
        if not all(each and is_loopback(each[1]) for each in matches):
            raise Refusal(
                f"{config.store} would be used without TLS", "name the CA of its certificates with --store-ca"
            )


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host == "localhost"


def etcd_connection_settings(config: Config) -> dict[str, Any]:
    """The settings for `_core.Store.connect`."""
    client = None if config.store_cert is None else (config.store_cert, config.store_key)
    return {
        "members": etcd_members(config),
        "tls": None if config.store_ca is None else (config.store_ca, client),
        "prefix": config.store_prefix,
        "cluster": config.store_cluster,
        "known": exists(config.paths.external),
        "name": config.node_name,
        "address": config.member_address,
    }


def check_etcd(config: Config) -> None:
    """Check that etcd is usable, before anything is written. Raises Refusal."""
    if not config.store or not config.master:
        return

    for path in filter(None, (getattr(config, name) for name in FILES)):
        try:
            read_file(path)  # The core would read it without a limit.
        except OSError as cause:
            raise Refusal(os_error_refusal(cause).message, HINT) from None
    # A new cluster has no id yet, so it owns no data in etcd.
    connection = etcd_connection_settings(config) | ({} if exists(config.paths.pki) else {"cluster": ""})

    def check_connection() -> None:
        try:
            _core.Store.check(connection)
        except OSError as cause:
            raise Refusal(str(cause), HINT) from None

    run_in_child(check_connection, "etcd could not be checked")


HINT = "check etcd and its logs, and --store, --store-ca, --store-cert, --store-key and --store-prefix"


def settings_for_joining(config: Config) -> dict[str, Any]:
    """The etcd settings and file contents that a joining master inherits. Raises OSError."""
    if not config.store:
        return {}
    files = {name: read_file(path).decode() for name in FILES if (path := getattr(config, name)) is not None}
    settings = {name: getattr(config, name) for name in ("store", "store_prefix", "store_cluster")}
    return {"settings": settings, "files": files}
