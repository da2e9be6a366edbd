"""CSIDriver: the requirements and capabilities of a storage driver."""

from knarr.api._shared.shorthands import if_present, unless_unchanged
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to, steps
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    between,
    fail,
    immutable,
    is_set,
    is_unset,
    meta_create,
    meta_update,
    native,
    one_of_pointer,
    ratchet,
    required,
    unique,
    when,
)

_FS_GROUP_POLICIES = ("File", "None", "ReadWriteOnceWithFSType")

SPEC = TypeRules(
    "CSIDriverSpec",
    type="io.k8s.api.storage.v1.CSIDriverSpec",
    defaults=(
        set_to("attachRequired", True),
        set_to("podInfoOnMount", False),
        set_to("storageCapacity", False),
        set_to("fsGroupPolicy", "ReadWriteOnceWithFSType"),
        set_to("volumeLifecycleModes", ["Persistent"], zero=True),
        set_to("requiresRepublish", False),
        set_to("seLinuxMount", False),
        set_to("preventPodSchedulingIfMissing", False),
    ),
    rules=(
        at("attachRequired", required(pointer=True), report="attachedRequired"),
        at("podInfoOnMount", required(pointer=True)),
        at("storageCapacity", required(pointer=True)),
        at("fsGroupPolicy", one_of_pointer(*_FS_GROUP_POLICIES)),
        at(
            "tokenRequests",
            at(
                "[*].expirationSeconds",
                between(600, detail="may not specify a duration less than 10 minutes"),
                between(high=2**32, detail="may not specify a duration larger than 2^32 seconds"),
            ),
            unique("audience", report="audience"),
        ),
        at("volumeLifecycleModes", native("lifecycleModes")),
        at("seLinuxMount", required(pointer=True)),
        at("nodeAllocatableUpdatePeriodSeconds", between(10, detail="must be greater than or equal to 10 seconds")),
        when(
            is_unset("tokenRequests"),
            if_present(
                "serviceAccountTokenInSecrets",
                fail("invalid", "serviceAccountTokenInSecrets is set but no tokenRequests are specified"),
            ),
        ),
    ),
)

_TOKEN_WARNING = when(
    all_of(is_set("spec.tokenRequests"), is_unset("spec.serviceAccountTokenInSecrets", pointer=True)),
    fail(
        "invalid",
        "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent "
        "possible logging of tokens in volume attributes",
    ),
)

KIND = Kind(
    group="storage.k8s.io",
    version="v1",
    kind="CSIDriver",
    types=(SPEC,),
    create=(meta_create(namespaced=False), at("spec", apply("CSIDriverSpec"))),
    update=(
        meta_update(),
        ratchet(at("spec", apply("CSIDriverSpec"))),
        at("spec.attachRequired", immutable(), report="attachedRequired"),
        at("spec.volumeLifecycleModes", immutable()),
    ),
    warnings=(unless_unchanged("spec.tokenRequests", _TOKEN_WARNING),),
    generation=("spec",),
    prepare_create=(steps.clear("metadata.generation"),),
    unconditional_update=False,
    returns_deleted=True,
    columns=(
        NAME,
        Column("AttachRequired", path="spec.attachRequired", type="boolean"),
        Column("PodInfoOnMount", path="spec.podInfoOnMount", cell="boolean", type="boolean"),
        Column("StorageCapacity", path="spec.storageCapacity", cell="boolean", type="boolean"),
        Column("TokenRequests", of="spec.tokenRequests", cell="csidriver.tokens"),
        Column("RequiresRepublish", path="spec.requiresRepublish", cell="boolean", type="boolean"),
        Column("Modes", path="spec.volumeLifecycleModes", cell="texts"),
        AGE,
    ),
)
