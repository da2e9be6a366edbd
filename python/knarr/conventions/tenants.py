"""How a Namespace records its tenant. `knarr tenant` writes this record, and the history server reads it."""

from __future__ import annotations

from typing import Final

#: The key of both an annotation and a label. The annotation has the tenant's options as JSON, including `users` and
#: `groups`. The label has the namespace's name. A tenant cannot forge them, because it cannot write its Namespace.
TENANT_OPTIONS: Final = "knarr.dev/tenant"
