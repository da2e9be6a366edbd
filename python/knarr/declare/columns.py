"""Table columns, which `kubectl get` shows for a kind."""

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Column:
    """One table column. Its value comes from `path`, `cell` or `json_path`."""

    name: str
    # For a built-in kind, the default is the description of the field at `of`, or else of the field at `path`.
    description: str = ""
    path: str = ""  # a dotted path
    cell: str = ""  # a function in rust/knarr-kinds, which may use `path`
    type: str = "string"  # string, integer, number, boolean or date
    format: str = ""
    priority: int = 0  # 1 shows the column only with `-o wide`
    default: str = ""  # shown if `path` is absent
    of: str = ""
    json_path: str = ""  # a JSONPath, used by the columns of custom kinds

    def document(self) -> dict[str, Any]:
        """Return the column's JSON form. Raises ValueError if it has no path, cell or json_path."""
        if not (self.path or self.cell or self.json_path):
            raise ValueError(f"column {self.name}: a path or a cell")
        fields = {key: value for key, value in vars(self).items() if value not in ("", 0) and key != "of"}
        if "json_path" in fields:
            fields["jsonPath"] = fields.pop("json_path")
        return {"type": self.type, **fields}


NAME = Column(
    "Name",
    "Name must be unique within a namespace. Is required when creating resources, although some "
    "resources may allow a client to"
    " request the generation of an appropriate name automatically. Name is primarily intended for "
    "creation idempotence and"
    " configuration definition. Cannot be updated. More info:"
    " https://kubernetes.io/docs/concepts/overview/working-with-objects/names#names",
    path="metadata.name",
    format="name",
)

AGE = Column(
    "Age",
    "CreationTimestamp is a timestamp representing the server time when this object was created. It "
    "is not guaranteed to be set in"
    " happens-before order across separate operations. Clients may not set this value. It is "
    "represented in RFC3339 form and is in"
    " UTC.\n\nPopulated by the system. Read-only. Null for lists. More info:"
    " https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata",
    cell="age",
)
