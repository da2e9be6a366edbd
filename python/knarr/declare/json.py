"""The JSON types that declarations consist of."""

from collections.abc import Mapping, Sequence
from typing import Any

#: A node of a declaration: a JSON object with a tag (`rule`, `default`, `step`) and the node's own fields.
type Node = Mapping[str, Any]
type Nodes = Sequence[Node]


def node(tag: str, name: str, /, **fields: Any) -> Node:
    """Build a node. Fields that are None, False, "" or [] are omitted, because the core defaults to these values.

    Field names lose a trailing underscore, and are converted to camel case: `if_` becomes `if`, and `once_set` becomes
    `onceSet`.
    """
    out: dict[str, Any] = {tag: name}
    for key, value in fields.items():
        if value is None or value is False or value == "" or value == []:
            continue
        head, *tail = key.rstrip("_").split("_")
        out[head + "".join(word.capitalize() for word in tail)] = value
    return out
