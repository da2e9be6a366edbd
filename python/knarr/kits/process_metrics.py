"""The metrics that all of knarr's processes have in common."""

import platform
from collections.abc import Mapping
from pathlib import Path

from knarr import _core
from knarr._core import client_metrics, process_metrics
from knarr.kits.build_stamp import BUILD
from knarr.kits.prometheus import Family, Sample, gauge
from knarr.kits.system.presence import glob

__all__ = ["build_info", "certificate_expiry", "certificates", "client_metrics", "process_metrics", "version"]

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def version(level: str) -> dict[str, str]:
    """The content of /version. `level` is the Kubernetes version, as major.minor.patch."""
    major, minor, _ = level.split(".")
    return {
        "major": major,
        "minor": minor,
        "gitVersion": f"v{level}+knarr{BUILD.version}",
        "gitCommit": BUILD.commit,
        "gitTreeState": BUILD.tree_state,
        "buildDate": BUILD.date,
        "goVersion": "",
        "compiler": "rustc",
        "platform": f"{platform.system().lower()}/{ARCHITECTURES.get(platform.machine(), platform.machine())}",
    }


def build_info(fields: Mapping[str, str]) -> Family:
    """The fields of /version as a metric."""
    labels = {"".join(f"_{c.lower()}" if c.isupper() else c for c in name): value for name, value in fields.items()}
    return gauge("kubernetes_build_info", "The version, as labels.", 1, **labels)


def certificate_expiry(directory: Path) -> dict[str, int]:
    """The expiry of each `.crt` file, in seconds since 1970; 0 if it is damaged or unreadable."""
    found = {}
    for path in sorted(glob(directory, "*.crt")):
        try:
            found[path.stem] = _core.certificate_expiry(path.read_bytes()) or 0
        except OSError:
            found[path.stem] = 0
    return found


def certificates(expiry: Mapping[str, int]) -> Family:
    samples = [Sample({"name": name}, seconds) for name, seconds in expiry.items()]
    return Family("knarr_certificate_expiration_timestamp_seconds", "gauge", "When a certificate expires.", samples)
