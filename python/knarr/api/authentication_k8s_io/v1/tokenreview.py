"""TokenReview: authenticates a token. It is not stored."""

from knarr.declare import Kind

KIND = Kind(
    group="authentication.k8s.io",
    version="v1",
    kind="TokenReview",
    columns=(),
    virtual=True,
)
