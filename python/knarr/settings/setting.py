"""The form of a setting's declaration. The flag, the key of the file and the validation all follow from it."""

import dataclasses
import re
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

ValueType = Literal["text", "path", "location", "number", "switch", "list", "endpoint", "endpoints", "secret"]
"""A location is a path or a URL. An endpoint is a receiver of logs. A secret is text that is never shown."""

Scope = Literal["host", "master", "security", "cluster", "synced"]
"""Each `host` or `master` has its own value. `security` is equal on all masters, and `cluster` on all hosts.
`synced` is equal on all hosts too, and a change on one master spreads to them."""

FileField = Literal[
    "authentication_config",
    "oidc_ca_file",
    "admission_control_config_file",
    "audit_policy_file",
    "audit_webhook_config_file",
]
"""The security settings that name a file whose content is saved at each start."""
OFF = "none"  # This value resets a security setting, a synced setting or a secret.
AUTO = "auto"  # This value resets a number that knarr can choose by itself.
IPV6_FIELDS = {"cluster_cidr": "ipv6_cluster_cidr", "service_cidr": "ipv6_service_cidr", "node_ip": "ipv6_node_ip"}
"""The settings that may be `IPV4,IPV6`, and the fields of their second halves."""


class Setting(NamedTuple):
    key: str  # The flag without its dashes.
    type: ValueType
    metavar: str | None
    help: str
    default: Any = None
    check: Callable[[Any], object] | None = None  # Raises Refusal. It is not called for the default.
    choices: tuple[str, ...] = ()
    between: tuple[int, int] | None = None  # The lowest and the highest valid number.
    accepts_auto: bool = False  # The number may also be given as AUTO.
    # Separates name and value in a list's item. If it is set, the configuration file may give the list as a mapping.
    separator: str = ""
    scope: Scope = "host"
    sticky: bool = False  # Data or pods depend on the value, so it stays when its key is removed from the file.

    @property
    def field(self) -> str:
        return self.key.replace("-", "_")


def setting(type: ValueType, metavar: str | None, help: str, default: Any = dataclasses.MISSING, **rest: Any) -> Any:
    """Declare a field of a dataclass as a setting. The default replaces `{}` in `help`, or is appended to `help`."""
    if default and "[default:" not in help:
        help += "  [default: {}]"
    declared = Setting("", type, metavar, help.format(default), default, **rest)
    return dataclasses.field(default=default, repr=type != "secret", metadata={Setting: declared})


def settings_of(cls: Any) -> tuple[Setting, ...]:
    """The settings of a dataclass, beginning with its positional fields."""
    fields = sorted((each for each in dataclasses.fields(cls) if each.metadata), key=lambda each: each.kw_only is True)
    return tuple(each.metadata[Setting]._replace(key=each.name.replace("_", "-")) for each in fields)


def whole_value(config: Any, field: str) -> Any:
    """A setting's value in the form that its flag takes, including the IPv6 half if there is one."""
    second = getattr(config, IPV6_FIELDS[field]) if field in IPV6_FIELDS else ""
    return f"{getattr(config, field)},{second}" if second else getattr(config, field)


def visible_flags(config: Any) -> dict[str, str]:
    """The settings as text, for /flagz. Receivers of logs and the logins in URLs are hidden, as they may be secret."""
    flags = {}
    for each in settings_of(config):
        value = whole_value(config, each.field)
        if value and each.type in ("endpoint", "endpoints", "secret"):
            value = "CLASSIFIED"
        elif isinstance(value, list | tuple):
            value = f"[{','.join(value)}]"
        elif isinstance(value, bool):
            value = str(value).lower()
        flags[each.key] = "" if value is None else re.sub(r"//[^/]*@", "//", str(value))
    return flags


def flag_of(field: str) -> str:
    return f"--{field.replace('_', '-')}"


def describe_value(value: object) -> str:
    """A setting's value, for a message."""
    return (" and ".join(value) if isinstance(value, list | tuple) else str(value)) or "none"


def split_items(text: str) -> list[str]:
    """The items of a list that is written with commas."""
    return [item.strip() for item in text.split(",") if item.strip()]
