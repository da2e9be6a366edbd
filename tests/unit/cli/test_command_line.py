"""Goal: knarr's own commands take flags in any place, complete names and use colour. Method: small groups of click
that print what they get, and the real commands against a control plane."""

import io
from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner
from knarr import kubectl
from knarr.cli import root as root_module
from knarr.cli.colors import highlight
from knarr.cli.completion import complete
from knarr.cli.flag_order import arrange
from knarr.cli.global_flags import connection_flags, given_flags
from knarr.cli.main import _complete_own, _is_for_kubectl
from knarr.cli.root import root
from knarr.cli.verbs import verb_names
from knarr.client.errors import NotFound
from knarr.client.wire import finish
from knarr.ingress.crashes import read_crash
from knarr.kubectl.main import with_help_flag

from tests.cluster.diagnosis.manifests import container, deployment
from tests.cluster.diagnosis.steps import create


@click.group()
def top():
    """The root."""


@top.group()
@click.option("-f", "--file", multiple=True)
@click.option("-n", "--namespace")
@connection_flags
def app(**_):
    """A group with options."""


@app.command("list")
@click.option("-f", "--follow", is_flag=True)
@click.option("--tail")
@click.argument("names", nargs=-1)
def list_(**_):
    """Its -f differs from the group's."""


@top.command(context_settings={"allow_interspersed_args": False})
@click.argument("program", nargs=-1)
def wrap(**_):
    """Runs another program."""


@pytest.mark.parametrize(
    ("typed", "arranged", "kept"),
    [
        ("-n a app list", "app -n a list", ""),
        ("app list x -n a y", "app -n a list x y", ""),
        ("app list -n=a", "app -n a list", ""),
        ("-n list app -n app ls", "app -n list -n app list", ""),
        ("-f a app -f b list -f x", "app -f a -f b list -f x", ""),
        ("--tail 3 app --follow list", "app list --tail 3 --follow", ""),
        ("app list --tail -n", "app list --tail -n", ""),
        ("--as list app list --token=t", "app list", "--as list --token=t"),
        ("--insecure-skip-tls-verify app list --context c", "app --context c list", "--insecure-skip-tls-verify"),
        ("app list -- -n a", "app list -- -n a", ""),
        ("wrap ls -n a", "wrap ls -n a", ""),
        ("-n a nothing", "nothing", ""),
    ],
)
def test_a_flag_goes_to_the_command_that_declares_it(typed, arranged, kept):
    context = click.Context(top)
    assert arrange(context, typed.split()) == arranged.split()
    assert given_flags(context) == kept.split()


def invoke(line):
    return CliRunner().invoke(root, line.split())


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("--context prod down --data-dir /nowhere", "`knarr down` does not take --context: it works with this host's"),
        ("image -n shop list", "`knarr image list` does not take -n"),
        ("dashboard -n shop", "`knarr dashboard` does not take -n."),
        ("volume list --request-timeout=1", "does not take --request-timeout."),
        ("volume list --context", "'--context' requires an argument"),
        ("--context a volume list --data-dir /nowhere", "--data-dir and --context each select a cluster"),
        ("why --insecure-skip-tls-verify=maybe", "invalid argument"),
        ("-n shop wy", "Did you mean"),
        ("--wide why", "No such option"),
    ],
)
def test_a_flag_that_would_not_be_obeyed_is_rejected(line, error):
    result = invoke(line)
    assert result.exit_code == 2 and error in result.output


@pytest.mark.parametrize(
    "line",
    [
        *(f"--kubeconfig f {verb}" for verb in ("up", "init", "join", "server", "check", "snapshot restore f")),
        "snapshot --kubeconfig=f restore f",
        "--server s join",
        "--token t join",
        "--user u tenant a",
        "--as u volume restore a",
        "-v=1 compose down",
    ],
)
def test_a_global_flag_does_not_become_an_option_with_another_meaning(line):
    with pytest.raises(click.UsageError, match="means something else"):
        arrange(click.Context(root), line.split())


