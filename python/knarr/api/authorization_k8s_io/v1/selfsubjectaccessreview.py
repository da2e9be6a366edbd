"""SelfSubjectAccessReview: checks whether the caller may perform an action. It is not stored."""

from knarr.declare import Kind

KIND = Kind(
    group="authorization.k8s.io",
    version="v1",
    kind="SelfSubjectAccessReview",
    columns=(),
    virtual=True,
)
