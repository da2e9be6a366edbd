"""Which host names an Ingress serves as a whole. A second Ingress for such a name would compete for its requests."""

from typing import Final

from knarr.kits.objects import Object, at

PATH: Final = "/knarr/v1/served-hosts"


def served_hosts(ingress: Object) -> set[str]:
    """The host names for which an Ingress has the path `/`."""
    return {
        rule["host"]
        for rule in at(ingress, "spec", "rules") or ()
        if rule.get("host") and any(each.get("path", "/") == "/" for each in at(rule, "http", "paths") or ())
    }