@pytest.mark.parametrize(
    ("typed", "arranged"),
    [
        ("--data-dir d up --kubeconfig f", "up --data-dir d --kubeconfig f"),
        ("--kubeconfig f scheduler", "scheduler --kubeconfig f"),
        ("--kubeconfig f controllers", "controllers --kubeconfig f"),
        ("compose up --profile p", "compose --profile p up"),
    ],
)
def test_a_flag_with_a_clear_meaning_is_passed_on(typed, arranged):
    assert arrange(click.Context(root), typed.split()) == arranged.split()


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("-n a help why", "why --help"), ("help", "--help"), ("-n help why", "-n help why"), ("why help", "why help")],
)
def test_help_may_follow_flags(typed, meant):
    assert with_help_flag(typed.split()) == meant.split()


@pytest.mark.parametrize(
    ("line", "is_own"), [("-n shop why", True), ("-A why", True), ("-n get status", True), ("-n why get pods", False)]
)
def test_flags_do_not_hide_whose_command_it_is(line, is_own):
    assert _is_for_kubectl(line.split()) != is_own


@pytest.fixture(scope="module")
def kubeconfig(knarr_cluster):
    create(knarr_cluster.client, "shop", deployment(container(image="web:1"), replicas=0))
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    knarr_cluster.client.create(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "shop"}}
        | {"spec": claim}
    )
    return f"--kubeconfig {knarr_cluster.kubeconfig}"


@pytest.mark.parametrize("line", ["-n shop {} why deploy/web", "why deploy/web {} -n=shop", "{} why -nshop deploy web"])
def test_why_obeys_global_flags_in_any_place(kubeconfig, line):
    assert "Deployment shop/web is " in invoke(line.format(kubeconfig)).output


@pytest.mark.parametrize("command", ["tenant a", "volume list"])
def test_other_commands_obey_them_too(kubeconfig, command):
    assert "nobody" in invoke(f"--as nobody {command} {kubeconfig}").exception.message


def test_a_bare_name_leads_to_its_workload(kubeconfig, capsys):
    assert "did you mean deployment/web?" in invoke(f"why web -n shop {kubeconfig}").output
    for program, hint in (("knarr", ["hint: did you mean deployment/web?"]), ("kubectl", [])):
        for command in ("logs web", "exec web -- sh"):
            assert kubectl.main(f"{kubeconfig} -n shop {command}".split(), program) == 1
            assert capsys.readouterr().err.splitlines()[1:] == hint


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("why deploy", "deployments.apps"),
        ("-n shop why deployment/", "deployment/web"),
        ("why -n shop deployment ", "web"),
        ("why -n sh", "shop"),
        ("why --namespace=sh", "--namespace=shop"),
        ("why -o j", "json"),
        ("tenant sh", "shop"),
        ("volume -n shop backup ", "data"),
        ("volume list --cont", "--context"),
        ("volume ba", "backup"),
    ],
)
def test_names_are_completed(kubeconfig, line, expected):
    *words, current = f"{kubeconfig} {line}".split(" ")
    assert [each.partition("\t")[0] for each in complete(words, current).splitlines()] == [expected, ":4"]


def test_completion_is_silent_without_a_cluster_and_leaves_kubectls_commands_alone():
    assert complete(["why", "--kubeconfig", "/nowhere"], "") == ":4"
    assert not _complete_own(["-n", "why", "ge"]) and not _complete_own(["get", "status", ""])


def test_the_help_has_the_right_summaries_without_importing_the_commands(monkeypatch):
    summaries = [root.get_command(click.Context(root), name).short_help for name in verb_names()]
    monkeypatch.setattr(root_module.Verbs, "get_command", None)
    text = " ".join(invoke("--help").output.replace("-\n", "-").split())
    assert [each for each in summaries if each.replace("- ", "-") not in text.replace("- ", "-")] == []


