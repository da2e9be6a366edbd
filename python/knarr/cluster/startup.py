"""Decides the settings that a host starts with: flags, else the configuration file, else the saved values.

Only a start reads the file and detects the address. The result is saved, and the roles and all other commands use the
saved settings. So a role that restarts never sees a half-edited file.
"""

import dataclasses
import json
import os
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from knarr.cluster import address
from knarr.cluster.api import masters
from knarr.cluster.config import (
    DEFAULTS,
    Config,
    is_given,
    load,
    resolve_config,
    resolve_data_dir,
    saved_settings,
    sticky_fields,
)
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import (
    audit,
    backup_settings,
    config_file,
    dual_stack,
    exposed_files,
    host_config,
    log_config,
    security,
    synced,
    token_issuer,
)
from knarr.cluster.settings.config_file import ConfigFile
from knarr.cluster.settings.validation import check_grace_fits, validate
from knarr.cluster.waiting import Say
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import exists
from knarr.settings.setting import OFF, describe_value, flag_of, visible_flags, whole_value
lazy from knarr.cluster.settings import virtual_settings
lazy from knarr.cluster.settings.authentication import check_issuers_differ  # loads the core


@dataclass(frozen=True, slots=True)
class RequestedSettings:
    """The flags, merged with the configuration file."""

    data_dir: str
    values: dict[str, Any]  # By field name.
    origins: dict[str, str]  # The file and line of each value from the file, by flag.

    @contextmanager
    def locating_errors(self) -> Iterator[None]:
        """Add file and line to a Refusal that names a flag whose value came from the file."""
        try:
            yield
        except Refusal as error:
            flag = next((each for each in re.findall(r"--[a-z0-9-]+", error.message) if each in self.origins), None)
            if flag is None:
                raise
            message = error.message.replace(flag, config_file.documented_key(flag[2:]), 1)
            raise Refusal(f"{self.origins[flag]}: {message}", error.hint) from None


def merge_settings(data_dir: str | None, path: str | None, flags: Mapping[str, Any], say: Say) -> RequestedSettings:
    """Merge the flags with the configuration file. `path` is the value of --config. Raises Refusal."""
    directory = resolve_data_dir(data_dir)
    given = {name: value for name, value in flags.items() if is_given(value)}
    saved = saved_settings(directory)
    last_path = saved.get("config_file")
    if path is None and last_path and last_path != config_file.DEFAULT_PATH:
        if not os.path.exists(last_path):  # /tmp after a reboot, for example
            say(f"warning: {last_path} is gone; using the settings that it had at the last start")
            return RequestedSettings(directory, without_repeated(given, saved, say), {})
        path = last_path
    file = read_default_config_file(directory) if path is None else config_file.read(path)
    refuse_emptied_file(file, saved)
    config_file.check_new_paths(file, given, saved)
    used, origins, overridden = {}, {}, []
    for name, value in file.values.items():
        where, entry = f"{file.path}, line {file.lines[name]}", f"{name}={json.dumps(value)}"
        # A flag from an earlier start keeps overriding the file, so that a reboot changes nothing. The override ends
        # when the value in the file is edited.
        if name not in given and entry in saved.get("overridden", ()):
            say(f"warning: an earlier {flag_of(name)} still overrides {where}")
            overridden.append(entry)
        elif given.get(name, value) == value:
            used[name], origins[flag_of(name)] = value, where
        elif name in DEFAULTS:
            overridden.append(entry)
    refuse_short_grace(used | given, saved)
    source = {"config_file": file.path, "file_fields": tuple(used), "overridden": tuple(overridden)}
    is_same_file = file.path == last_path and os.path.isfile(file.path)
    outdated = synced.changed_since(saved, file.path) - given.keys() if is_same_file else ()
    return RequestedSettings(directory, without_repeated({**used, **given, **source}, saved, say, outdated), origins)


def refuse_short_grace(given: Mapping[str, Any], saved: Mapping[str, Any]) -> None:
    """Raises Refusal if a given grace period is too short.

    This must be checked before saving. Once saved, a value that equals the default counts as unset, and `validate` does
    not check it.
    """
    grace = given.get("node_monitor_grace_period")
    interval = given.get("node_lease_interval", saved.get("node_lease_interval"))
    if grace is not None and isinstance(interval, int):
        check_grace_fits(interval, grace)


