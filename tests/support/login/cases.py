"""Tokens and files, and what kube-apiserver makes of them. `sh tests/manual.sh login` checks that with a real
one."""

import copy

from tests.support.login.provider import ABSENT, Provider
from tests.support.polling import eventually

EVERYBODY = "system:authenticated"
CREDENTIAL = "authentication.kubernetes.io/credential-id"
HEAD = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration"}
BY_SUBJECT = {"username": {"claim": "sub", "prefix": ""}}
PROVIDERS = {
    "claims": {
        "claimMappings": {"username": {"claim": "sub", "prefix": "u:"}, "groups": {"claim": "groups", "prefix": "g:"}}
    },
    "email": {
        "issuer": {"audiences": ["knarr", "second"], "audienceMatchPolicy": "MatchAny"},
        "claimMappings": {
            "username": {"claim": "email", "prefix": ""},
            "groups": {"claim": "groups", "prefix": ""},
            "uid": {"claim": "sub"},
        },
    },
    "rules": {
        "claimValidationRules": [
            {"claim": "team", "requiredValue": "a"},
            {"expression": "claims.exp - claims.iat <= 7200.0", "message": "too long"},
        ],
        "claimMappings": BY_SUBJECT | {"extra": [{"key": "example.com/x", "valueExpression": "claims.?x.orValue('')"}]},
        "userValidationRules": [
            {"expression": "!user.username.startsWith('system:') && size(user.groups) == 0 && user.uid == ''"},
            {"expression": "!('no' in user.extra[?'example.com/x'].orValue([]))"},
        ],
    },
    "cel": {
        "claimMappings": {
            "username": {"expression": "claims.?name.orValue(claims.sub)"},
            "groups": {"expression": "has(claims.r) ? claims.r.split(',').map(r, r) : claims.?groups.orValue(null)"},
            "uid": {"expression": "has(claims.a) ? claims.a.b__dot__c : has(claims.n) ? string(claims.n / 2.0) : ''"},
        }
    },
}


def configuration(provider: Provider) -> dict:
    def entry(name: str, given: dict) -> dict:
        issuer = {
            "url": f"{provider.url}/{name}",
            "audiences": ["knarr"],
            "certificateAuthority": provider.ca.read_text(),
        }
        if name == "cel":
            issuer["discoveryURL"] = f"{provider.url}/cel/elsewhere"
        return given | {"issuer": issuer | given.get("issuer", {})}

    conditions = [{"path": path} for path in ("/readyz", "/ca.crt", "/metrics", "/openid/v1/jwks")]
    anonymous = {"enabled": True, "conditions": conditions}
    return HEAD | {"jwt": [entry(*each) for each in PROVIDERS.items()], "anonymous": anonymous}


def user(name: str, *groups: str, **more) -> dict:
    return {"username": name, "groups": [*groups, EVERYBODY], **more}