@pytest.mark.parametrize(
    ("text", "colored"),
    [
        ("Pod a/b is unhealthy: x\n\nerror: y", "Pod a/b is <31>unhealthy<0>: x\n\n<31>error<0>: y"),
        ("  evidence: error\n  hint:     z", "  evidence: error\n  <36>hint:<0>     z"),
        ("server      x (ready)\nwarning     y", "server      x (<32>ready<0>)\n<33>warning<0>     y"),
    ],
)
def test_a_report_is_colored_on_a_terminal(monkeypatch, text, colored):
    monkeypatch.setenv("NO_COLOR", "")
    monkeypatch.setenv("TERM", "xterm")
    stream = io.StringIO()
    assert highlight(text, stream) == text
    stream.isatty = lambda: True
    assert highlight(text, stream) == colored.replace("<", "\x1b[").replace(">", "m")


def test_version_names_only_a_kustomize_that_exists(tmp_path, monkeypatch, capsys):
    def last_line(program):
        assert kubectl.main(["version", "--client"], program) == 0
        return capsys.readouterr().out.splitlines()[-1]

    monkeypatch.setenv("PATH", str(tmp_path))
    assert last_line("knarr").startswith("Client") and last_line("kubectl").startswith("Kustomize")
    (tmp_path / "kustomize").write_text("#!/bin/sh\necho v9\n")
    (tmp_path / "kustomize").chmod(0o755)
    assert last_line("knarr") == "Kustomize Version: v9"


class Traefik:
    """An API with Traefik's DaemonSet, whose template has the generation 2, and one pod."""

    def __init__(self, generation="2", restarts=3, state="waiting", observed=5, log=b"bad option\n"):
        self.label = f"pod-template-generation={generation}"
        self.status = {"containerStatuses": [{"restartCount": restarts, "state": {state: {}}}]}
        self.observed = observed
        self.log = log

    async def get(self, *_):
        metadata = {"generation": 5, "annotations": {"deprecated.daemonset.template.generation": "2"}}
        return {"metadata": metadata, "status": {"observedGeneration": self.observed}}

    async def list(self, *_, params):
        pod = {"metadata": {"name": "p"}, "spec": {"nodeName": "n"}, "status": self.status}
        return {"items": [pod] if params["labelSelector"] == self.label else []}

    async def request(self, *_, **__):
        if self.log is None:
            raise NotFound(404, "NotFound", "gone")
        return self.log


@pytest.mark.parametrize(
    ("api", "message"),
    [
        (Traefik(), "Traefik keeps crashing on node n: bad option"),
        (Traefik(log=None), "Traefik keeps crashing on node n"),
        (Traefik(generation="1"), None),
        (Traefik(restarts=2), None),
        (Traefik(state="running"), None),
        (Traefik(observed=4), None),
    ],
)
def test_only_repeated_crashes_of_the_current_traefik_end_the_wait(api, message):
    crash = finish(read_crash(api))
    assert (crash and crash.message) == message


def test_ctrl_c_does_not_advise_repeating_a_command_that_may_have_taken_effect(monkeypatch):
    monkeypatch.setattr("knarr.cli.verbs.volume._connect", lambda _: (None, "shop"))
    monkeypatch.setattr("knarr.cli.verbs.volume._Cluster.run", Mock(side_effect=KeyboardInterrupt))
    refusal = CliRunner().invoke(root, ["volume", "restore", "data"]).exception
    assert refusal.message == "interrupted"
    assert refusal.hint == "the work may go on, or be partly done; check that before you repeat the command"


def test_ctrl_c_advises_repeating_an_undo(monkeypatch):
    monkeypatch.setattr("knarr.cli.verbs.undo.open_session", Mock())
    monkeypatch.setattr("knarr.undo.run.undo", Mock(side_effect=KeyboardInterrupt))
    refusal = CliRunner().invoke(root, ["undo", "--yes"]).exception
    assert (refusal.message, refusal.hint) == ("interrupted", "run the same undo again to continue")
