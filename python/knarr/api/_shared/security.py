"""Security contexts of pods and containers, and the profiles they name."""

from knarr.api._shared.shorthands import fail_at, if_present
from knarr.declare import TypeRules
from knarr.declare.json import Node
from knarr.declare.rules import (
    all_of,
    any_of,
    apply,
    at,
    at_most,
    between,
    ends,
    fail,
    first,
    forbidden_pointer,
    is_set,
    is_unset,
    is_value,
    native,
    one_of,
    one_of_pointer,
    required,
    starts,
    text,
    text_pointer,
    unique,
    when,
)

MAX_ID = 2**31 - 1

_PADDED = any_of(*(edge(".", space) for edge in (starts, ends) for space in " \t\r\n"))


def _profile_type_rule(profile: str) -> Node:
    missing = when(is_unset(), fail("required", f"type is required when {profile} is set"))
    return at("type", first(missing, one_of("Localhost", "RuntimeDefault", "Unconfined")))


SECCOMP_PROFILE = TypeRules(
    "SeccompProfile",
    rules=(
        _profile_type_rule("seccompProfile"),
        when(
            is_value("type", "Localhost"),
            when(
                is_unset("localhostProfile", pointer=True),
                fail_at("localhostProfile", "required", "must be set when seccomp type is Localhost"),
                otherwise=[at("localhostProfile", text("localDescendingPath"))],
            ),
            otherwise=[
                when(
                    is_set("localhostProfile", pointer=True),
                    fail("invalid", "can only be set when seccomp type is Localhost", report="localhostProfile"),
                )
            ],
        ),
    ),
)

APPARMOR_PROFILE = TypeRules(
    "AppArmorProfile",
    rules=(
        when(
            is_value("type", "Localhost"),
            at(
                "localhostProfile",
                when(_PADDED, fail("invalid", "must not be padded with whitespace")),
                required("must be set when AppArmor type is Localhost"),
                at_most(4095),
            ),
            otherwise=[
                _profile_type_rule("appArmorProfile"),
                when(
                    all_of(is_value("type", "RuntimeDefault", "Unconfined"), is_set("localhostProfile", pointer=True)),
                    fail_at("localhostProfile", "invalid", "can only be set when AppArmor type is Localhost"),
                ),
            ],
        ),
    ),
)

WINDOWS_OPTIONS = TypeRules(
    "WindowsSecurityContextOptions",
    rules=(
        at("gmsaCredentialSpecName", text_pointer("dns1123Subdomain")),
        at(
            "gmsaCredentialSpec",
            when(is_value(".", ""), fail("invalid", "gmsaCredentialSpec cannot be an empty string")),
            at_most(64 * 1024, invalid="gmsaCredentialSpec size must be under 64 KiB"),
        ),
        at("runAsUserName", native("windowsUserName")),
    ),
)
_WINDOWS_OPTIONS = at("windowsOptions", when(is_set(), apply("WindowsSecurityContextOptions")))

SECURITY_CONTEXT = TypeRules(
    "SecurityContext",
    rules=(
        at("runAsUser", between(0, MAX_ID)),
        at("runAsGroup", between(0, MAX_ID)),
        at("procMount", one_of_pointer("Default", "Unmasked")),
        when(
            # `$$$` is the PodSpec, because the rules nest as PodSpec > Container > SecurityContext.
            all_of(
                is_value("procMount", "Unmasked"),
                any_of(is_unset("$$$.hostUsers", pointer=True), is_value("$$$.hostUsers", True)),
            ),
            fail_at("procMount", "invalid", "`hostUsers` must be false to use `Unmasked`"),
        ),
        if_present("seccompProfile", apply("SeccompProfile")),
        when(
            is_value("allowPrivilegeEscalation", False),
            when(
                is_value("privileged", True),
                native("escalationPrivileged"),
            ),
            when(
                is_set("capabilities.add"),
                native("escalationCapabilities"),
            ),
        ),
        _WINDOWS_OPTIONS,
        if_present("appArmorProfile", apply("AppArmorProfile")),
    ),
    uses=(SECCOMP_PROFILE, APPARMOR_PROFILE, WINDOWS_OPTIONS),
)

POD_SECURITY_CONTEXT = TypeRules(
    "PodSecurityContext",
    rules=(
        at("fsGroup", between(0, MAX_ID)),
        at("runAsUser", between(0, MAX_ID)),
        at("runAsGroup", between(0, MAX_ID)),
        at("supplementalGroups[*]", between(0, MAX_ID)),
        at(
            "sysctls",
            at("[*]", at("name", first(required(), text("sysctl")), native("hostSysctls"))),
            unique("name", report="name"),
        ),
        at("fsGroupChangePolicy", one_of_pointer("Always", "OnRootMismatch")),
        if_present("seccompProfile", apply("SeccompProfile")),
        _WINDOWS_OPTIONS,
        if_present("appArmorProfile", apply("AppArmorProfile")),
        at("supplementalGroupsPolicy", one_of_pointer("Merge", "Strict")),
        at("seLinuxChangePolicy", one_of_pointer("MountOption", "Recursive")),
    ),
    uses=(SECCOMP_PROFILE, APPARMOR_PROFILE, WINDOWS_OPTIONS),
)


def _forbid_on_windows(*fields: str) -> list[Node]:
    return [at(field, forbidden_pointer("cannot be set for a windows pod")) for field in fields]


def in_containers(*rules: Node) -> list[Node]:
    """Apply rules to every init, main and ephemeral container of a PodSpec."""
    return [at(f"{field}[*]", *rules) for field in ("initContainers", "containers", "ephemeralContainers")]


_NOT_FOR_LINUX = at(
    "securityContext.windowsOptions", forbidden_pointer("windows options cannot be set for a linux pod")
)
_COMMON_FIELDS = ("appArmorProfile", "runAsGroup", "runAsUser", "seLinuxOptions", "seccompProfile")
_POD_FIELDS = (
    "fsGroup",
    "fsGroupChangePolicy",
    "seLinuxChangePolicy",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "sysctls",
)
_CONTAINER_FIELDS = ("allowPrivilegeEscalation", "capabilities", "privileged", "procMount", "readOnlyRootFilesystem")

#: If `os.name` is set, forbids the fields that only the other operating system supports.
OPERATING_SYSTEM = TypeRules(
    "PodSpec.os",
    rules=(
        at("os", native("osName")),
        when(is_value("os.name", "linux"), _NOT_FOR_LINUX, *in_containers(_NOT_FOR_LINUX)),
        when(
            is_value("os.name", "windows"),
            at("securityContext", *_forbid_on_windows(*_COMMON_FIELDS, *_POD_FIELDS)),
            *_forbid_on_windows("hostUsers", "hostPID", "hostIPC", "shareProcessNamespace"),
            *in_containers(at("securityContext", apply("SecurityContext.windows"))),
        ),
    ),
    uses=(TypeRules("SecurityContext.windows", rules=_forbid_on_windows(*_COMMON_FIELDS, *_CONTAINER_FIELDS)),),
)
