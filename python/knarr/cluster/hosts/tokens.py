"""Bootstrap tokens, which authenticate joining hosts. Each is a Secret kube-system/bootstrap-token-ID, as with
kubeadm.

Tokens for masters have a special group, so a token for nodes cannot add a master. The server refuses expired tokens.
Creating a token deletes the expired ones.
"""

import base64
import datetime
import re
import secrets
import shlex
import string
from dataclasses import dataclass
from typing import Any

from knarr.client.errors import NotFound
from knarr.cluster.api.admin_client import call, translate_api_errors
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits.text.timestamps import format_time, parse_time
from knarr.settings.node_settings import duration_seconds
lazy from knarr.kits.crypto.certificates import key_hash

SECRETS = "/api/v1/namespaces/kube-system/secrets"
SECRET_TYPE = "bootstrap.kubernetes.io/token"
MASTER_HINT = "run it on a master that works; see `knarr status`"
MASTER_TOKEN_GROUP = "system:bootstrappers:knarr:masters"
TOKEN = re.compile(r"([a-z0-9]{6})\.([a-z0-9]{16})")
LETTERS = string.ascii_lowercase + string.digits


@dataclass(frozen=True, slots=True)
class Token:
    text: str
    master: bool
    expires: datetime.datetime | None  # None if the token does not expire.

    @property
    def id(self) -> str:
        return self.text.partition(".")[0]

    def seconds_left(self) -> float | None:
        if self.expires is None:
            return None
        return (self.expires - datetime.datetime.now(datetime.UTC)).total_seconds()


def create(config: Config, master: bool, seconds: float) -> Token:
    """Create a token that is valid for `seconds`, or until it is deleted if that is 0. Raises Refusal."""
    for each in list_tokens(config):
        if (each.seconds_left() or 1) <= 0:
            delete(config, each.id)
    id, secret = (("".join(secrets.choice(LETTERS) for _ in range(length))) for length in (6, 16))
    expires = None
    data = {
        "token-id": id,
        "token-secret": secret,
        "usage-bootstrap-authentication": "true",
        "description": "joins masters" if master else "joins nodes",
    }
    if seconds:
        expires = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(seconds=seconds)
        data["expiration"] = format_time(expires)
    if master:
        data["auth-extra-groups"] = MASTER_TOKEN_GROUP
    metadata = {"name": f"bootstrap-token-{id}", "namespace": "kube-system"}
    body = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": SECRET_TYPE, "stringData": data}
    with translate_api_errors("cannot create the token", MASTER_HINT):
        call(config, "POST", SECRETS, body)
    return Token(f"{id}.{secret}", master, expires)


def list_tokens(config: Config) -> list[Token]:
    """All tokens, including expired ones. Raises Refusal."""
    path = f"{SECRETS}?fieldSelector=type%3D{SECRET_TYPE.replace('/', '%2F')}"
    with translate_api_errors("cannot list the tokens", MASTER_HINT):
        items = call(config, "GET", path)["items"]
    return [token for item in items if (token := parse_secret(item)) is not None]


def parse_secret(secret: dict[str, Any]) -> Token | None:
    """Parse a Secret as a token; None if it is not one."""
    try:
        values = {key: base64.b64decode(value).decode() for key, value in (secret.get("data") or {}).items()}
        end = values.get("expiration")
        expires = parse_time(end) if end else None
    except ValueError:
        return None
    text = f"{values.get('token-id')}.{values.get('token-secret')}"
    groups = values.get("auth-extra-groups", "").split(",")
    return Token(text, MASTER_TOKEN_GROUP in groups, expires) if TOKEN.fullmatch(text) else None


def delete(config: Config, token: str) -> None:
    """Delete a token, given in full or by its id. Raises Refusal."""
    id = token.partition(".")[0]
    if not re.fullmatch(r"[a-z0-9]{6}", id):
        raise Refusal(f"{token!r} is not a token", "see `knarr token list`")
    with translate_api_errors(f"cannot delete the token {id}", MASTER_HINT):
        try:
            call(config, "DELETE", f"{SECRETS}/bootstrap-token-{id}")
        except NotFound:
            raise Refusal(f"there is no token {id}", "see `knarr token list`") from None


def parse_ttl(text: str) -> float:
    """Parse a duration in Go's format: 24h, 1h30m, 90s; 0 for unlimited. Raises Refusal."""
    seconds = duration_seconds(text)
    if seconds is None:
        raise Refusal(
            f"--ttl {text!r} is not a duration",
            "use a duration such as 24h or 1h30m, or 0 for a token that never expires",
        )
    return seconds


def ca_hash(config: Config) -> str:
    """The value for `--ca-hash`."""
    return key_hash((config.paths.pki / "ca.crt").read_bytes())


def join_command(config: Config, token: Token) -> str:
    """The command to run on the joining host."""
    master = " --master" if token.master else ""
    server = shlex.quote(config.external_url)  # A shell would take the brackets of an IPv6 address for a pattern.
    return f"knarr join --server {server} --token {token.text} --ca-hash {ca_hash(config)}{master}"
