"""Label selectors, durations, name formats, patches and JSONPath. The Rust core implements them, so that clients agree
with the server. Errors are ValueErrors with Kubernetes' messages. Quantities are in codec.py."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from knarr._core import JsonPath as JsonPath
from knarr._core import apply_patch as apply_patch
from knarr._core import duration_seconds as duration_seconds
from knarr._core import format_errors
from knarr._core import selector_matches as selector_matches
from knarr._core import selector_requirements as selector_requirements
from knarr._core import unquoted as unquoted

# Validators that return the error messages for a value.
config_key = partial(format_errors, "configMapKey")
variable = partial(format_errors, "envVarName")
subdomain = partial(format_errors, "dns1123Subdomain")
label_value = partial(format_errors, "labelValue")
qualified_name = partial(format_errors, "qualifiedName")
port_name = partial(format_errors, "portName")

_TERMS = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}


def selector_text(selector: Mapping[str, Any] | None) -> str:
    """A LabelSelector in the syntax of -l, sorted by key: `a=b,c in (d,e),!f`. "" selects everything."""
    selector = selector or {}
    terms = [(key, f"{key}={value}") for key, value in (selector.get("matchLabels") or {}).items()]
    for term in selector.get("matchExpressions") or []:
        terms.append(
            (term["key"], _TERMS[term["operator"]].format(term["key"], ",".join(sorted(term.get("values") or []))))
        )
    return ",".join(text for _, text in sorted(terms, key=lambda term: term[0]))


def merged(base: Any, overrides: Any) -> Any:
    """Merge mappings recursively; other values are replaced. Unlike in a merge patch, None does not delete."""
    if isinstance(base, Mapping) and isinstance(overrides, Mapping):
        return {**base, **{key: merged(base.get(key), value) for key, value in overrides.items()}}
    return overrides
