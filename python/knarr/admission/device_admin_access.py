"""DeviceAdminAccess: a claim may ask for admin access to devices only if a label on its namespace allows that."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "DeviceAdminAccess",
    order=86,
    resources=frozenset({"resource.k8s.io/resourceclaims", "resource.k8s.io/resourceclaimtemplates"}),
    reads=("namespaces",),
)
