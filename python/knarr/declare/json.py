"""The JSON types that declarations consist of."""

from collections.abc import Mapping, Sequence
from typing import Any

from knarr._arguments import check_list, check_mapping, check_text

#: A node of a declaration: a JSON object with a tag (`rule`, `default`, `step`) and the node's own fields.
type Node = Mapping[str, Any]
type Nodes = Sequence[Node]

_ITEM_CHECKS = {
    **dict.fromkeys(("rules", "then", "else_", "steps", "defaults"), check_mapping),
    **dict.fromkeys(("values", "by"), check_text),
}


def node(tag: str, name: str, /, **fields: Any) -> Node:
    """Build a node. Fields that are None, False, "" or [] are omitted, because the core defaults to these values.

    Field names lose a trailing underscore, and are converted to camel case: `if_` becomes `if`, and `once_set` becomes
    `onceSet`.
    """
    out: dict[str, Any] = {tag: name}
    for key, value in fields.items():
        if value is None or value is False or value == "" or value == []:
            continue
        if key in _ITEM_CHECKS:
            check_list(f"`{key.rstrip('_')}` of the {tag} `{name}`", value, _ITEM_CHECKS[key])
        head, *tail = key.rstrip("_").split("_")
        out[head + "".join(word.capitalize() for word in tail)] = value
    return out