PLAIN, MAIL, TEAM = user("u:42"), {"email": "a@example.com"}, {"team": "a"}
# issuer, claims, key and header, the user or None
TOKENS = [
    ("claims", {}, {}, PLAIN),
    *(("claims", {}, {"alg": name}, PLAIN) for name in ("RS384", "RS512", "PS256", "PS384", "PS512")),
    ("claims", {}, {"key": "p256"}, PLAIN),
    ("claims", {}, {"key": "p384"}, PLAIN),
    ("claims", {}, {"kid": ABSENT}, PLAIN),
    ("claims", {}, {"key": "unknown", "kid": "p256"}, None),
    ("claims", {}, {"alg": "none"}, None),
    ("claims", {}, {"alg": "HS256"}, None),
    ("claims", {}, {"crit": ["x"], "x": 1}, None),
    ("claims", {}, {"b64": False}, None),
    *(("claims", more, {}, None) for more in ({"exp": 1e30}, {"AUD": 1}, {"EXP": "soon"}, {"nonce": 1})),
    ("other", {}, {}, None),
    ("claims/", {}, {}, None),
    ("claims", {"aud": ["x", "knarr"]}, {}, PLAIN),
    *(("claims", {"aud": value}, {}, None) for value in ("second", "", [], ABSENT, 1, ["knarr", 1])),
    *(("claims", {"exp": value}, {}, None) for value in (lambda now: now - 2, ABSENT, None, "soon", True)),
    ("claims", {"exp": lambda now: now + 3600.5}, {}, PLAIN),
    ("claims", {"exp": lambda now: str(now + 3600)}, {}, PLAIN),
    ("claims", {"nbf": lambda now: now + 50}, {}, PLAIN),
    ("claims", {"nbf": lambda now: now + 3000}, {}, None),
    ("claims", {"iat": lambda now: now + 3000}, {}, PLAIN),
    ("claims", {"iat": "today"}, {}, None),
    ("claims", {"sub": ABSENT}, {}, None),
    ("claims", {"sub": 42}, {}, None),
    ("claims", {"sub": "zoë"}, {}, user("u:zoë")),
    ("claims", {"jti": "1"}, {}, user("u:42", extra={CREDENTIAL: ["JTI=1"]})),
    ("claims", {"groups": ["a", "system:masters"]}, {}, user("u:42", "g:a", "g:system:masters")),
    ("claims", {"groups": "a"}, {}, user("u:42", "g:a")),
    ("claims", {"groups": None}, {}, PLAIN),
    *(("claims", {"groups": value}, {}, None) for value in (1, [1], {"a": "b"})),
    ("claims", {"email_verified": False}, {}, PLAIN),
    ("email", MAIL, {}, user("a@example.com", uid="42")),
    ("email", MAIL | {"aud": "second", "email_verified": True}, {}, user("a@example.com", uid="42")),
    ("email", MAIL | {"groups": [EVERYBODY]}, {}, user("a@example.com", uid="42")),
    *(("email", MAIL | {"email_verified": value}, {}, None) for value in (False, "true", None, 1)),
    ("email", MAIL | {"sub": ABSENT}, {}, None),
    ("email", {}, {}, None),
    ("rules", TEAM, {}, user("42")),
    ("rules", TEAM | {"x": ["1", ""]}, {}, user("42", extra={"example.com/x": ["1"]})),
    *(("rules", {"team": value}, {}, None) for value in ("b", ["a"], ABSENT)),
    ("rules", TEAM | {"exp": lambda now: now + 9000}, {}, None),
    ("rules", TEAM | {"iat": ABSENT}, {}, None),
    ("rules", TEAM | {"sub": "system:admin"}, {}, None),
    ("rules", TEAM | {"x": "no"}, {}, None),
    ("rules", TEAM | {"x": 1}, {}, None),
    ("cel", {"name": "ann", "r": "a,,b"}, {}, user("ann", "a", "b")),
    ("cel", {"groups": ["a", ""]}, {}, user("42", "a")),
    ("cel", {"groups": ""}, {}, user("42")),
    ("cel", {"a": {"b.c": "7"}}, {}, user("42", uid="7")),
    ("cel", {"n": 3}, {}, user("42", uid="1.5")),
    *(("cel", claims, {}, None) for claims in ({"name": ""}, {"name": 1}, {"groups": [1]}, {"a": {}})),
]


def changed(path: str, value: object) -> dict:
    """A small valid file, with one field set or removed."""
    entry = {"issuer": {"url": "https://127.0.0.1:1", "audiences": ["knarr"]}, "claimMappings": BY_SUBJECT}
    file = part = copy.deepcopy(HEAD | {"jwt": [entry]})
    *parents, last = (path if path.startswith(("anonymous", "apiVersion")) else f"jwt.0.{path}").split(".")
    for step in parents:
        part = part[int(step)] if step.isdigit() else part.setdefault(step, {})
    part.pop(last) if value is ABSENT else part.update({last: value})
    return file


def extra(*keys: str, expression: str = "claims.sub") -> list[dict]:
    return [{"key": key, "valueExpression": expression} for key in keys]


