"""Goal: every image that a build would pull is found in its Dockerfile."""

import pytest
from knarr.images.base_images import base_names


@pytest.mark.parametrize(
    ("dockerfile", "arguments", "expected"),
    [
        ("# FROM no:1\r\nfrom --platform=linux/amd64 \\\r\n  acme/base:1 as Build\r\nFROM build", [], ["acme/base:1"]),
        ("FROM scratch AS a\nCOPY --from=a / /\nCOPY --chown=1 --from=tools:2 /t /", [], ["tools:2"]),
        ("FROM a:1\nRUN --mount=type=bind,from=tools:2,target=/t /t/run --from=no:1", [], ["a:1", "tools:2"]),
        ('ARG V=1 NAME="base"\nFROM $NAME:${V}', [], ["base:1"]),
        ("ARG V=1\nARG IMAGE=base:$V\nFROM ${IMAGE}", ["V=2"], ["base:2"]),
        ("ARG V\nFROM base:${V:-3}", ["V"], ["base:3"]),
        ("FROM $MISSING\nFROM\n", [], []),
    ],
)
def test_the_base_images_of_a_dockerfile(dockerfile, arguments, expected):
    assert base_names(dockerfile, arguments) == expected
