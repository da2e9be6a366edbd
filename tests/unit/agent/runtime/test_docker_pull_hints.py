"""Goal: a pull that only Docker's own settings can repair says so. Method: an engine that fails with Docker's texts."""

from unittest.mock import Mock

import pytest
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.runtime.docker.pulls import Pulls


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("failed to fetch oauth token: x509: certificate signed by unknown authority", "the host's trust store"),
        ("http: server gave HTTP response to HTTPS client", "insecure-registries"),
        ("manifest unknown", "^manifest unknown$"),
    ],
)
async def test_a_failed_pull_names_the_setting_of_docker(error, expected):
    async def lines(*_):
        yield {"error": error}

    with pytest.raises(RuntimeCallError, match=expected):
        await Pulls(Mock(lines=lines)).run("registry.example/web:1", None)
