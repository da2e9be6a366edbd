"""SubjectAccessReview: checks whether a user may perform an action. It is not stored."""

from knarr.declare import Kind

KIND = Kind(
    group="authorization.k8s.io",
    version="v1",
    kind="SubjectAccessReview",
    columns=(),
    virtual=True,
)