def refuse_emptied_file(file: ConfigFile, saved: Mapping[str, Any]) -> None:
    """Raises Refusal if the configuration file of the last start is empty now.

    A full disk or a power cut during an edit can cause that.
    """
    fields = saved.get("file_fields")
    if file.values or not fields or file.path != saved.get("config_file") or not os.path.isfile(file.path):
        return
    if not read_file(file.path).strip():
        keys = ", ".join(config_file.documented_key(flag_of(name)[2:]) for name in fields)
        hint = "write it again: config.json in the data directory has the values. For the defaults, write {} into it"
        raise Refusal(f"{file.path} is empty, but had {keys} at the last start", hint)


def without_repeated(
    values: Mapping[str, Any], saved: Mapping[str, Any], say: Say, outdated: Collection[str] = ()
) -> dict[str, Any]:
    """Drop each synced setting from `values`, unless its value is new to this master.

    Otherwise an old file or script would undo a later change.
    """
    kept, last = dict(values), {each.partition("=")[0]: each for each in saved.get("last_given", ())}
    for name in (each for each in host_config.SYNCED if values.get(each) is not None):
        value = DEFAULTS[name] if values[name] in (OFF, (OFF,)) else values[name]
        current, entry = saved.get(name, DEFAULTS[name]), f"{name}={_comparable(value)}"
        is_node = saved.get("role") == "node"
        if is_node or name in outdated or last.get(name) == entry:
            del kept[name]
            if _comparable(value) != _comparable(current):
                later = "that is the later change. To undo it, run `knarr up` with that value first"
                why = "only a master can change it" if is_node else later
                say(f"warning: {flag_of(name)} stays {describe_value(current)}, as in the cluster: {why}")
        elif value == ():
            # An empty list in the file resets the setting. Use OFF for that, because () means "flag not given".
            kept[name] = (OFF,)
        last[name] = entry
    return kept | {"last_given": tuple(last.values())} if last else kept


def _comparable(value: Any) -> str:
    return json.dumps(sorted(set(value)) if isinstance(value, list | tuple) else value)


def read_default_config_file(directory: str) -> ConfigFile:
    """The default file; an empty one if there is none, or if it describes the cluster of another data directory."""
    path = config_file.default_path()
    if path is None or os.path.realpath(config_file.data_dir(path) or directory) != os.path.realpath(directory):
        return ConfigFile("")
    return config_file.read(path)


def configure(request: RequestedSettings, say: Say) -> Config:
    """The settings to start with. Raises Refusal."""
    with request.locating_errors():
        config = security.load_security_files(resolve_config(request.data_dir, request.values), say)
        for warning in exposed_files.warnings(config):
            say(f"warning: {warning}")
        if config.service_account_issuer:
            check_issuers_differ(config, security.saved_file_contents(config))
        backup_settings.require_encryption_for_new_bucket(config, saved_settings(request.data_dir), request.values)
        config = synced.mark_changed(config, request.values.keys() & host_config.SYNCED)
        if not saved_settings(request.data_dir):
            if "server" in request.values:
                raise Refusal("--server is set, but this host has not joined that cluster", "run `knarr join`")
            for name in ("token", "ca_hash"):
                if name in request.values:
                    hint = "add `server` and run `knarr join`, or remove it: a new cluster creates its own"
                    raise Refusal(f"{flag_of(name)} is only for joining a cluster", hint)
            log_config.check_files(config, None)
            audit.check_log_path(config, None)
            check_virtual_addresses(config, None, say)
            if config.ipv6_cluster_cidr:
                dual_stack.warn_of_public_address(config, say)
            return config
        before = load(request.data_dir)
        token_issuer.check_change(config, before)
        has_started = config.store or config.join or exists(config.paths.store)
        for warning in dual_stack.check_change(config, before) if has_started else ():
            say(f"warning: {warning}")
        if config.master and config.ipv6_cluster_cidr and not before.ipv6_cluster_cidr:
            dual_stack.warn_of_public_address(config, say)
        log_config.check_files(config, before)
        audit.check_log_path(config, before)
        check_virtual_addresses(config, before, say)
        if not config.master and config.node_name != before.node_name:
            message = f"--node-name cannot change, because this node's certificates are for {before.node_name}"
            raise Refusal(message, f"leave it out, or use --node-name {before.node_name}")
    if "--server" in request.origins and not before.join:
        say(f"warning: {request.origins['--server']}: server has no effect, because this host created its cluster")
    report_removed_keys(config, before, request, say)
    for name in host_config.SHARED:
        if getattr(config, name) != getattr(before, name) and name not in dual_stack.SEED_FIELDS:
            say(f"warning: {flag_of(name)} changes on this host only; make the same change on all other hosts")
    if config.master and len(masters.known_addresses(config)) > 1:
        for flag in config.differing_flags(before):
            if any(flag == f"--{each.key}" for each in host_config.SECURITY):
                say(f"warning: {flag} changes on this master only; make the same change on all other masters")
    return with_current_address(config, say)


