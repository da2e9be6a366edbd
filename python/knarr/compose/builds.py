"""The settings of a service's `build` key."""

import os
from pathlib import Path
from typing import NamedTuple

from knarr.compose.keys import Keys
from knarr.compose.names import object_name
from knarr.compose.service import Service
from knarr.kits.system.presence import is_dir, is_file

_OWN_BUILD = "build the image yourself, run `knarr image load`, and name it in `image`"


class Build(NamedTuple):
    folder: str
    file: str
    inline: str  # the Dockerfile's text, instead of `file`
    arguments: tuple[str, ...]
    target: str
    flags: tuple[str, ...]  # the flags that Docker and buildah have in common


def image_name(service: Service) -> str:
    default = f"{object_name(service.context.project.name)}-{service.name}"
    return str(service.keys.get("image", default))


def read_build(service: Service) -> Build | None:
    keys = service.keys.section("build")
    if not keys.values:
        return None
    folder = keys.get("context", ".")
    inline = keys.get("dockerfile_inline", "")
    file = os.path.join(folder, keys.get("dockerfile", "Dockerfile"))
    if not os.path.isabs(folder):
        keys.refuse("context", f"{folder} is not a directory of this machine", "clone it, and name the directory")
    elif not service.context.target.is_known:
        keys.warn("", f"nothing is built; the cluster needs the image {image_name(service)}")
    elif not is_dir(Path(folder)) or not (inline or is_file(Path(file))):
        keys.refuse("", f"{folder if inline else file} does not exist", "correct `context` or `dockerfile`")
    arguments = tuple(f"{name}={value}" for name, value in keys.get("args", {}).items() if value is not None)
    return Build(folder, "" if inline else file, inline, arguments, keys.get("target", ""), _flags(service, keys))


def _flags(service: Service, keys: Keys) -> tuple[str, ...]:
    flags = [f"--label={name}={value}" for name, value in keys.get("labels", {}).items()]
    flags += [f"--add-host={each.replace('=', ':', 1)}" for each in keys.get("extra_hosts", ())]
    flags += [flag for key, flag in (("no_cache", "--no-cache"), ("pull", "--pull")) if keys.get(key)]
    for key, flag in (("network", "--network"), ("shm_size", "--shm-size")):
        if value := keys.get(key):
            flags.append(f"{flag}={value}")
    if platform := service.keys.get("platform"):
        flags.append(f"--platform={platform}")
    for name, source in keys.get("additional_contexts", {}).items():
        if source.startswith("service:"):
            keys.refuse("additional_contexts", f"{source} is not supported", _OWN_BUILD)
        flags.append(f"--build-context={name}={source}")
    for use in keys.items("secrets", "source"):
        secret = service.context.top.section("secrets").section(use.get("source"))
        if not secret.get("file"):
            use.refuse("", "a build's secret needs a `file`", "put its value into one")
        secret.skip_rest()
        flags.append(f"--secret=id={use.get('target', use.get('source'))},src={secret.get('file')}")
    return tuple(flags)
