"""Goal: a pull that only Docker's own settings can repair says so. Method: an engine that fails with Docker's texts."""

from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.runtime.docker.runtime import DockerRuntime


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("failed to fetch oauth token: x509: certificate signed by unknown authority", "the host's trust store"),
        ("http: server gave HTTP response to HTTPS client", "insecure-registries"),
        ("manifest unknown", "^manifest unknown$"),
    ],
)
async def test_a_failed_pull_names_the_setting_of_docker(error, expected):
    runtime = Mock(_engine=Mock(complete=AsyncMock(side_effect=RuntimeCallError(error))))
    with pytest.raises(RuntimeCallError, match=expected):
        await DockerRuntime._pull(runtime, "registry.example/web:1", None)
