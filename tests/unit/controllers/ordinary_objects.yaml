# A small cluster with work for every controller. test_odd_objects.py changes these objects and their dependents.
- {kind: Namespace, metadata: {name: default}}
- kind: Node
  metadata: {name: n1, labels: {kubernetes.io/hostname: n1}, annotations: {knarr.dev/volumes: /v}}
  spec: {taints: [{key: node.kubernetes.io/unreachable, effect: NoExecute}]}
  status: &node
    conditions: [{type: Ready, status: "True", lastHeartbeatTime: "2026-01-01T00:00:00Z"}]
    addresses: [{type: InternalIP, address: 10.0.0.1}]
- {kind: Node, metadata: {name: n2}, spec: {taints: [{key: k, effect: NoExecute}]}, status: *node}
- {kind: Lease, metadata: {name: n1, namespace: kube-node-lease}, spec: {renewTime: "2026-01-01T00:00:00.000000Z"}}
- kind: Deployment
  metadata: {name: web}
  spec: &workload
    selector: &selector {matchLabels: {app: web}}
    template: &template
      metadata: {labels: {app: web}}
      spec:
        containers: &containers
          - {name: c, image: i, ports: [{name: http, containerPort: 80}], resources: {requests: {cpu: 100m}}}
- {kind: DaemonSet, metadata: {name: daemon}, spec: *workload}
- {kind: ReplicationController, metadata: {name: legacy}, spec: {template: *template}}
- kind: StatefulSet
  metadata: {name: db}
  spec:
    selector: *selector
    template: *template
    volumeClaimTemplates:
      - metadata: {name: data, annotations: {volume.kubernetes.io/selected-node: n1}}
        spec: &claim {accessModes: [ReadWriteOnce], storageClassName: local, resources: {requests: {storage: 1Gi}}}
- {kind: StatefulSet, metadata: {name: parallel}, spec: {selector: *selector, template: *template, podManagementPolicy: Parallel}}
- kind: Job
  metadata: {name: indexed}
  spec:
    completionMode: Indexed
    completions: 2
    ttlSecondsAfterFinished: 60
    activeDeadlineSeconds: 600
    manualSelector: true
    selector: {matchLabels: {app: job}}
    template: &once {metadata: {labels: {app: job}}, spec: {containers: *containers, restartPolicy: Never}}
- {kind: Job, metadata: {name: plain}, spec: {manualSelector: true, selector: {matchLabels: {app: job}}, template: *once}}
- {kind: CronJob, metadata: {name: cron}, spec: {schedule: "*/5 * * * *", jobTemplate: {spec: {template: *once}}}}
- kind: Pod
  metadata: {name: alone}
  spec:
    nodeName: n2
    containers: *containers
    tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 60}]
    volumes: [{name: v, ephemeral: {volumeClaimTemplate: {spec: *claim}}}]
- {kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80, targetPort: http}]}}
- {kind: Service, metadata: {name: manual}, spec: {ports: [{port: 80}]}}
- {kind: Endpoints, metadata: {name: manual}, subsets: [{addresses: [{ip: 10.1.0.1}], ports: [{port: 80}]}]}
- {kind: ServiceCIDR, metadata: {name: more}, spec: {cidrs: [10.96.0.0/16]}}
- {kind: PodDisruptionBudget, metadata: {name: web}, spec: {selector: *selector, maxUnavailable: 50%}}
- kind: HorizontalPodAutoscaler
  metadata: {name: web}
  spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, maxReplicas: 5, behavior: {}}
- {kind: StorageClass, metadata: {name: local}, provisioner: knarr.dev/local-path, volumeBindingMode: WaitForFirstConsumer}
- {kind: VolumeAttributesClass, metadata: {name: gold}, driverName: d, parameters: {a: b}}
- kind: PersistentVolume
  metadata: {name: free}
  spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Mi}, storageClassName: local, hostPath: {path: /d}}
- kind: Secret
  metadata: {name: token, annotations: {kubernetes.io/service-account.name: default}}
  type: kubernetes.io/service-account-token
- {kind: ClusterRole, metadata: {name: all}, aggregationRule: {clusterRoleSelectors: [*selector]}}
- {kind: ClusterRole, metadata: {name: part, labels: {app: web}}, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
- {kind: FlowSchema, metadata: {name: flow}, spec: {priorityLevelConfiguration: {name: level}}}
