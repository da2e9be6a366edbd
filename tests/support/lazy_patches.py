"""Makes `monkeypatch.setattr` on a module independent of which modules are loaded, and of which tests ran before.

`lazy from a import f` binds `f` at its first use. A patch of `a.f` would come too late after that use, and a use
during the patch would keep the fake for good. So a patch first loads every module of knarr that imports the name,
and then also applies to those that import it lazily.
"""

import importlib
import pkgutil
import re
from collections import defaultdict
from functools import cache
from importlib.util import resolve_name
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

import knarr
import pytest

_IMPORT = re.compile(r"^(lazy )?from (\S+) import (\([^)]*\)|.*)", re.MULTILINE)
_setattr = pytest.MonkeyPatch.setattr


class Importer(NamedTuple):
    module: str
    alias: str
    is_lazy: bool


@cache
def _importers() -> dict[tuple[str, str], list[Importer]]:
    """By the module and the name that they import."""
    found = defaultdict(list)
    root = Path(knarr.__file__).parent
    for path in root.rglob("*.py"):
        if path.stem == "__main__":
            continue
        package = ".".join(path.parent.relative_to(root.parent).parts)
        module = package if path.stem == "__init__" else f"{package}.{path.stem}"
        for lazy, source, names in _IMPORT.findall(path.read_text()):
            for name, alias in re.findall(r"(\w+)(?: as (\w+))?", re.sub("#.*", "", names)):
                found[resolve_name(source, package), name].append(Importer(module, alias or name, bool(lazy)))
    return found


def _setattr_with_importers(patch: pytest.MonkeyPatch, target: object, *arguments: object, **options: bool) -> None:
    if isinstance(target, str):
        path, name = target.rsplit(".", 1)
        target, arguments = pkgutil.resolve_name(path), (name, *arguments)
    if isinstance(target, ModuleType):
        name, *value = arguments
        importers = _importers().get((target.__name__, name), [])
        modules = [importlib.import_module(each.module) for each in importers]
        for importer, module in zip(importers, modules, strict=True):
            if importer.is_lazy:
                patch.setattr(module, importer.alias, *value, **options)
    _setattr(patch, target, *arguments, **options)


def install() -> None:
    pytest.MonkeyPatch.setattr = _setattr_with_importers
