"""kubectl config set-cluster"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import Kubeconfigs, certificate_fields, check_embeddable
from knarr.kubectl.errors import CommandError, UsageError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.session import Object, Session


def _set_cluster(session: Session, line: Line) -> None:
    flags = line.flags
    if len(line.words) != 1:
        raise UsageError(f"Unexpected args: [{' '.join(line.words)}]")
    name = line.words[0]
    if not name:
        raise CommandError("you must specify a non-empty cluster name")
    file = flags.certificate_authority
    if flags.insecure_skip_tls_verify and file:
        raise CommandError("you cannot specify a certificate authority and insecure mode at the same time")
    if flags.embed_certs and not file:
        raise CommandError("you must specify a --certificate-authority to embed")
    if flags.embed_certs:
        check_embeddable("certificate-authority", file)
    config = Kubeconfigs(session)
    config.put("clusters", name, config.sections["clusters"].get(name, {}) | _cluster_changes(flags))
    session.say(f'Cluster "{name}" set.')


def _cluster_changes(flags: Flags) -> Object:
    """The changed fields. A new --server clears tls-server-name, and skipping verification clears the CA."""
    changes: Object = {"server": flags.server, "tls-server-name": ""} if flags.is_given("server") else {}
    changes |= {field: getattr(flags, field) for field in ("tls-server-name", "proxy-url") if flags.is_given(field)}
    if flags.is_given("insecure-skip-tls-verify"):
        changes["insecure-skip-tls-verify"] = flags.insecure_skip_tls_verify
        if flags.insecure_skip_tls_verify:
            changes |= {"certificate-authority": "", "certificate-authority-data": ""}
    if flags.certificate_authority:
        changes |= certificate_fields("certificate-authority", flags.certificate_authority, embed=flags.embed_certs)
        changes["insecure-skip-tls-verify"] = False
    return changes


COMMAND = Command(
    usage="NAME [--server URL] [--tls-server-name NAME] [--insecure-skip-tls-verify] [flags]",
    help="Create or change a cluster. Fields that are not given stay as they are.",
    run=_set_cluster,
    flags=(
        Flag("certificate-authority", "The file with the certificate authority."),
        Flag("embed-certs", "Copy the certificate authority into the kubeconfig.", default=False),
        Flag("proxy-url", "The URL of a proxy."),
    ),
)
