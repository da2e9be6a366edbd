"""downwardAPI: the pod's fields and its containers' resources, as files. Source: pkg/volume/downwardapi."""

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from ..pods.env import ConfigError, Sources, field_value, resource_value
from .base import Budget, File, item_file_mode
from .errors import VolumeError

if TYPE_CHECKING:
    from ..pods import v1


def payload(
    source: Mapping[str, Any], pod: v1.Pod, sources: Sources, default_mode: int, budget: Budget
) -> dict[str, File]:
    """Return the files of the source's items. Raises VolumeError for an unsupported field."""

    def field(path: str) -> bytes:
        return field_value(pod, path, sources).encode(errors="surrogateescape")

    files = {}
    for item in source.get("items") or ():
        try:
            if ref := item.get("fieldRef"):
                data = budget.content(ref["fieldPath"], partial(field, ref["fieldPath"]))
            else:
                ref = item["resourceFieldRef"]
                data = resource_value(pod, ref.get("containerName", ""), ref, sources).encode()
        except ConfigError as error:
            raise VolumeError(str(error)) from None
        files[item["path"]] = budget.file(data, item_file_mode(item, default_mode))
    return files
