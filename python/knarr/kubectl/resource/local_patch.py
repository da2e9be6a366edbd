"""Applies a patch without a server, for `patch --local` and `--overrides`."""

from typing import Any

from knarr.codec import ProtobufError
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Object
from knarr.values import apply_patch


def patch_locally(item: Object, patch: Any, how: str) -> Object:
    """Apply a patch. how: json, merge or strategic. Raises CommandError."""
    try:
        result: Object = apply_patch(item, patch, how)
    except ProtobufError:  # the core does not know the kind
        group, _, version = item.get("apiVersion", "").rpartition("/")
        kind = f"{group}/{version}, Kind={item.get('kind')}"
        raise CommandError(f"strategic merge patch is not supported for {kind} locally, try --type merge") from None
    except ValueError as error:
        _, is_missing, key = str(error).partition("doc is missing key: ")
        raise CommandError(f"Object to be patched is missing field ({key})" if is_missing else str(error)) from None
    return result
