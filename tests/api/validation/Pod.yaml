# Valid pods, whose fields mutations.py changes.
path: /api/v1/namespaces/{namespace}/pods
base:
  metadata: {name: example}
  # No scheduler may write the status meanwhile.
  spec: {schedulerName: none, automountServiceAccountToken: false, containers: [{name: c, image: "web:1"}]}
shared:
  - &required {nodeSelectorTerms: [{matchExpressions: [{key: {try: [zone, beta.kubernetes.io/os]}, operator: {try: [In, NotIn, Exists, DoesNotExist, Gt, Lt]}, values: [a]}], matchFields: [{key: metadata.name, operator: {try: [In, Exists]}, values: [n1]}]}]}
  - &selector {matchLabels: {app: a}, matchExpressions: [{key: {try: [tier, version]}, operator: {try: [In, Exists]}, values: [b]}]}
  - &mountable {spec: {volumes: [{name: v, emptyDir: {}}, {name: disk, persistentVolumeClaim: {claimName: disk}}]}}
  - &resources {limits: {cpu: "2", memory: 1Gi}, requests: {cpu: "1", memory: 1Gi}}
  - &linux {runAsUser: 1, runAsGroup: 1, runAsNonRoot: true, seLinuxOptions: {level: s0}, seccompProfile: {type: RuntimeDefault}, appArmorProfile: {type: RuntimeDefault}}
