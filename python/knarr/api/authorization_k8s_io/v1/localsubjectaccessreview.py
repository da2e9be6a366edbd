"""LocalSubjectAccessReview: checks whether a user may perform an action in a namespace. It is not stored."""

from knarr.declare import Kind

KIND = Kind(
    group="authorization.k8s.io",
    version="v1",
    kind="LocalSubjectAccessReview",
    columns=(),
    virtual=True,
)
