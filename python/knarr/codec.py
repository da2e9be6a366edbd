"""JSON, YAML, protobuf and quantities, implemented in the core. Values are plain dict, list, str, int, float, bool
and None.

All errors are ValueErrors (`CodecError` and its subclasses). Python objects without a JSON form raise TypeError.
JSON output matches Go's encoding/json, and YAML output matches kubectl's. YAML is also parsed as in kubectl: `0644`
is 420, and dates stay strings.
"""

import copyreg
import sys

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
    protobuf_decode,
    protobuf_encode,
    yaml_dump,
    yaml_load_all,
    yaml_nodes,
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
    "protobuf_decode",
    "protobuf_encode",
    "yaml_dump",
    "yaml_load_all",
    "yaml_nodes",
]

#: A value may be nested 512 levels deep, and the functions that compare, copy or print it take several frames for
#: each level. Python's default allows only 1,000 frames. They are on the heap, so a higher limit is safe.
_FRAMES_MIN = 10_000

sys.setrecursionlimit(max(sys.getrecursionlimit(), _FRAMES_MIN))
copyreg.pickle(Quantity, lambda quantity: (Quantity, (str(quantity),)))
