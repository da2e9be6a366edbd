"""A container's variables and arguments. Values from outside the Compose file go into a Secret."""

import base64
import json
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from knarr.compose.names import without_empty
from knarr.compose.service import Service
from knarr.kits.objects import Object

_SECRET_KEY: Final = re.compile(r"(?!\.\.|\.$)[-._a-zA-Z0-9]{1,253}")
_SUFFIX: Final = "env"


def escape(text: str) -> str:
    """Keep Kubernetes from reading `$(NAME)` as a variable, and `$$` as `$`."""
    return re.sub(r"\$(?=[$(])", "$$", text)


def encode(data: bytes) -> str:
    return base64.b64encode(data).decode()


class _Written:
    """A value as the Compose file has it. Whole words are looked up, which spares most searches of the text."""

    def __init__(self, value: Any) -> None:
        self._json = json.dumps(value)
        self._words = set(value.split() if isinstance(value, str) else map(str, value))

    def __contains__(self, text: str) -> bool:
        return text in self._words or json.dumps(text)[1:-1] in self._json


class Variables:
    def __init__(self, service: Service) -> None:
        self._service = service
        self._public: dict[str, str] = {}
        self._private: dict[str, str] = {}
        self._written: dict[str, _Written] = {}
        written = _as_mapping(service.written("environment"))
        for name, value in service.keys.get("environment", {}).items():
            if value is None:  # Compose found no value for the variable.
                continue
            if not value or written.get(name) == value:
                self._public[name] = value
            elif _SECRET_KEY.fullmatch(name):
                self._private[name] = value
            else:
                problem = f"the variable {name} cannot be kept in a Secret"
                service.keys.refuse("environment", problem, "rename it, or write its value into the Compose file")

    def has_variables(self, key: str) -> bool:
        """Whether this service's `key` may have been written with variables."""
        return "$" in json.dumps(self._service.written(key) or "$")

    def is_public(self, key: str, text: str) -> bool:
        """Whether `text` appears literally in the Compose file, in this service's `key` (such as `command`)."""
        if key not in self._written:
            self._written[key] = _Written(self._service.written(key) or "")
        return text in self._written[key]

    def store_in_secret(self, name: str, text: str) -> str:
        """Put a text into the Secret, and return the name of its variable."""
        self._private[name] = text
        return name

    def arguments(self, key: str) -> list[str]:
        """The words of `command` or `entrypoint`."""
        words: Sequence[str] = self._service.keys.get(key, ())
        has_variables = self.has_variables(key)
        return [
            f"$({self.store_in_secret(f'KNARR_{key.upper()}_{index}', word)})"
            if has_variables and not self.is_public(key, word)
            else escape(word)
            for index, word in enumerate(words)
        ]

    def container_fields(self) -> Object:
        source = {"secretRef": {"name": f"{self._service.name}-{_SUFFIX}"}}
        return without_empty(
            env=[{"name": name, "value": escape(value)} for name, value in self._public.items()],
            envFrom=[source] if self._private else [],
        )

    def secrets(self) -> list[Object]:
        return [self._service.new_object("Secret", _SUFFIX, stringData=self._private)] if self._private else []


def _as_mapping(environment: Mapping[str, Any] | Sequence[str] | None) -> dict[str, str]:
    if isinstance(environment, Mapping):
        return {name: value if isinstance(value, str) else json.dumps(value) for name, value in environment.items()}
    return {name: value for name, _, value in (each.partition("=") for each in environment or ())}
