"""References to objects of any kind."""

from knarr.declare import TypeRules
from knarr.declare.rules import at, name, text_pointer

OBJECT_REFERENCE = TypeRules(
    "ObjectReference",
    rules=(
        at("apiGroup", text_pointer("dns1123Subdomain")),
        at("kind", name("pathSegment")),
        at("name", name("pathSegment")),
    ),
)
