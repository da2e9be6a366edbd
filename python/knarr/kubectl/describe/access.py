"""Describes ServiceAccounts, roles, bindings and certificate signing requests."""

from binascii import a2b_base64
from collections.abc import Iterator, Sequence
from typing import Any

lazy from cryptography import x509

from knarr.kits.text.gofmt import format_value
from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, write_header
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import duration, format_labels, format_local_time
from knarr.kubectl.errors import as_command_error
from knarr.kubectl.session import Object


@describes("", "ServiceAccount")
def describe_service_account(subject: Subject, text: Text) -> None:
    write_header(subject, text)
    text.field("Image pull secrets", *(each["name"] for each in subject.item.get("imagePullSecrets") or []))


# ---- roles ----


@describes("rbac.authorization.k8s.io", "Role", events=None)
@describes("rbac.authorization.k8s.io", "ClusterRole", events=None)
def describe_role(subject: Subject, text: Text) -> None:
    write_header(subject, text, with_namespace=False)
    rules = text.section("PolicyRule")
    rules.table(
        ("Resources", "Non-Resource URLs", "Resource Names", "Verbs"), policy_rule_rows(subject.item.get("rules") or ())
    )


Row = tuple[str, list[str], list[str], list[str]]


def policy_rule_rows(rules: Sequence[Object]) -> list[Row]:
    """RBAC rules in kubectl's columns: a resource such as `deployments.apps/scale`, URLs, names, verbs. Every resource
    and every URL has its own row.

    Source: kubectl `pkg/util/rbac/rbac.go`.
    """
    verbs: dict[tuple[str, str, str | None], list[str]] = {}
    urls: list[tuple[str, str]] = []
    for rule in rules:
        for key in _expand_resources(rule):
            known = verbs.setdefault(key, [])
            known += [verb for verb in dict.fromkeys(rule["verbs"]) if verb not in known]
        urls += [(url, verb) for url in rule.get("nonResourceURLs") or [] for verb in rule["verbs"]]
    found: list[tuple[list[Any], Row]] = [
        ([each, [group], [resource], names, []], (_qualified_resource(group, resource), [], names, each))
        for (group, resource, name), each in verbs.items()
        for names in [[] if name is None else [name]]
    ]
    found += [([[verb], [], [], [], [url]], ("", [url], [], [verb])) for url, verb in urls]
    # kubectl sorts rules by the string that Go prints for them. `pair[0]` has a rule's fields in the printed order.
    return [row for _, row in sorted(found, key=lambda pair: format_value(pair[0]))]


def _expand_resources(rule: Object) -> Iterator[tuple[str, str, str | None]]:
    for group in rule.get("apiGroups") or []:
        for resource in rule.get("resources") or []:
            for name in rule.get("resourceNames") or [None]:
                yield group, resource, name


def _qualified_resource(group: str, resource: str) -> str:
    plural, slash, subresource = resource.partition("/")
    return f"{plural}.{group}{slash}{subresource}" if group else resource


@describes("rbac.authorization.k8s.io", "RoleBinding", events=None)
@describes("rbac.authorization.k8s.io", "ClusterRoleBinding", events=None)
def describe_binding(subject: Subject, text: Text) -> None:
    write_header(subject, text, with_namespace=False)
    bound = text.section("Role")
    bound.field("Kind", subject.item["roleRef"]["kind"])
    bound.field("Name", subject.item["roleRef"]["name"])
    names = ("Kind", "Name", "Namespace")
    subjects = subject.item.get("subjects") or []
    text.section("Subjects").table(names, ([each.get(name.lower(), "") for name in names] for each in subjects))


# ---- certificates ----


@describes("certificates.k8s.io", "CertificateSigningRequest")
def describe_signing_request(subject: Subject, text: Text) -> None:
    spec = subject.spec
    with as_command_error(ValueError, "Error parsing CSR: "):
        request = x509.load_pem_x509_csr(a2b_base64(spec["request"]))
    text.field("Name", subject.name)
    text.field("Labels", format_labels(subject.meta.get("labels")))
    text.field("Annotations", format_labels(subject.meta.get("annotations")))
    text.field("CreationTimestamp", format_local_time(subject.meta["creationTimestamp"]))
    text.field("Requesting User", spec.get("username", ""))
    text.optional("Signer", spec.get("signerName"))
    if "expirationSeconds" in spec:
        text.field("Requested Duration", duration(spec["expirationSeconds"]))
    text.field("Status", _format_csr_status(subject.status))

    def write_values(title: str, values: Sequence[str]) -> None:
        for at, value in enumerate(values):
            text.row("", "" if at else f"{title}:", value)

    def subject_values(kind: x509.ObjectIdentifier) -> list[str]:
        return [str(each.value) for each in request.subject.get_attributes_for_oid(kind)]

    text.row("Subject:")
    names = x509.NameOID
    write_values("Common Name", subject_values(names.COMMON_NAME)[-1:] or [""])
    write_values("Serial Number", subject_values(names.SERIAL_NUMBER)[-1:] or [""])
    write_values("Organization", subject_values(names.ORGANIZATION_NAME))
    write_values("Organizational Unit", subject_values(names.ORGANIZATIONAL_UNIT_NAME))
    write_values("Country", subject_values(names.COUNTRY_NAME))
    write_values("Locality", subject_values(names.LOCALITY_NAME))
    write_values("Province", subject_values(names.STATE_OR_PROVINCE_NAME))
    write_values("StreetAddress", subject_values(names.STREET_ADDRESS))
    write_values("PostalCode", subject_values(names.POSTAL_CODE))
    try:
        others = request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return
    text.row("Subject Alternative Names:")
    write_values("DNS Names", others.get_values_for_type(x509.DNSName))
    write_values("Email Addresses", others.get_values_for_type(x509.RFC822Name))
    write_values("URIs", others.get_values_for_type(x509.UniformResourceIdentifier))
    write_values("IP Addresses", [str(address) for address in others.get_values_for_type(x509.IPAddress)])


def _format_csr_status(status: Object) -> str:
    found = {each["type"] for each in status.get("conditions") or []}
    text = "Denied" if "Denied" in found else "Approved" if "Approved" in found else "Pending"
    return text + (",Failed" if "Failed" in found else "") + (",Issued" if status.get("certificate") else "")