create:
  spec:
    metadata: {name: {try: [example, a.b]}, labels: {app: a}}
    spec:
      restartPolicy: {try: [Always, Never, OnFailure]}
      terminationGracePeriodSeconds: 5
      activeDeadlineSeconds: 60
      nodeSelector: {zone: a}
      serviceAccountName: default
      serviceAccount: default
      imagePullSecrets: [{name: registry}]
      hostname: h
      subdomain: s
      hostAliases: [{ip: 192.0.2.1, hostnames: [a.example]}]
      readinessGates: [{conditionType: example.com/ready}]
      schedulingGates: [{name: example.com/wait}]
      os: {name: {try: [linux, windows]}}
  dns:
    spec:
      dnsPolicy: {try: [None, Default]}
      dnsConfig: {nameservers: [{try: [192.0.2.1, "::ffff:192.0.2.1"]}, 192.0.2.2, 192.0.2.3], searches: [{try: [a.example., ., _a.example, a..]}], options: [{name: ndots, value: "1"}]}
  container:
    spec:
      containers:
        - name: c
          image: {try: ["web:1", web, "web:latest", " web", "localhost:5000/web", "Web:latest", "web@sha256:0"]}
          ports: [{name: {try: [http, "80", a--b, a-very-long-port-name]}, containerPort: 80, hostPort: 8080, hostIP: 192.0.2.1, protocol: {try: [TCP, SCTP]}}]
          resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]
  restart rules:
    spec:
      containers: [{restartPolicy: {try: [Never, Always, OnFailure]}, restartPolicyRules: [{action: {try: [Restart, RestartAllContainers]}, exitCodes: {operator: {try: [In, NotIn]}, values: [1]}}]}]
      initContainers:
        - {name: i, image: "web:1", restartPolicy: {try: [Never, Always]}, restartPolicyRules: [{action: Restart, exitCodes: {operator: In}}], resizePolicy: [{resourceName: cpu, restartPolicy: {try: [NotRequired, RestartContainer]}}]}
  host name:
    spec: {hostnameOverride: {try: [a.example, LONG]}, setHostnameAsFQDN: false, hostNetwork: false}
  env file:
    fixed: *mountable
    spec: {containers: [{env: [{name: A, valueFrom: {fileKeyRef: {volumeName: {try: [v, disk]}, path: p, key: {try: [k, a=b]}}}}]}]}
  resize policy without restarts:
    fixed: {spec: {restartPolicy: Never}}
    spec: {containers: [{resizePolicy: [{resourceName: memory, restartPolicy: {try: [NotRequired, RestartContainer]}}]}]}
  environment:
    spec:
      containers:
        - env:
            - {name: {try: [A, 1 a, a=b]}, value: a}
            - {name: B, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: {try: [metadata.name, metadata.labels, "metadata.labels['a b']", "metadata.annotations['A/B']", "spec.nodeName['a']", status.phase, spec.host, status.podIPs]}}}}
            - {name: C, valueFrom: {resourceFieldRef: {containerName: c, resource: {try: [limits.cpu, limits.memory, requests.ephemeral-storage, limits.hugepages-2Mi, other.cpu]}, divisor: 1m}}}
            - {name: D, valueFrom: {configMapKeyRef: {name: m, key: k}}}
            - {name: E, valueFrom: {secretKeyRef: {name: s, key: {try: [k, .., a/b]}}}}
          envFrom: [{prefix: {try: [P_, a=]}, configMapRef: {name: {try: [m, m-]}}}, {secretRef: {name: s}}]
  resources:
    spec:
      containers:
        - resources:
            limits: {try: [{cpu: "2", memory: 1Gi, ephemeral-storage: 1Gi, hugepages-2Mi: 4Mi, example.com/gpu: "1"}, {storage: "1"}, {kubernetes.io/x: "1"}, {requests.a/b: "1"}, {hugepages-x: "1", cpu: "1"}]}
            requests: {cpu: "1", memory: 1Gi, hugepages-2Mi: 4Mi, example.com/gpu: "1"}
  huge pages alone:
    spec: {containers: [{resources: {limits: {hugepages-2Mi: 2Mi, cpu: "1"}}}]}
  pod resources:
    spec:
      resources: {limits: {cpu: {try: ["2", 500m]}, memory: 1Gi, hugepages-2Mi: {try: [4Mi, 2Mi]}}, requests: {cpu: {try: ["2", 500m]}}}
      containers: [{resources: {limits: {cpu: "1", hugepages-2Mi: 4Mi}}}]
  pod requests alone:
    spec:
      resources: {try: [{requests: {cpu: {try: ["1", "8"]}}}, {}]}
      containers: [{resources: *resources}]
      initContainers: [{name: i, image: "web:1", resources: {limits: {cpu: "1", memory: 2Gi}}}]
  claims:
    spec:
      resourceClaims: [{name: a, resourceClaimName: a}, {name: b, resourceClaimTemplateName: {try: [b, null]}}, {try: [{name: d, resourceClaimName: d}, {name: d, resourceClaimName: d, resourceClaimTemplateName: d}]}]
      containers: [{resources: {claims: [{name: a, request: r}, {name: {try: [b, a]}}]}}]
  mounts:
    fixed: *mountable
    spec:
      containers:
        - volumeMounts:
            - {name: {try: [v, disk]}, mountPath: {try: [/v, /dev/disk, /w]}, subPath: s, mountPropagation: {try: [None, Bidirectional, HostToContainer]}, readOnly: true, recursiveReadOnly: {try: [Enabled, Disabled, IfPossible]}}
            - {name: v, mountPath: /w, subPathExpr: $(A)}
          volumeDevices: [{name: {try: [disk, v]}, devicePath: /dev/disk}]
  probes:
    spec:
      containers:
        - livenessProbe: {httpGet: {path: /, port: 80, scheme: HTTPS, httpHeaders: [{name: A, value: b}]}, terminationGracePeriodSeconds: 1}
          readinessProbe: {try: [{tcpSocket: {port: http}, successThreshold: 2}, {exec: {command: [a]}, terminationGracePeriodSeconds: 1}]}
          startupProbe: {grpc: {port: 80, service: s}}
  lifecycle:
    spec: {containers: [{lifecycle: {try: [{postStart: {exec: {command: [a]}}, preStop: {sleep: {seconds: {try: [1, 30, 31]}}}}, {stopSignal: SIGHUP}]}}]}
  init containers:
    spec:
      initContainers:
        - {name: {try: [i, c, side]}, image: {try: ["web:1", "web "]}}
        - name: side
          image: "web:1"
          restartPolicy: {try: [Always, Never]}
          ports: [{containerPort: 80, hostPort: 80}]
          lifecycle: {preStop: {sleep: {seconds: 1}}}
          livenessProbe: {tcpSocket: {port: 1}}
          readinessProbe: {tcpSocket: {port: 1}}
          startupProbe: {tcpSocket: {port: 1}}
  host namespaces:
    spec:
      hostNetwork: true
      hostPID: true
      hostIPC: true
      hostUsers: true
      shareProcessNamespace: false
      containers: [{ports: [{containerPort: 80, hostPort: 80}]}]
      securityContext: {sysctls: [{name: {try: [vm.swappiness, net.core.somaxconn, net/core/somaxconn, kernel.sem, kernel.shm_rmid_forced, kernel.shm_next_id, fs.mqueue.msg_max, fs/mqueue/msg_max]}, value: "1"}]}
  user namespace:
    fixed: *mountable
    spec: {hostUsers: false, containers: [{try: [{securityContext: {procMount: Unmasked}}, {name: c, image: "web:1", volumeDevices: [{name: disk, devicePath: /d}]}]}]}
  pod security:
    spec:
      securityContext:
        <<: *linux
        supplementalGroups: [1]
        supplementalGroupsPolicy: Strict
        fsGroupChangePolicy: Always
        seLinuxChangePolicy: {try: [Recursive, MountOption]}
        seccompProfile: {type: {try: [Localhost, Unconfined]}, localhostProfile: p}
        appArmorProfile: {type: {try: [Localhost, Unconfined]}, localhostProfile: {try: [p, " p", "p\t"]}}
  container security:
    spec: {containers: [{securityContext: {<<: *linux, allowPrivilegeEscalation: false, privileged: false, capabilities: {add: [{try: [NET_ADMIN, CAP_SYS_ADMIN]}], drop: [ALL]}}}]}
  profile annotations:
    metadata:
      annotations:
        seccomp.security.alpha.kubernetes.io/pod: {try: [runtime/default, docker/default, unconfined, localhost/../p]}
        container.seccomp.security.alpha.kubernetes.io/c: {try: [localhost/p, localhost/q, unconfined]}
        container.apparmor.security.beta.kubernetes.io/c: {try: [localhost/p, localhost/q, localhost/, unconfined, runtime/default]}
    spec:
      securityContext: {seccompProfile: {type: {try: [RuntimeDefault, Unconfined]}}, appArmorProfile: {try: [{type: Localhost, localhostProfile: p}, {type: Unconfined}]}}
      containers: [{securityContext: {seccompProfile: {type: Localhost, localhostProfile: p}}}]
  annotations:
    fixed: {spec: {nodeName: n1}}
    metadata: {annotations: {controller.kubernetes.io/pod-deletion-cost: {try: ["1", "+1", "01", "-1", "4294967296"]}, kubernetes.io/config.mirror: m}}
  Linux fields on Windows:
    fixed:
      spec:
        {hostUsers: true, hostPID: true, hostIPC: true, shareProcessNamespace: false, resources: {requests: {cpu: "1"}},
         securityContext: {<<: *linux, fsGroup: 1, fsGroupChangePolicy: Always, sysctls: [{name: a, value: b}], supplementalGroups: [1], supplementalGroupsPolicy: Merge, seLinuxChangePolicy: Recursive},
         initContainers: [{name: i, image: "web:1", securityContext: {<<: *linux, capabilities: {}, readOnlyRootFilesystem: false, privileged: false, allowPrivilegeEscalation: true, procMount: Default}}]}
    spec: {os: {name: {try: [linux, windows]}}}
  Windows:
    spec:
      os: {name: {try: [windows, linux]}}
      hostNetwork: true
      securityContext:
        windowsOptions:
          gmsaCredentialSpecName: a
          gmsaCredentialSpec: a
          hostProcess: true
          runAsUserName: {try: [a, 'a\b', 'a\b\c', '\b', 'a\', "a\nb", '. .', a@b, '.a\b', 'a very long domain\b', 'a-very-long.domain.example\b']}
      containers: [{securityContext: {windowsOptions: {hostProcess: true}}}]
      initContainers: [{name: i, image: "web:1"}]
  tolerations:
    spec: {tolerations: [{key: k, operator: {try: [Equal, Exists, Gt]}, value: v, effect: {try: [NoExecute, NoSchedule]}, tolerationSeconds: 1}]}
  node affinity:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: *required
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: k, operator: In, values: [v]}]}}]
  pod affinity:
    fixed: {metadata: {labels: {app: a, version: "1", team: t}}}
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: zone, labelSelector: *selector, namespaces: [a], namespaceSelector: {matchLabels: {a: b}}, matchLabelKeys: [{try: [version, app, team]}], mismatchLabelKeys: [team]}
        podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone, labelSelector: {}}}]}
  spread:
    fixed: {metadata: {labels: {app: a, version: "1"}}}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: {try: [DoNotSchedule, ScheduleAnyway]}, minDomains: 1, labelSelector: *selector, matchLabelKeys: [{try: [version, app]}]}
  local volumes:
    spec:
      volumes:
        - {name: a, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: b, hostPath: {path: /a, type: Directory}}
        - {name: d, secret: {secretName: s, items: [{key: k, path: p, mode: 256}]}}
        - {name: e, configMap: {name: m, items: [{key: k, path: p}]}}
  downward API volume:
    spec:
      volumes:
        - name: a
          downwardAPI:
            items:
              - {path: p, fieldRef: {fieldPath: {try: [metadata.labels, spec.nodeName]}}}
              - {path: q, resourceFieldRef: {containerName: c, resource: limits.memory, divisor: 1Mi}}
  projected volume:
    spec:
      volumes:
        - name: a
          projected:
            sources:
              - secret: {name: s, items: [{key: k, path: p}]}
              - configMap: {name: m, items: [{key: k, path: {try: [q, p]}}]}
              - downwardAPI: {items: [{path: {try: [r, p]}, fieldRef: {fieldPath: metadata.name}}]}
              - serviceAccountToken: {path: {try: [t, p]}, expirationSeconds: 600}
  projected certificates:
    spec:
      volumes:
        - name: a
          projected:
            sources:
              - clusterTrustBundle: {name: {try: [b, "example.com:s:b", "example.com:s:B", ":b"]}, path: p}
              - clusterTrustBundle: {signerName: example.com/s, labelSelector: {matchLabels: {a: b}}, path: {try: [q, p, p/q]}}
              - podCertificate:
                  signerName: {try: [example.com/s, kubernetes.io/s, example/s]}
                  keyType: {try: [ED25519, RSA3072]}
                  maxExpirationSeconds: {try: [86401, 3599, 3600, 7862400, 7862401]}
                  keyPath: {try: [k, p, p/k]}
                  userAnnotations: {Example.com/a: b}
  image volume:
    spec: {volumes: [{name: a, image: {reference: {try: ["model:1", model]}}}], containers: [{volumeMounts: [{name: a, mountPath: /a, subPath: s}]}]}
  claim volumes:
    metadata: {name: {try: [example, LONG]}}
    spec:
      volumes:
        - {name: a, persistentVolumeClaim: {claimName: {try: [claim, example-disk]}}}
        - name: disk
          ephemeral: {volumeClaimTemplate: {metadata: {labels: {a: b}, annotations: {a: b}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}
  network volumes:
    spec:
      volumes:
        - {name: a, nfs: {server: s, path: /a}}
        - {name: b, csi: {driver: {try: [csi.example, CSI.Example]}, nodePublishSecretRef: {name: s}}}
  iSCSI volume:
    spec:
      volumes:
        - name: {try: [a, a-name-that-is-too-long-together-with-the-target-portal]}
          iscsi: {targetPortal: "192.0.2.1:3260", iqn: &iqn {try: ["iqn.2026-01.example:a", iqn.2026, "iqn.2026-01.example:a b", eui.0123456789abcdef, eui.0, naa.0123456789abcdef0123456789abcdef, naa.0]}, lun: 1, chapAuthSession: true, secretRef: {name: s}, initiatorName: *iqn}
  gitRepo: {spec: {volumes: [{name: a, gitRepo: {repository: r}}]}}
  gcePersistentDisk: {spec: {volumes: [{name: a, gcePersistentDisk: {pdName: d}}]}}
  awsElasticBlockStore: {spec: {volumes: [{name: a, awsElasticBlockStore: {volumeID: d}}]}}
  glusterfs: {spec: {volumes: [{name: a, glusterfs: {endpoints: e, path: p}}]}}
  rbd: {spec: {volumes: [{name: a, rbd: {monitors: [m], image: i}}]}}
  flexVolume: {spec: {volumes: [{name: a, flexVolume: {driver: d, options: {try: [{a: b}, {kubernetes.io/a: b}, {a.K8s.io: b}, {mykubernetes.io/a: b}]}}}]}}
  cinder: {spec: {volumes: [{name: a, cinder: {volumeID: d}}]}}
  cephfs: {spec: {volumes: [{name: a, cephfs: {monitors: [m]}}]}}
  flocker: {spec: {volumes: [{name: a, flocker: {datasetName: {try: [d, a/b]}}}]}}
  fc: {spec: {volumes: [{name: a, fc: {targetWWNs: [w], lun: 1}}]}}
  azureFile: {spec: {volumes: [{name: a, azureFile: {secretName: s, shareName: s}}]}}
  azureDisk: {spec: {volumes: [{name: a, azureDisk: {diskName: d, diskURI: "https://a.example/d", kind: {try: [Shared, Managed]}}}]}}
  vsphereVolume: {spec: {volumes: [{name: a, vsphereVolume: {volumePath: p}}]}}
  quobyte: {spec: {volumes: [{name: a, quobyte: {registry: {try: ["a:1,b:2", "a:1,b", "::1:1", "[::1]:1"]}, volume: v, tenant: {try: [t, LONG]}}}]}}
  photonPersistentDisk: {spec: {volumes: [{name: a, photonPersistentDisk: {pdID: d}}]}}
  portworxVolume: {spec: {volumes: [{name: a, portworxVolume: {volumeID: d}}]}}
  scaleIO: {spec: {volumes: [{name: a, scaleIO: {gateway: g, system: s, volumeName: v, secretRef: {name: s}}}]}}
  storageos: {spec: {volumes: [{name: a, storageos: {volumeName: v}}]}}
update:
  spec:
    metadata: {labels: {a: b}, annotations: {container.apparmor.security.beta.kubernetes.io/c: unconfined}}
    spec:
      activeDeadlineSeconds: {try: [60, 61, 0]}
      terminationGracePeriodSeconds: {try: [5, 1]}
      nodeSelector: {zone: a}
      containers: [{image: {try: ["web:1", "", " web"]}}]
      initContainers: [{name: i, image: "web:1"}]
      tolerations: [{key: k, operator: Exists, effect: NoExecute, tolerationSeconds: 1}]
  pod resources:
    spec: {resources: {limits: {cpu: "2"}, requests: {cpu: "1"}}}
  gated:
    spec:
      schedulingGates: [{name: a}, {name: b}]
      nodeSelector: {zone: a}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: *required
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {}}]
  gated without affinity:
    fixed: {spec: {schedulingGates: [{name: a}]}}
    spec: {affinity: {try: [{}, {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{}]}}}, {podAffinity: {}}]}}
  gated with an empty term:
    fixed: {spec: {schedulingGates: [{name: a}]}}
    spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{try: [{}, {matchExpressions: [{key: k, operator: Exists}]}]}]}}}}