# the field, its value, and a part of knarr's message; "" for a valid file
FILES = [
    ("apiVersion", "apiserver.config.k8s.io/v1beta1", ""),
    ("issuer.url", "https://127.0.0.1:1/realms/a/", ""),
    ("issuer.url", "http://127.0.0.1:1", "issuer.url: must be an https URL"),
    ("issuer.url", "https://a@127.0.0.1:1", "username or password"),
    ("issuer.url", "https://127.0.0.1:1?a", "query"),
    ("issuer.url", "https://127.0.0.1:1#a", "fragment"),
    ("issuer.url", "https://127.0.0.1:x", "is not a URL"),
    ("issuer.url", "https://kubernetes.default.svc.cluster.local", "the cluster's own tokens"),
    ("issuer.url", ABSENT, "issuer.url: is required"),
    ("issuer.URL", "https://127.0.0.1:1", "unknown field"),
    ("issuer.discoveryURL", "https://127.0.0.1:1/", "must be different"),
    ("issuer.discoveryURL", "http://127.0.0.1:2", "discoveryURL: must be an https URL"),
    ("issuer.audiences", [], "audiences: is required"),
    ("issuer.audiences", [""], "audiences[0]: must not be empty"),
    ("issuer.audiences", ["a", "b"], "must be MatchAny"),
    ("issuer.audienceMatchPolicy", "MatchAll", "must be one of"),
    ("issuer.certificateAuthority", "/etc/ca.crt", "issuer.certificateAuthority: "),
    ("claimMappings.username", {"claim": "sub"}, "prefix: is required"),
    ("claimMappings.username", {}, "claim or expression is required"),
    ("claimMappings.username", {"claim": "sub", "expression": "claims.sub"}, "cannot both be set"),
    ("claimMappings.username", {"expression": "claims.sub", "prefix": ""}, "cannot be combined"),
    ("claimMappings.username", {"expression": "claims."}, "username.expression: compilation failed"),
    ("claimMappings.username", {"expression": "user.username"}, "undeclared reference to 'user'"),
    ("claimMappings.username", {"expression": "claims.email"}, "claims.email_verified"),
    (
        "claimMappings.username",
        {"expression": "claims.?email.orValue('claims.email_verified')"},
        "claims.email_verified",
    ),
    ("claimMappings.username", {"expression": "claims.email_verified ? claims.email : ''"}, ""),
    ("claimMappings.username", {"expression": "claims.emails[0] + 'claims.email'"}, ""),
    ("claimMappings.groups", {"claim": "groups"}, "groups.prefix: is required"),
    ("claimMappings.uid", {"claim": "sub", "expression": "claims.sub"}, "cannot both be set"),
    ("claimMappings.extra", extra("example.com/a/b"), ""),
    ("claimMappings.extra", extra("team"), "extra[0].key: must be a domain and a path"),
    ("claimMappings.extra", extra("example.com/A"), "lower case"),
    ("claimMappings.extra", extra("authentication.kubernetes.io/pod-uid"), "reserved"),
    ("claimMappings.extra", extra("a.com/b", "a.com/b"), "extra[1].key: "),
    ("claimMappings.extra", extra("a.com/b", expression="("), "extra[0].valueExpression: compilation failed"),
    ("claimValidationRules", [{"claim": "a"}], ""),
    ("claimValidationRules", [{}], "claim or expression is required"),
    ("claimValidationRules", [{"claim": "a", "message": "b"}], "message: cannot be combined"),
    ("claimValidationRules", [{"expression": "true", "requiredValue": "b"}], "requiredValue: cannot be combined"),
    ("claimValidationRules", [{"claim": "a"}, {"claim": "a"}], "given twice"),
    ("claimValidationRules", [{"expression": "claims.admin"}], "must evaluate to bool"),
    ("userValidationRules", [{"expression": "user.name == 'a'"}], "undefined field 'name'"),
    ("userValidationRules", [{"expression": "claims.sub == 'a'"}], "undeclared reference to 'claims'"),
    ("userValidationRules", [{"expression": "true"}, {"expression": "true"}], "given twice"),
    ("anonymous", {"enabled": True}, ""),
    ("anonymous", {"enabled": False, "conditions": [{"path": "/readyz"}]}, "must be true"),
]
# Valid in Kubernetes, but knarr could not obey them.
UNSUPPORTED_FILES = [
    ("issuer.egressSelectorType", "cluster", "is not supported"),
    ("anonymous", {"enabled": False}, "anonymous.enabled: must be true"),
    ("anonymous", {"enabled": True, "conditions": [{"path": "/livez"}]}, "must include the path /readyz"),
]


def whoami(server, token: str) -> dict | None:
    """server: has `http`, like a Cluster."""
    path, review = "/apis/authentication.k8s.io/v1/selfsubjectreviews", {"kind": "SelfSubjectReview"}
    review["apiVersion"] = "authentication.k8s.io/v1"
    code, response = server.http("POST", path, review, user=None, headers={"Authorization": f"Bearer {token}"})
    assert code in (201, 401), response
    return response["status"]["userInfo"] if code == 201 else None


def review(server, token: str, *audiences: str) -> dict:
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview"}
    body["spec"] = {"token": token, "audiences": audiences}
    code, response = server.http("POST", "/apis/authentication.k8s.io/v1/tokenreviews", body)
    assert code == 201, response
    return response["status"]


def check_tokens(server, provider: Provider) -> None:
    found = [whoami(server, provider.token(issuer, claims, **header)) for issuer, claims, header, _ in TOKENS]
    wrong = [(case, result) for case, result in zip(TOKENS, found, strict=True) if result != case[3]]
    assert not wrong, wrong


def check_reviews(server, provider: Provider) -> None:
    own, token = "https://kubernetes.default.svc.cluster.local", provider.token("claims")
    good = {"authenticated": True, "user": PLAIN, "audiences": [own]}
    assert review(server, token) == review(server, token, "vault", own) == good
    assert review(server, token, "knarr") == {"user": {}, "error": "invalid bearer token"}
    expired = review(server, provider.token("claims", {"exp": 1}))
    assert "authenticated" not in expired and expired["error"].startswith("[invalid bearer token, oidc: verify token: ")
    assert "token is expired" in expired["error"]


def check_anonymous(server) -> None:
    def codes() -> list[int]:
        paths = ("/readyz", "/readyz/ping", "/version", "/api", "/metrics", "/openid/v1/jwks")
        return [server.http("GET", path, user=None, accept="*/*")[0] for path in paths]

    assert codes() == [200, 401, 401, 401, 403, 403]
    group = "rbac.authorization.k8s.io"
    binding = {
        "metadata": {"name": "public-keys"},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "system:service-account-issuer-discovery"},
        "subjects": [{"apiGroup": group, "kind": "Group", "name": "system:unauthenticated"}],
    }
    assert server.http("POST", f"/apis/{group}/v1/clusterrolebindings", binding)[0] == 201
    eventually(lambda: codes() == [200, 401, 401, 401, 403, 200])
