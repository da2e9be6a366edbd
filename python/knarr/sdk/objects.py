"""`Object`: a dict whose keys also work as attributes. Objects are read from mappings, YAML texts and files."""

import re
from collections.abc import Iterable, Mapping
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any

lazy from yaml.nodes import Node
lazy from yaml.representer import Representer, SafeRepresenter

from knarr.client.errors import ApiError
from knarr.client.errors import InputError as InputError
from knarr.client.kubeconfig import did_you_mean
from knarr.conventions.type_tables import load_type_table
from knarr.files.documents import SUFFIXES, documents, flatten_lists, manifest_files
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_file
from knarr.kits.system.presence import is_dir
lazy from knarr.codec import Quantity


class Object(dict[str, Any]):
    """An API object or a part of one: `pod.spec.containers[0].image` and `pod["spec"]` both work.

    Use `[...]` for names of dict methods (`items`, `values`, `keys`, `get`) and keywords of Python (`from`). Read
    optional fields with `.get("labels")`.
    """

    __slots__ = ()

    def __getattr__(self, name: str) -> Any:
        try:
            return self[name]
        except KeyError:
            raise AttributeError(f"{_display_name(self)} has no field {name!r}{_absence_hint(name, self)}") from None

    def __setattr__(self, name: str, value: Any) -> None:
        self[name] = wrap_dicts(value)

    def __delattr__(self, name: str) -> None:
        try:
            del self[name]
        except KeyError:
            raise AttributeError(f"{_display_name(self)} has no field {name!r}") from None

    def __repr__(self) -> str:
        return dict.__repr__(self) if "kind" not in self else f"<{_display_name(self)}>"


@cache
def _fields_by_type() -> set[frozenset[str]]:
    return {frozenset(field["n"] for field in each["f"]) for each in load_type_table("types")["types"]}


def _absence_hint(name: str, item: Object) -> str:
    """The hint for a missing attribute.

    A known field name is never reported as a typo, even if the object has a field with a similar name. The field may
    simply be empty, and the API omits empty fields.
    """
    hint = f"if a field may be absent, read it with .get({name!r})"
    if not did_you_mean(name, item) or any(name in fields for fields in _fields_by_type()):
        return f"; {hint}"
    possible = set(item).union(*(fields for fields in _fields_by_type() if item.keys() <= fields))
    return f"{did_you_mean(name, possible)} Otherwise, {hint}"


def reject_model(value: object) -> None:
    """Raise InputError for an object of another client library. Some of them are iterable, like a list."""
    cls = type(value)
    if not isinstance(value, Mapping) and (hasattr(cls, "to_dict") or hasattr(cls, "model_dump")):
        hint = "convert it to one with the API's field names"
        if cls.__module__.startswith("kubernetes"):  # That library's to_dict() uses other field names.
            hint = "convert it with kubernetes.client.ApiClient().sanitize_for_serialization(...)"
        raise InputError(f"an object is a dict, not a {cls.__name__}: {hint}")


def _display_name(item: Mapping[str, Any]) -> str:
    """`Pod default/web-0`, or `this object` for a part of one."""
    meta = item.get("metadata")
    if not item.get("kind"):
        return "this object"
    if not isinstance(meta, Mapping) or not meta.get("name"):
        return str(item["kind"])
    namespace = f"{meta['namespace']}/" if meta.get("namespace") else ""
    return f"{item['kind']} {namespace}{meta['name']}"


def wrap_dicts(value: Any) -> Any:
    """The value with every dict in it converted to an Object."""
    if isinstance(value, dict):
        if type(value) is Object:
            return value
        wrapped = Object()
        for key, member in value.items():
            wrapped[key] = wrap_dicts(member)
        return wrapped
    if isinstance(value, list):
        return [wrap_dicts(member) for member in value]
    return value


def read_objects(what: Any) -> list[Object]:
    """The objects in a mapping, a list of them, a YAML text with any number of documents, or a Path: a file or a
    directory of manifests. Lists of kind List are unpacked."""
    if isinstance(what, Path):
        try:
            path = what.expanduser()
            files = manifest_files(path) if is_dir(path) else [path]
            contents = ((read_file(file, LARGE_FILE_BYTES_MAX), str(file)) for file in files)
            return [each for data, name in contents for each in _parse_documents(data, name)]
        except OSError as error:
            raise InputError(f"{error.filename or what}: {error.strerror}") from None
    if isinstance(what, str | bytes):
        text = what if isinstance(what, str) else what.decode(errors="replace")
        if "\n" not in text and (text.endswith(SUFFIXES) or re.fullmatch(r"[\w~./-]*[./][\w./-]*", text)):
            raise InputError(f"{text!r} is parsed as YAML; for a file, write Path({text!r})")
        return _parse_documents(what, "the YAML")
    if isinstance(what, Mapping):
        return _unpack_lists(what, "the object")
    reject_model(what)
    if isinstance(what, Iterable):
        return [each for item in what for each in read_objects(item)]
    raise InputError(f"an object is a dict, a YAML text or a Path, not {type(what).__name__}")


def _parse_documents(text: str | bytes, where: str) -> list[Object]:
    try:
        parsed = list(documents(text))
    except ValueError as error:
        raise InputError(f"{where}: {error}") from None
    return [each for n, document in enumerate(parsed, 1) for each in _unpack_lists(document, f"{where}, document {n}")]


def _unpack_lists(document: Any, where: str) -> list[Object]:
    items = list(flatten_lists(document))
    for item in items:
        if not isinstance(item, Mapping):
            raise InputError(f"{where}: an object has fields, this is {type(item).__name__}")
        for name in ("apiVersion", "kind"):
            if not isinstance(item.get(name), str) or not item[name]:
                raise InputError(f"{where}: {name} is missing")
        meta = item.get("metadata") or {}
        if not isinstance(meta, Mapping):
            raise InputError(f"{where}: metadata must be an object, not {meta!r:.40}")
        for name in ("name", "namespace"):
            if not isinstance(meta.get(name) or "", str):
                raise InputError(f"{where}: metadata.{name} must be a string, not {meta[name]!r:.40}: put it in quotes")
    return [wrap_dicts(dict(item)) for item in items]


def _represent_object(dumper: SafeRepresenter, item: Object) -> Node:
    if Quantity not in dumper.yaml_representers:  # It is registered this late because its import loads the core.
        dumper.add_representer(Quantity, lambda dumper, quantity: dumper.represent_str(str(quantity)))
    return dumper.represent_dict(item)


def _represent_error(dumper: SafeRepresenter, error: ApiError) -> Node:
    status = {"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": error.code, "reason": error.reason}
    return dumper.represent_dict(status | {"message": error.message, "details": error.details})


# PyYAML, if it is installed, dumps an Object as a plain mapping, and an error as its Status.
if find_spec("yaml"):
    for _representer in (SafeRepresenter, Representer):
        _representer.add_multi_representer(Object, _represent_object)
        _representer.add_multi_representer(ApiError, _represent_error)
