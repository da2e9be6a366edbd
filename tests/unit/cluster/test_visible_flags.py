"""Goal: /flagz shows a master's settings, but no credentials. Method: settings with passwords in their URLs."""

from knarr.cluster.config import Config
from knarr.settings.setting import visible_flags


def test_flags_have_their_values_but_no_credentials() -> None:
    urls = {"snapshot_s3_endpoint": "https://me:hunter2@s3.example", "logs_forward": ("https://l.example?key=hunter2",)}
    flags = visible_flags(Config("/data", "m1", "127.0.0.1", tls_san=("a", "b"), **urls))
    assert flags.items() >= {"port": "6443", "tls-san": "[a,b]", "logs-collect": "true", "cri": ""}.items()
    assert "hunter2" not in str(flags)
