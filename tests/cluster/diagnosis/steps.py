"""What the tests do with a cluster."""

from dataclasses import replace
from functools import partial

from knarr import Client
from knarr.client import Forbidden, load_kubeconfig

from tests.cluster.diagnosis.manifests import item
from tests.support.polling import eventually


def create(client, namespace, *objects, labels=None):
    """A new namespace with these objects. Its ServiceAccount is made here, so that no pod is rejected for its lack."""
    client.apply(item("v1", "Namespace", namespace, metadata={"labels": labels or {}}))
    client.apply([item("v1", "ServiceAccount", "default"), *objects], namespace=namespace)


def explained(client, namespace, target, reasons, *texts, status="unhealthy", hidden=False):
    """Waits until the findings have exactly these reasons, and the output has these texts. status "": any.
    hidden: something may be unreadable."""

    def check():
        diagnosis = client.why(target, namespace=namespace)
        text = str(diagnosis)
        assert sorted(each.reason for each in diagnosis.findings) == sorted(reasons.split()), text
        assert status in ("", diagnosis.status), text
        assert not [each for each in texts if each not in text], text
        assert hidden or not diagnosis.unchecked, text
        return diagnosis

    diagnosis = eventually(check, step=0.25)
    print(f"\n{diagnosis}\n")
    return diagnosis


partly_explained = partial(explained, hidden=True)


def user_who_reads(client, kubeconfig, *resources):
    """A client that may get and list only these. One of them is pods."""
    name, rbac = "-".join(resources), "rbac.authorization.k8s.io"
    rule = {"apiGroups": ["", "apps"], "resources": list(resources), "verbs": ["get", "list"]}
    role, subjects = {"apiGroup": rbac, "kind": "ClusterRole", "name": name}, [{"kind": "User", "name": name}]
    client.apply(item(f"{rbac}/v1", "ClusterRole", name, rules=[rule]))
    client.apply(item(f"{rbac}/v1", "ClusterRoleBinding", name, roleRef=role, subjects=subjects))
    user = Client.sync(replace(load_kubeconfig(kubeconfig), headers=(("Impersonate-User", name),)))

    def is_authorized():
        try:
            return user.list("pods") is not None
        except Forbidden:
            return False

    eventually(is_authorized)
    return user
