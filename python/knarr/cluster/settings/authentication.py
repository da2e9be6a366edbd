"""The settings for login by OIDC: an AuthenticationConfiguration, or the flags `--oidc-...`, which are its short form.

The rules are kube-apiserver's (apiserver `pkg/apis/apiserver/validation`). The core compiles the expressions.
"""

import json
import re
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from knarr import _core
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import token_issuer
from knarr.cluster.settings.host_config import SECURITY, Config
from knarr.files import kube_file
from knarr.files.kube_file import FieldSteps, OneOf, Required, Unsupported
from knarr.kits.objects import Object
from knarr.settings.setting import FileField

Problems = Iterator[tuple[FieldSteps, str]]

ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384")
PROVIDERS_MAX: Final = 64
PROBED_PATH: Final = "/readyz"

_VERSIONS: Final = ("apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1")
_PREFIXED: Final = {"claim": str, "prefix": str, "expression": str}
_ISSUER: Final = {
    "url": Required(str),
    "discoveryURL": str,
    "certificateAuthority": str,
    "audiences": Required([str]),
    "audienceMatchPolicy": OneOf("MatchAny", ""),
    "egressSelectorType": Unsupported("masters connect to the provider directly"),
}
_MAPPINGS: Final = {
    "username": Required(_PREFIXED),
    "groups": _PREFIXED,
    "uid": {"claim": str, "expression": str},
    "extra": [{"key": Required(str), "valueExpression": Required(str)}],
}
_PROVIDER: Final = {
    "issuer": Required(_ISSUER),
    "claimValidationRules": [{"claim": str, "requiredValue": str, "expression": str, "message": str}],
    "claimMappings": Required(_MAPPINGS),
    "userValidationRules": [{"expression": Required(str), "message": str}],
}
_SHAPE: Final = {"jwt": [_PROVIDER], "anonymous": {"enabled": bool, "conditions": [{"path": Required(str)}]}}

_BY_EMAIL: Final = {"claim": "email", "prefix": ""}
_RESERVED: Final = "system:"
_RESERVED_NAME_RULES: Final = {
    "username": {
        "expression": "!user.username.startsWith('system:')",
        "message": "a provider may not give user names that begin with system:",
    },
    "groups": {
        "expression": "user.groups.all(g, !g.startsWith('system:') || g == 'system:authenticated')",
        "message": "a provider may not give groups that begin with system:",
    },
}

_EXTRA_KEY: Final = r"([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*)/[-a-z0-9/._~%!$&'()*+,;=:]+"
_STRINGS_AND_COMMENTS: Final = r"""(?s)'{3}.*?'{3}|"{3}.*?"{3}|'(?:\\.|[^\\'])*'|"(?:\\.|[^\\"])*"|//[^\n]*"""


def read_file(path: str) -> str:
    """An AuthenticationConfiguration as JSON. Raises KubeFileError."""
    file = kube_file.read(path, "AuthenticationConfiguration", _VERSIONS, _SHAPE)
    for steps, problem in _check_configuration(file.value):
        raise file.error(steps, problem)
    text = json.dumps(file.value, sort_keys=True)
    try:
        _core.Gateway.check_authentication(text.encode())
    except ValueError as error:
        raise file.located(str(error)) from None
    return text


def read_ca(path: str) -> str:
    """The certificates of --oidc-ca-file. Raises ValueError."""
    text = kube_file.read_small_file(path).decode("ascii", errors="ignore").replace("\r\n", "\n")
    # Anything else in the file, such as a private key, must not reach other masters.
    blocks = re.findall(r"(?s)-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", text)
    if not blocks:
        raise ValueError(f"{path} contains no certificate in PEM format")
    certificates = "\n".join(blocks) + "\n"
    try:
        issuer = {"certificateAuthority": certificates}
        _core.Gateway.check_authentication(json.dumps({"jwt": [{"issuer": issuer}]}).encode())
    except ValueError as error:
        raise ValueError(f"{path}: {str(error).partition(': ')[2]}") from None
    return certificates


def check(config: Config) -> None:
    """Raises Refusal for invalid flags."""
    given = [f"--{each.key}" for each in SECURITY if each.key.startswith("oidc-") and getattr(config, each.field)]
    if not given:
        return
    if config.authentication_config:
        raise Refusal(f"{given[0]} and --authentication-config cannot be combined", "use only one of them")
    for flag in ("--oidc-issuer-url", "--oidc-client-id"):
        if flag not in given:
            raise Refusal(f"{given[0]} needs {flag}", "set that too")
    if problem := _issuer_problem(config.oidc_issuer_url):
        raise Refusal(
            f"--oidc-issuer-url {config.oidc_issuer_url!r} {problem}", "use one such as https://id.example.com"
        )
    for algorithm in config.oidc_signing_algs:
        if algorithm not in ALGORITHMS:
            raise Refusal(f"--oidc-signing-algs {algorithm!r} is not supported", f"use some of {', '.join(ALGORITHMS)}")
    claims = [item.partition("=")[0].strip() for item in config.oidc_required_claim]
    for item, claim in zip(config.oidc_required_claim, claims, strict=True):
        if "=" not in item or not claim:
            hint = "a value with a comma needs --authentication-config"
            raise Refusal(f"--oidc-required-claim {item!r} is not CLAIM=VALUE", hint)
        if claims.count(claim) > 1:
            raise Refusal(f"--oidc-required-claim names {claim} twice", "remove one of them")


