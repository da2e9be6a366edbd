"""Removes the values from Secrets. Annotations count as values, because tools keep copies of the data there. No I/O."""

from typing import Final

from knarr.kits.objects import Object

SECRETS: Final = ("", "secrets")  # group and resource
HIDDEN: Final = "(hidden)"
CHANGED: Final = "(hidden, changed)"


def hide_values(before: Object | None, after: Object | None) -> None:
    """Replace a Secret's values, before and after a change, by marks that show only which values have changed."""
    for old, new in zip(_value_maps(before), _value_maps(after), strict=True):
        new.update({key: CHANGED if old.get(key, value) != value else HIDDEN for key, value in new.items()})
        old.update(dict.fromkeys(old, HIDDEN))


def blank_values(document: Object) -> None:
    """Empty the values in a Secret, a list or a Table.

    Clients decode the values as base64. An empty value is valid base64, but the marks of `hide_values` are not.
    """
    rows = (row.get("object") for row in document.get("rows") or ())
    for secret in (document, *(document.get("items") or ()), *rows):
        data, annotations = _value_maps(secret)
        data.update(dict.fromkeys(data, ""))
        annotations.update(dict.fromkeys(annotations, HIDDEN))


def _value_maps(secret: Object | None) -> tuple[Object, Object]:
    secret = secret or {}
    return secret.get("data") or {}, (secret.get("metadata") or {}).get("annotations") or {}
