"""What the tests do with a cluster."""

from polling import eventually

from .manifests import item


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
