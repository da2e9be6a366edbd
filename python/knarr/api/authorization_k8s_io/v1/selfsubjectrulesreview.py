"""SelfSubjectRulesReview: lists the caller's permissions in a namespace. It is not stored."""

from knarr.declare import Kind

KIND = Kind(
    group="authorization.k8s.io",
    version="v1",
    kind="SelfSubjectRulesReview",
    columns=(),
    virtual=True,
)