resize:
  containers:
    fixed: {spec: {containers: [{resources: *resources}], initContainers: [{name: i, image: "web:1", resources: *resources}, {name: side, image: "web:1", restartPolicy: Always, resources: *resources}]}}
    spec:
      containers: [{name: c, resources: {limits: {try: [{cpu: "4"}, {cpu: "4", memory: 1Gi, ephemeral-storage: 1Gi}]}, requests: {cpu: "2"}}}]
      initContainers: [{resources: {requests: {cpu: "1"}}}, {resources: {requests: {cpu: "2"}}}]
  pod:
    fixed: {spec: {resources: *resources}}
    spec: {resources: {limits: {try: [{cpu: "4", memory: 2Gi}, {cpu: "4", memory: 1Gi, hugepages-2Mi: 2Mi}]}, requests: {cpu: "2"}}}
  first pod resources:
    fixed: {spec: {containers: [{resources: *resources}]}}
    spec: {resources: {requests: {cpu: "1"}}}
  first limits:
    fixed: {spec: {containers: [{resources: {requests: {cpu: "1"}}}], initContainers: [{name: i, image: "web:1", resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]}]}}
    spec:
      containers: [{resources: {limits: {try: [{cpu: "1"}, {ephemeral-storage: 1Gi}]}}}]
      initContainers: [{resources: {limits: {try: [{cpu: "1"}, {ephemeral-storage: 1Gi}]}}, resizePolicy: [{resourceName: cpu, restartPolicy: {try: [NotRequired, RestartContainer]}}]}]
  with a claim:
    fixed: {spec: {resourceClaims: [{name: a, resourceClaimName: a}], containers: [{resources: {requests: {cpu: "1"}, claims: [{name: a}]}}]}}
    spec: {containers: [{resources: {requests: {cpu: "2"}, claims: [{name: a}]}}]}
  on a node:
    fixed: {spec: {nodeName: linux, containers: [{resources: {requests: {cpu: "1"}}}]}}
    spec: &same {containers: [{resources: {requests: {try: [{cpu: "1"}, {cpu: "2", memory: 1Gi}, {cpu: "3", memory: 2Gi}]}}}]}
  on a Windows node:
    fixed: {spec: {nodeName: windows, containers: [{resources: {requests: {cpu: "1"}}}]}}
    spec: *same
  on a missing node:
    fixed: {spec: {nodeName: n1, containers: [{resources: {requests: {cpu: "1"}}}]}}
    spec: *same
