"""Goal: `knarr load` tests only a server that the user has named. Method: the command, with an empty home."""

from click.testing import CliRunner
from knarr.cli.verbs import load
from knarr.client import kubeconfig


def test_the_cluster_on_this_host_is_not_the_default(tmp_path, monkeypatch):
    (tmp_path / "admin.conf").touch()
    monkeypatch.setattr(kubeconfig, "admin_kubeconfig", lambda: tmp_path / "admin.conf")
    variables = {"HOME": str(tmp_path), "KUBECONFIG": None, "KUBERNETES_SERVICE_HOST": None}
    result = CliRunner().invoke(load.command, ["density"], env=variables, standalone_mode=False)
    assert result.exception.message == "no kubeconfig names the server to put load on"
