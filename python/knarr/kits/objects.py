"""The type of an API object, or a part of one, as decoded JSON."""

from typing import Any

Object = dict[str, Any]
