"""Label selectors, durations, name formats and patches, implemented in the core, so that clients agree with the
server. Errors are ValueErrors with Kubernetes' messages. codec.py has quantities."""

from __future__ import annotations

from functools import partial

from knarr._core import apply_patch as apply_patch
from knarr._core import duration_seconds as duration_seconds
from knarr._core import format_errors
from knarr._core import selector_matches as selector_matches
from knarr._core import selector_requirements as selector_requirements

# Each returns what is wrong with a value.
config_key = partial(format_errors, "configMapKey")
variable = partial(format_errors, "envVarName")
subdomain = partial(format_errors, "dns1123Subdomain")
label_value = partial(format_errors, "labelValue")
qualified_name = partial(format_errors, "qualifiedName")
port_name = partial(format_errors, "portName")
