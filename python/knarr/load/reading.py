"""Reads YAML with PyYAML, but like Kubernetes: `2026-01-01` and `1:30` are strings, and duplicate keys are errors.

The core's reader would change existing scenarios: it reads `y` and `n` as booleans.
"""

from __future__ import annotations

from typing import Any, Final

import yaml

_TAG: Final = "tag:yaml.org,2002:"


class Loader(yaml.SafeLoader):
    def scan_to_next_token(self) -> None:
        """A tab may separate tokens, though it may not indent."""
        super().scan_to_next_token()
        while self.peek() == "\t" and (self.flow_level or not self.allow_simple_key):
            self.forward()
            super().scan_to_next_token()

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Any, Any]:
        seen: set[Any] = set()
        for key, _ in node.value:
            if not isinstance(key, yaml.ScalarNode):
                problem = "a key must be a text: put a value that begins with `{` in quotes"
                raise yaml.constructor.ConstructorError(None, None, problem, key.start_mark)
            if key.tag != f"{_TAG}merge" and key.value in seen:
                raise yaml.constructor.ConstructorError(
                    None, None, f"the key {key.value!r} occurs twice", key.start_mark
                )
            seen.add(key.value)
        return super().construct_mapping(node, deep)


def _text(loader: yaml.SafeLoader, node: yaml.ScalarNode) -> Any:
    return loader.construct_scalar(node)


def _integer(loader: yaml.SafeLoader, node: yaml.ScalarNode) -> Any:
    return node.value if ":" in node.value else loader.construct_yaml_int(node)


def _number(loader: yaml.SafeLoader, node: yaml.ScalarNode) -> Any:
    return node.value if ":" in node.value else loader.construct_yaml_float(node)


Loader.add_constructor(f"{_TAG}timestamp", _text)
Loader.add_constructor(f"{_TAG}int", _integer)
Loader.add_constructor(f"{_TAG}float", _number)
