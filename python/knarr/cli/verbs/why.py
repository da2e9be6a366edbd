"""knarr why: says what is wrong with an object, a namespace or the cluster."""

import re
import shlex
lazy import gc
lazy import json

import click

from knarr.cli.colors import highlight
from knarr.cli.global_flags import open_session, session_flags
from knarr.cluster.refusal import Refusal
from knarr.kits.text.printing import echo, print_data
lazy from knarr.cli.client_setup import use_utf8_output
lazy from knarr.cli.role import GC_THRESHOLDS
lazy from knarr.client.errors import ApiError, InputError, NotFound
lazy from knarr.client.history import permission_hint
lazy from knarr.client.kubeconfig import ConfigError
lazy from knarr.client.moments import parse_past_moment
lazy from knarr.client.past import check_past, client_at, time_of
lazy from knarr.client.wire import finish
lazy from knarr.diagnosis import Diagnosis, diagnose, diagnose_all
lazy from knarr.kubectl.errors import CommandError, format_for_user
lazy from knarr.kubectl.session import Session
lazy from knarr.kubectl.similar_objects import similar_object, similar_workload
lazy from knarr.sdk.kinds import Kinds


@click.command()
@click.argument("arguments", metavar="[KIND/NAME]", nargs=-1)
@click.option("-n", "--namespace", metavar="NAME", default="", help="The namespace.  [default: as for kubectl]")
@click.option("-A", "--all-namespaces", is_flag=True, help="Examine the whole cluster, including its nodes.")
@click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text", show_default=True)
@click.option("--connect", is_flag=True, help="Also send `GET /` to the pods of Services, through the API server.")
@click.option("--at", metavar="TIME", help="Examine the past of a knarr cluster: 2h, 10:00 or '2026-01-31 10:00'.")
@session_flags
@click.pass_context
def command(
    context: click.Context,
    /,
    arguments: tuple[str, ...],
    namespace: str,
    all_namespaces: bool,
    output: str,
    connect: bool,
    at: str | None,
) -> None:
    """Say what is wrong with an object, or with anything in a namespace.

    It follows owners and references down to the cause, and prints the evidence and what to do. It works with any
    Kubernetes cluster, only reads, and takes kubectl's global flags, such as --context. The exit code is 0 only if
    the result is healthy."""
    gc.set_threshold(*GC_THRESHOLDS)
    session = open_session(namespace)
    words = arguments[0].rsplit("/", 1) if len(arguments) == 1 else list(arguments)
    if words and (len(words) != 2 or not all(words) or "/" in words[1]):
        if len(words) == 1 and (near := similar_workload(session, words[0])):
            raise click.UsageError(f"name the object with its kind; did you mean {near}?")
        raise click.UsageError("name one object as KIND/NAME, such as deployment/web, or nothing for the namespace")
    if words and all_namespaces:
        raise click.UsageError("an object is in one namespace: use -n instead of -A")
    if connect and at is not None:
        raise click.UsageError("--connect tries today's pods, so it cannot be used with --at")
    try:
        if at is not None:
            _enter_past(session, at, all_namespaces)
        diagnosis = _diagnose(session, words, all_namespaces, connect)
    except (ApiError, CommandError, ConfigError, InputError) as error:
        message = re.sub(r"^(error|Error from server[^:]*): ", "", format_for_user(error))
        raise Refusal(message, permission_hint(error)) from None
    use_utf8_output()
    if output == "json":
        print_data(json.dumps(diagnosis.to_dict(), indent=2))
    else:
        echo(str(diagnosis), painter=highlight)
    context.exit(0 if diagnosis.status == "healthy" else 1)


def _enter_past(session: Session, at: str, all_namespaces: bool) -> None:
    time = parse_past_moment("--at", at)
    if denial := session.finish(check_past(session.http, time, None if all_namespaces else session.namespace)):
        raise denial
    session.http = client_at(session.http, time)


def _diagnose(session: Session, words: list[str], all_namespaces: bool, connect: bool) -> Diagnosis:
    """Diagnose the object that `words` names by kind and name or, without words, the namespace or cluster."""
    # Print the server's warnings only when reading the past. In the present, the warnings are about deprecated kinds
    # that the user did not ask for.
    run = session.finish if time_of(session.http) else finish
    if not words:
        return run(diagnose_all(session.http, "" if all_namespaces else session.namespace, connect=connect))
    target = finish(Kinds(session.http, session.namespace).target(*words))
    try:
        return run(diagnose(session.http, target.resource, target.name, target.namespace, connect=connect))
    except NotFound:
        near = similar_object(session.http, [target.resource], target.namespace, target.name)
        flag = " -A" if target.resource.namespaced else ""
        listing = f"`knarr get {target.resource.plural}{flag}` shows them"
        hint = f"did you mean {near}?" if near else listing
        if time_of(session.http):
            hint = f"`knarr history {shlex.quote('/'.join(words))}` shows when it existed"
        raise Refusal(f"{target} was not found", hint) from None