def check_issuers_differ(config: Config, contents: Mapping[FileField, str]) -> None:
    """Raises Refusal if the cluster is its own OIDC provider: the tokens of deleted pods would then log in."""
    login = login_options(config, contents)
    for provider in json.loads(login[0]).get("jwt") or () if login else ():
        if (url := provider["issuer"]["url"]) in config.service_account_issuer:
            raise Refusal(f"--service-account-issuer {url} is also an OIDC provider of users", "use another URL")


def login_options(config: Config, contents: Mapping[FileField, str]) -> tuple[bytes, Sequence[str]] | None:
    """The AuthenticationConfiguration, and the algorithms that tokens may be signed with.

    contents: from `security.saved_file_contents`.
    """
    if config.authentication_config:
        return contents["authentication_config"].encode(), ALGORITHMS
    if not config.oidc_issuer_url:
        return None
    claim = config.oidc_username_claim or "sub"
    prefix = config.oidc_username_prefix or ("" if claim == "email" else f"{config.oidc_issuer_url}#")
    required = (item.partition("=") for item in config.oidc_required_claim)
    provider = {
        "issuer": {
            "url": config.oidc_issuer_url,
            "audiences": [config.oidc_client_id],
            "certificateAuthority": contents.get("oidc_ca_file", ""),
        },
        "claimMappings": {
            "username": {"claim": claim, "prefix": "" if prefix == "-" else prefix},
            "groups": {"claim": config.oidc_groups_claim, "prefix": config.oidc_groups_prefix},
        },
        "claimValidationRules": [
            {"claim": name.strip(), "requiredValue": value.strip()} for name, _, value in required
        ],
    }
    return json.dumps({"jwt": [provider]}).encode(), config.oidc_signing_algs or ("RS256",)


def with_reserved_names(configuration: bytes) -> bytes:
    """The configuration of `login_options`, with rules that reject a token whose user or group begins with `system:`.
    RBAC and the node authorizer trust such names, and a provider may let its users choose theirs."""
    file = json.loads(configuration)
    for provider in file.get("jwt") or ():
        rules = [_RESERVED_NAME_RULES[part] for part in _parts_chosen_by_token(provider)]
        provider["userValidationRules"] = [*provider.get("userValidationRules", ()), *rules]
    return json.dumps(file).encode()


def issuers_with_open_names(configuration: bytes) -> list[str]:
    """The issuer URLs of the providers that could put a reserved name in a token (see `with_reserved_names`).

    Names that are mapped from an email address do not count, because an email address is never a reserved name.
    """
    return [
        provider["issuer"]["url"]
        for provider in json.loads(configuration).get("jwt") or ()
        if any(provider["claimMappings"][part] != _BY_EMAIL for part in _parts_chosen_by_token(provider))
    ]


def _parts_chosen_by_token(provider: Object) -> Iterator[str]:
    """The claim mappings by which a token can choose a reserved name.

    A mapping that spells out `system:` is left out, because it gives such names on purpose.
    """
    for part in _RESERVED_NAME_RULES:
        mapping = provider["claimMappings"].get(part, {})
        prefix = mapping.get("prefix", "")
        expression = mapping.get("expression", "")
        is_open = bool(mapping.get("claim")) and _RESERVED.startswith(prefix) and prefix != _RESERVED
        if is_open or (expression and not re.search(f"['\"]{_RESERVED}", expression)):
            yield part


def _check_configuration(file: Object) -> Problems:
    providers = file.get("jwt", [])
    if len(providers) > PROVIDERS_MAX:
        yield ("jwt",), f"must have at most {PROVIDERS_MAX} items"
    for field in ("url", "discoveryURL"):
        yield from _check_unique(("jwt",), [each["issuer"].get(field) for each in providers], "issuer", field)
    for index, provider in enumerate(providers):
        yield from _check_issuer(("jwt", index, "issuer"), provider["issuer"])
        yield from _check_rules(("jwt", index), provider)
        yield from _check_mappings(("jwt", index, "claimMappings"), provider)
    if "anonymous" in file:
        why = f"every host chooses its master by {PROBED_PATH}, without credentials"
        paths = [each["path"] for each in file["anonymous"].get("conditions", [])]
        if not file["anonymous"].get("enabled"):
            yield ("anonymous", "enabled"), f"must be true: {why}. Allow only that path in `conditions`"
        elif paths and PROBED_PATH not in paths:
            yield ("anonymous", "conditions"), f"must include the path {PROBED_PATH}: {why}"


