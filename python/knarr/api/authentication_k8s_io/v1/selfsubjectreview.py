"""SelfSubjectReview: returns the caller's identity. It is not stored."""

from knarr.declare import Kind

KIND = Kind(
    group="authentication.k8s.io",
    version="v1",
    kind="SelfSubjectReview",
    columns=(),
    virtual=True,
)
