"""Short forms of the objects that the cases are made of."""

IMAGE = "knarr.dev/busybox:1"
SLEEP = "exec sleep 3600"


def item(api_version, kind, name, spec=None, metadata=None, **fields):
    found = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}
    return found if spec is None else found | {"spec": spec}


def container(script=SLEEP, name="app", **fields):
    return {"name": name, "image": IMAGE, "command": ["sh", "-c", script], **fields}


def pod_spec(app=None, **fields):
    return {"containers": [app or container()], "terminationGracePeriodSeconds": 0, **fields}


def pod(app=None, name="web", metadata=None, **fields):
    return item("v1", "Pod", name, pod_spec(app, **fields), {"labels": {"app": name}, **(metadata or {})})


def template(name, app=None, **fields):
    return {"metadata": {"labels": {"app": name}}, "spec": pod_spec(app, **fields)}


def workload(kind, app=None, name="web", replicas=1, spec=None, **fields):
    own = {"selector": {"matchLabels": {"app": name}}, "template": template(name, app, **fields), **(spec or {})}
    return item("apps/v1", kind, name, own if kind == "DaemonSet" else own | {"replicas": replicas})


def deployment(app=None, **options):
    return workload("Deployment", app, **options)


def job_spec(script, restart="Never", **spec):
    return {"template": template("work", container(script), restartPolicy=restart), "backoffLimit": 0, **spec}


def job(script, **options):
    return item("batch/v1", "Job", "work", job_spec(script, **options))


def cron_job(script, schedule="* * * * *"):
    return item("batch/v1", "CronJob", "work", {"schedule": schedule, "jobTemplate": {"spec": job_spec(script)}})


def service(selects="web", target=8080, name="web", port=80, **spec):
    return item(
        "v1", "Service", name, {"selector": {"app": selects}, "ports": [{"port": port, "targetPort": target}], **spec}
    )


def ingress(backend, port=80):
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": backend, "port": {"number": port}}}}
    return item("networking.k8s.io/v1", "Ingress", "web", {"rules": [{"host": "shop.test", "http": {"paths": [path]}}]})


def claim(storage_class):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    return item("v1", "PersistentVolumeClaim", "data", spec | {"storageClassName": storage_class})


def autoscaler(target):
    metric = {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}
    spec = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": target}, "maxReplicas": 3}
    return item(
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        "web",
        spec | {"metrics": [{"type": "Resource", "resource": metric}]},
    )


def webhook(namespace):
    """It is called for the new pods of one namespace, at the Service `hook` there."""
    hook = {
        "name": f"{namespace}.example.com",
        "clientConfig": {"service": {"namespace": namespace, "name": "hook"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "timeoutSeconds": 1,
    }
    return item("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", namespace, webhooks=[hook])


def mounting(volume, **fields):
    """The keyword arguments of a pod that mounts this volume."""
    app = container(volumeMounts=[{"name": "files", "mountPath": "/files"}], **fields)
    return {"app": app, "volumes": [{"name": "files", **volume}]}


def probe(script):
    return {"exec": {"command": ["sh", "-c", script]}, "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 1}


def from_secret(name, key):
    return container(env=[{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": name, "key": key}}}])


def requesting(**requests):
    return container(resources={"requests": requests})


WIDGETS = item(
    "apiextensions.k8s.io/v1",
    "CustomResourceDefinition",
    "widgets.example.com",
    {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
)
