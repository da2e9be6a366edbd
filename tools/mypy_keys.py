"""A mypy plugin that rejects an unknown key of a TypedDict in `.get("key")` and in `"key" in ...`.

mypy itself checks only `["key"]`. It accepts `if spec.get("hostNetwrk")`, also for a closed TypedDict.
"""

from collections.abc import Callable

from mypy.errorcodes import TYPEDDICT_ITEM
from mypy.plugin import MethodContext, Plugin
from mypy.plugins.default import typed_dict_get_callback
from mypy.typeops import try_getting_str_literals
from mypy.types import Type, TypedDictType


def _check_key(context: MethodContext) -> Type:
    if isinstance(context.type, TypedDictType) and context.args and context.args[0]:
        for key in try_getting_str_literals(context.args[0][0], context.arg_types[0][0]) or ():
            if key not in context.type.items:
                name = context.type.fallback.type.name
                context.api.fail(f'TypedDict "{name}" has no key "{key}"', context.context, code=TYPEDDICT_ITEM)
    return context.default_return_type


def _check_get(context: MethodContext) -> Type:
    _check_key(context)
    return typed_dict_get_callback(context)  # Only one plugin is asked, so do what mypy's own does.


def _check_contains(context: MethodContext) -> Type:
    # mypy catches the errors of `__contains__`, and then tries `__iter__`. Report this one past it.
    errors = context.api.msg.errors
    watchers, errors._watchers = errors._watchers, []
    try:
        return _check_key(context)
    finally:
        errors._watchers = watchers


class KnownKeys(Plugin):
    def get_method_hook(self, fullname: str) -> Callable[[MethodContext], Type] | None:
        owner, _, method = fullname.rpartition(".")
        if owner == "typing.Mapping":
            return {"get": _check_get, "__contains__": _check_contains}.get(method)
        return None


def plugin(_version: str) -> type[Plugin]:
    return KnownKeys
