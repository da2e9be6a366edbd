"""API objects, or parts of them, as decoded JSON."""

from typing import Any

Object = dict[str, Any]


def find_controller(owners: list[Object] | None) -> Object | None:
    """The owner reference that is marked as the controller."""
    return next((owner for owner in owners or () if owner.get("controller")), None)
