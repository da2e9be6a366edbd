"""Compares the rules of roles.

Source: component-helpers `auth/rbac/validation`."""

from collections.abc import Iterator, Sequence

from knarr.kits.objects import Object


def uncovered_rules(owned: Sequence[Object], wanted: Sequence[Object]) -> list[Object]:
    """The parts of the wanted rules that the owned rules do not allow.

    Each part has one verb, and one resource or URL.
    """
    parts = (part for rule in wanted for part in _split_rule(rule))
    return [part for part in parts if not any(_rule_covers(rule, part) for rule in owned)]


def _split_rule(rule: Object) -> Iterator[Object]:
    for group in rule.get("apiGroups") or []:
        for resource in rule.get("resources") or []:
            for verb in rule["verbs"]:
                part = {"verbs": [verb], "apiGroups": [group], "resources": [resource]}
                names = rule.get("resourceNames") or []
                yield from [part | {"resourceNames": [name]} for name in names] if names else [part]
    for url in rule.get("nonResourceURLs") or []:
        yield from ({"verbs": [verb], "nonResourceURLs": [url]} for verb in rule["verbs"])


def _rule_covers(rule: Object, part: Object) -> bool:
    """Whether a rule allows one result of `_split_rule`."""
    for name in ("verbs", "apiGroups"):
        owned = rule.get(name) or []
        if "*" not in owned and not set(part.get(name, ())) <= set(owned):
            return False
    names = rule.get("resourceNames") or []
    if names and not (part.get("resourceNames") and set(part["resourceNames"]) <= set(names)):
        return False
    resources, urls = rule.get("resources") or [], rule.get("nonResourceURLs") or []
    return all(_has_resource(resources, each) for each in part.get("resources", ())) and all(
        any(_url_covers(url, each) for url in urls) for each in part.get("nonResourceURLs", ())
    )


def _has_resource(owned: Sequence[str], wanted: str) -> bool:
    _, slash, subresource = wanted.partition("/")
    return "*" in owned or wanted in owned or (bool(slash) and f"*/{subresource}" in owned)


def _url_covers(owned: str, url: str) -> bool:
    return owned == url or (owned.endswith("*") and url.startswith(owned.rstrip("*")))