def report_removed_keys(config: Config, before: Config, request: RequestedSettings, say: Say) -> None:
    """Name each setting that came from the file at the last start, and does not now."""
    sticky = sticky_fields(joined=bool(before.join))
    for name in (each.field for each in host_config.HOST if each.field in before.file_fields):
        if name in (*config.file_fields, *request.values):
            continue
        key, value = config_file.documented_key(flag_of(name)[2:]), whole_value(config, name)
        if name in sticky:
            say(f"warning: {key} is no longer in the file, but stays {describe_value(value)}")
        elif value != whole_value(before, name):
            was = visible_flags(before)[flag_of(name)[2:]]
            say(f"warning: {key} is no longer in the file, so it goes back to its default; it was {was}")


def check_virtual_addresses(config: Config, before: Config | None, say: Say) -> None:
    if config.has_virtual_addresses and config.master:
        virtual_settings.check_changes(config, before, say if len(masters.known_addresses(config)) > 1 else None)


def preview_config(request: RequestedSettings, say: Say) -> Config:
    """Like `configure`, but also for a host that is about to join."""
    if "server" not in request.values or saved_settings(request.data_dir):
        return configure(request, say)
    role = "master" if request.values.get("master") else "node"
    with request.locating_errors():
        return security.load_security_files(resolve_config(request.data_dir, {**request.values, "role": role}), say)


def with_current_address(config: Config, say: Say) -> Config:
    """Detect the node's address again if the host has lost it, or if it is loopback. Raises Refusal.

    An address that the user gave is never replaced.
    """
    is_lost = not address.is_local(config.node_ip)
    if config.join and not is_lost:
        config = dataclasses.replace(config, node_ip_on_vpn=address.is_on_vpn(config.node_ip))
    if not config.node_ip_detected or not (is_lost or address.is_loopback(config.node_ip)):
        return config
    lost = f"{config.node_ip} is not an address of this host any more"
    current = detected_address(config)
    if current is None and is_lost:  # the network may not be up yet; systemd retries a failed start
        raise no_address_error(config)
    if current is None:
        return config
    say(f"warning: {lost}; using {current}" if is_lost else f"this host has a network now; using {current}")
    return validate(dataclasses.replace(config, node_ip=current))


def no_address_error(config: Config) -> Refusal:
    """The error for a host that has lost its detected address, and has none to move to."""
    lost = f"{config.node_ip} is not an address of this host any more"
    if config.node_ip_on_vpn:
        return Refusal(f"{lost}: its VPN is down", "start the VPN, or name another address with --node-ip")
    return Refusal(f"{lost}, and no other one was found", "connect the network, or name an address with --node-ip")


def detected_address(config: Config) -> str | None:
    """The address that this host would move to.

    The first choice is the source address of the route to other masters, then that of the default route, then the
    host's only address. Returns None if the chosen address is loopback or of another family, or would take the host
    off its VPN.
    """
    hosts = [each.rpartition(":")[0].strip("[]") for each in masters.known_addresses(config)]
    others = [host for host in hosts if not config.master or host != config.node_ip]
    candidate = address.routed_address([*others, *address.DEFAULT_ROUTE_PROBES])
    if candidate is None and len(own := address.link_addresses()) == 1:
        candidate = own[0]
    if candidate is None or address.is_loopback(candidate) or (":" in candidate) != (":" in config.node_ip):
        return None
    # A host on a VPN accepts only a VPN address: while the VPN is down, the default route seems to lead to the masters.
    return None if config.node_ip_on_vpn and not address.is_on_vpn(candidate) else candidate
