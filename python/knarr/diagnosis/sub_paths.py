"""Resolves a mount's subPath, as far as the container's spec allows. Pure."""

from collections.abc import Mapping
from typing import Final

from knarr.kits.objects import Object
from knarr.kits.text.variable_references import find_variable_references

_PATH_LENGTH_MAX: Final = 4096  # Variables that refer to each other can grow without bound.


def sub_path(container: Object, mount: Object) -> str:
    """The subPath, or the subPathExpr with the literal variables filled in. Any other variable stays `$(NAME)`."""
    if not mount.get("subPathExpr"):
        return mount.get("subPath") or ""
    values: dict[str, str] = {}
    for each in container.get("env") or ():
        if each.get("valueFrom"):
            values.pop(each["name"], None)
        else:
            values[each["name"]] = _expanded(each.get("value") or "", values)
    return _expanded(mount["subPathExpr"], values)


def open_variables(path: str) -> list[str]:
    """The variables that `sub_path` left unresolved in this path. Only a node knows their values."""
    return [each[1] for each in find_variable_references(path) if each.lastindex]


def may_be_equal(first: str, second: str) -> bool:
    """Whether two paths could be the same, depending on the values of their unresolved variables."""
    starts = [each.partition("$(")[0] for each in (first, second)]
    has_variables = open_variables(first) or open_variables(second)
    return bool(first and second and has_variables) and max(starts, key=len).startswith(min(starts, key=len))


def _expanded(text: str, values: Mapping[str, str]) -> str:
    result, end = "", 0
    for found in find_variable_references(text):
        result += text[end : found.start()] + (values.get(found[1], found[0]) if found.lastindex else "$")
        end = found.end()
        if len(result) > _PATH_LENGTH_MAX:
            break
    return (result + text[end:])[:_PATH_LENGTH_MAX]
