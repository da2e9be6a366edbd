"""The JSON types that declarations consist of."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

#: A node of a declaration: a JSON object with a tag (`rule`, `default`, `step`) and the node's own fields.
Node: TypeAlias = Mapping[str, Any]
Nodes: TypeAlias = Sequence[Node]


def node(tag: str, name: str, /, **fields: Any) -> Node:
    """Build a node. Fields that are None, False, "" or [] are omitted, because the core defaults to these values.

    A trailing underscore of a field's name is removed (`if_`), and an inner one becomes camel case (`once_set`:
    `onceSet`).
    """
    out: dict[str, Any] = {tag: name}
    for key, value in fields.items():
        if value is None or value is False or value == "" or value == []:
            continue
        head, *tail = key.rstrip("_").split("_")
        out[head + "".join(word.capitalize() for word in tail)] = value
    return out
