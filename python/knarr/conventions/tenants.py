"""How a Namespace records its tenant. `knarr tenant` writes it, and the history's server reads it."""

from __future__ import annotations

from typing import Final

#: The key of an annotation with the tenant's options as JSON, among them `users` and `groups`, and of a label with the
#: namespace's name. A tenant cannot write its Namespace.
TENANT_OPTIONS: Final = "knarr.dev/tenant"
