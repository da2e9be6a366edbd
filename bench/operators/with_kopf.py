"""The operator of with_knarr.py in kopf's cheapest form: an async event handler stores no progress in annotations, so
it also writes once for each object. It posts no Events, and logs nothing for an object."""

from typing import Any

import kopf  # type: ignore[import-not-found]
import uvloop


async def reconcile(spec: Any, status: Any, patch: Any, **_: Any) -> None:
    if status.get("size") != spec["size"]:
        patch.status["size"] = spec["size"]


if __name__ == "__main__":
    kopf.on.event("example.com", "v1", "widgets")(reconcile)
    settings = kopf.OperatorSettings()
    settings.posting.enabled = False
    uvloop.run(kopf.operator(standalone=True, clusterwide=True, settings=settings))