ephemeralcontainers:
  debugger:
    fixed: {spec: {os: {name: linux}, volumes: [{name: v, emptyDir: {}}]}}
    spec:
      ephemeralContainers:
        - {name: {try: [e, c]}, image: {try: ["web:1", " web"]}, targetContainerName: c, securityContext: {try: [{}, {windowsOptions: {}}]}, volumeMounts: [{name: v, mountPath: /v}]}
status:
  pod:
    fixed: {spec: {nodeName: n1, resourceClaims: [{name: a, resourceClaimTemplateName: a}]}}
    status:
      phase: Running
      observedGeneration: 1
      qosClass: {try: [BestEffort, Burstable]}
      conditions: [{type: Ready, status: "True", observedGeneration: 1}]
      resourceClaimStatuses: [{name: a, resourceClaimName: a}]
      resources: {requests: {cpu: "1"}}
  devices:
    fixed: {spec: {resourceClaims: [{name: a, resourceClaimName: a}], containers: [{resources: {limits: {example.com/gpu: "1"}, claims: [{name: a}]}}]}}
    status:
      extendedResourceClaimStatus: {resourceClaimName: x, requestMappings: [{containerName: c, resourceName: example.com/gpu, requestName: r}]}
      containerStatuses:
        - {name: c, allocatedResourcesStatus: [{name: {try: [example.com/gpu, "claim:a", "claim:a/r", "claim:x/r"]}, resources: [{resourceID: a, health: Healthy, message: m}]}]}
      ephemeralContainerStatuses: [{try: [{name: e}, {name: e, allocatedResourcesStatus: [{name: a}]}]}]
  restart rule:
    fixed:
      spec:
        containers: [{restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: NotIn, values: [0]}}]}]
        initContainers: [{name: i, image: "web:1", restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [2]}}]}]
    status: &failed
      containerStatuses: [{name: c, state: {terminated: {exitCode: 1}}}]
      initContainerStatuses: [{name: i, state: {terminated: {exitCode: 1}}}]
  restart of all containers:
    fixed:
      spec:
        restartPolicy: Never
        initContainers: [{name: i, image: "web:1", restartPolicy: Never, restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [2]}}]}]
    status: *failed
  addresses:
    status: {hostIP: 192.0.2.1, hostIPs: [{ip: 192.0.2.1}], podIP: 192.0.2.2, podIPs: {try: [[{ip: 192.0.2.2}], [{ip: 192.0.2.2}, {ip: "2001:db8::1"}]]}}
  containers:
    fixed: {spec: {restartPolicy: OnFailure, initContainers: [{name: i, image: "web:1"}]}}
    status:
      containerStatuses:
        - name: c
          state: {terminated: {exitCode: 0}}
          lastState: {running: {}, waiting: {}}
          user: {linux: {uid: 1, gid: 1, supplementalGroups: [1]}}
          volumeMounts: [{name: v, mountPath: /v}]
      initContainerStatuses: [{name: i, state: {terminated: {exitCode: 1}}}]
      ephemeralContainerStatuses: [{name: e, state: {terminated: {exitCode: 1}}}]
