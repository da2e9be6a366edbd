"""The flags `--audit-...`: their checks, and what they mean for the API server."""

import os
from pathlib import Path

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import security
from knarr.cluster.settings.host_config import DEFAULTS, HOST, Config
from knarr.kits.system.presence import is_dir, is_file
from knarr.settings.setting import flag_of
lazy from knarr.apiserver.audit import AuditOptions
lazy from knarr.apiserver.audit.log_file import LogFile


def check(config: Config) -> None:
    """Raises Refusal for flags that would have no effect."""
    backends = [name for name in ("audit_log_path", "audit_webhook_config_file") if getattr(config, name)]
    if backends and not config.audit_policy_file:
        raise Refusal(f"{flag_of(backends[0])} needs --audit-policy-file", "name a Policy that says what to record")
    if config.audit_policy_file and not backends:
        hint = "set audit-log-path or audit-webhook-config-file"
        raise Refusal("--audit-policy-file is set, but its events would go nowhere", hint)
    if Path(config.audit_log_path or "").name == "-":
        raise Refusal("--audit-log-path cannot be standard output", "name a file")


def check_log_path(config: Config, before: Config | None) -> None:
    """Raises Refusal if a new log path cannot be written. An unchanged path is not checked, so that the master still
    starts; `knarr status` reports its errors."""
    if not config.audit_log_path or (before is not None and before.audit_log_path == config.audit_log_path):
        return
    path = Path(config.audit_log_path)
    if _is_in_use(config, path):
        raise Refusal(f"--audit-log-path: {path} has another purpose", "name a file such as /var/log/knarr/audit.log")
    existing = next(each for each in (path, *path.parents) if os.path.exists(each))
    if not (is_file(existing) if existing == path else is_dir(existing)):
        expected = "a regular file" if existing == path else "a directory"
        raise Refusal(f"--audit-log-path: {existing} is not {expected}", "name a file such as /var/log/knarr/audit.log")
    if not os.access(existing, os.W_OK):
        raise Refusal(f"--audit-log-path: {existing} cannot be written", "check its mode, owner and file system")


def _is_in_use(config: Config, path: Path) -> bool:
    """Whether the path is one of the cluster's files, or one that another setting names."""
    paths = config.paths
    named = [getattr(config, each.field) for each in HOST if each.type == "path" and each.field != "audit_log_path"]
    own = (paths.config, paths.config_copy, paths.synced_settings, paths.group, paths.progress)
    files = {os.path.realpath(each) for each in (*named, config.config_file, *own) if each}
    real = Path(os.path.realpath(path))
    return str(real) in files or any(real.is_relative_to(os.path.realpath(each)) for each in (paths.store, paths.pki))


def options(config: Config) -> AuditOptions | None:
    """The API server's audit options; None without a policy. Raises Refusal."""
    if not config.audit_policy_file:
        return None
    files = security.saved_file_contents(config)
    log = None
    if config.audit_log_path:
        # As in kube-apiserver, a size of 0 selects the default.
        size = (config.audit_log_maxsize or DEFAULTS["audit_log_maxsize"]) << 20
        log = LogFile(Path(config.audit_log_path), size, config.audit_log_maxbackup, config.audit_log_maxage)
    return AuditOptions(
        files["audit_policy_file"],
        log,
        files.get("audit_webhook_config_file", ""),
        config.audit_webhook_config_file or "",
        config.paths.run,
    )
