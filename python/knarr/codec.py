"""JSON, YAML, protobuf and quantities, implemented in the core. Values are plain dict, list, str, int, float, bool
and None.

All errors are ValueErrors (`CodecError` and its subclasses). Python objects without a JSON form raise TypeError.
JSON is written like Go's encoding/json does, and YAML like kubectl does. YAML is also read like kubectl does: `0644`
is 420, and dates stay strings.
"""

from __future__ import annotations

from knarr._core import (
    CodecError,
    JsonError,
    ProtobufError,
    Quantity,
    QuantityError,
    YamlError,
    YamlNode,
    json_dumps,
    json_loads,
    json_parse,
    protobuf_decode,
    protobuf_encode,
    yaml_dump,
    yaml_load_all,
    yaml_nodes,
    yaml_parse_all,
)

__all__ = [
    "CodecError",
    "JsonError",
    "ProtobufError",
    "Quantity",
    "QuantityError",
    "YamlError",
    "YamlNode",
    "json_dumps",
    "json_loads",
    "json_parse",
    "protobuf_decode",
    "protobuf_encode",
    "yaml_dump",
    "yaml_load_all",
    "yaml_nodes",
    "yaml_parse_all",
]