def _check_unique(steps: FieldSteps, values: Sequence[Hashable], *field: str) -> Problems:
    for index, value in enumerate(values):
        if value and value in values[:index]:
            yield (*steps, index, *field), f"{json.dumps(value)} is given twice"


def _url_problem(url: str) -> str:
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError as error:
        return f"is not a URL: {error}"
    if parts.scheme != "https" or not parts.hostname or not re.fullmatch(r"([!-$&-~]|%[0-9A-Fa-f]{2})+", url):
        return "must be an https URL"
    if parts.username is not None:
        return "must not contain a username or password"
    return "must not contain a query or fragment" if parts.query or parts.fragment else ""


def _issuer_problem(url: str) -> str:
    return "is the issuer of the cluster's own tokens" if url == token_issuer.BUILT_IN else _url_problem(url)


def _check_issuer(steps: FieldSteps, issuer: Object) -> Problems:
    if problem := _issuer_problem(issuer["url"]):
        yield (*steps, "url"), problem
    if discovery := issuer.get("discoveryURL"):
        same = discovery.rstrip("/") == issuer["url"].rstrip("/")
        if problem := "must be different from url" if same else _url_problem(discovery):
            yield (*steps, "discoveryURL"), problem
    audiences = issuer["audiences"]
    if "" in audiences:
        yield (*steps, "audiences", audiences.index("")), "must not be empty"
    yield from _check_unique((*steps, "audiences"), audiences)
    if len(audiences) > 1 and not issuer.get("audienceMatchPolicy"):
        yield (*steps, "audienceMatchPolicy"), "must be MatchAny for several audiences"


def _check_claim_or_expression(steps: FieldSteps, given: Object, *, required: bool) -> Problems:
    if given.get("claim") and given.get("expression"):
        yield steps, "claim and expression cannot both be set"
    if required and not given.get("claim") and not given.get("expression"):
        yield steps, "claim or expression is required"


def _check_rules(steps: FieldSteps, provider: Object) -> Problems:
    for index, rule in enumerate(provider.get("claimValidationRules", [])):
        rule_path = (*steps, "claimValidationRules", index)
        yield from _check_claim_or_expression(rule_path, rule, required=True)
        for field, other in (("claim", "message"), ("expression", "requiredValue")):
            if rule.get(field) and rule.get(other):
                yield (*rule_path, other), f"cannot be combined with {field}"
    for rules in ("claimValidationRules", "userValidationRules"):
        for field in ("claim", "expression"):
            yield from _check_unique((*steps, rules), [rule.get(field) for rule in provider.get(rules, [])], field)


def _check_mappings(steps: FieldSteps, provider: Object) -> Problems:
    mappings = provider["claimMappings"]
    for part in ("username", "groups", "uid"):
        given = mappings.get(part, {})
        yield from _check_claim_or_expression((*steps, part), given, required=part == "username")
        if given.get("expression") and "prefix" in given:
            yield (*steps, part, "prefix"), "cannot be combined with expression"
        if given.get("claim") and part != "uid" and "prefix" not in given:
            yield (*steps, part, "prefix"), 'is required with claim; use "" for none'
    extra = mappings.get("extra", [])
    yield from _check_unique((*steps, "extra"), [each["key"] for each in extra], "key")
    for index, each in enumerate(extra):
        key = re.fullmatch(_EXTRA_KEY, each["key"])
        if key is None or len(key[1]) > 253:
            yield (*steps, "extra", index, "key"), "must be a domain and a path in lower case, such as example.com/team"
        elif f".{key[1]}".endswith((".k8s.io", ".kubernetes.io")):
            yield (*steps, "extra", index, "key"), "k8s.io, kubernetes.io and their subdomains are reserved"
    username = mappings["username"].get("expression", "")
    rules = [rule.get("expression", "") for rule in provider.get("claimValidationRules", [])]
    expressions = [username, *rules, *(each["valueExpression"] for each in extra)]
    if _uses_claim(username, "email") and not any(_uses_claim(each, "email_verified") for each in expressions):
        problem = "uses claims.email, so it, an extra mapping or a claim validation rule must use claims.email_verified"
        yield (*steps, "username", "expression"), problem


def _uses_claim(expression: str, claim: str) -> bool:
    code = re.sub(_STRINGS_AND_COMMENTS, " ", expression)
    return re.search(rf"(?<![\w.])claims[\s)]*\.\s*\??\s*{claim}\b", code) is not None
