# The objects of `knarr ingress enable`. objects.py adds what depends on its options.
apiVersion: v1
kind: Namespace
metadata:
  name: knarr-ingress
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik, namespace: knarr-ingress}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: knarr-ingress}
rules:
  - apiGroups: [""]
    resources: [configmaps, namespaces, nodes, secrets, services]
    verbs: [get, list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingressclasses, ingresses]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses/status]
    verbs: [update]
  - apiGroups: [gateway.networking.k8s.io]
    resources: ["*"]
    verbs: [get, list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: ["*/status"]
    verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: knarr-ingress}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: knarr-ingress}
subjects: [{kind: ServiceAccount, name: traefik, namespace: knarr-ingress}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: traefik}
spec: {controllerName: traefik.io/gateway-controller}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: traefik, namespace: knarr-ingress}
data:
  middlewares.yaml: |
    http:
      middlewares:
        # Tries another pod if one cannot be reached. A request that was sent is never repeated.
        retry: {retry: {attempts: 8}}
        redirect-to-https: {redirectScheme: {scheme: https, permanent: true}}
        # Traefik has no middleware for a fixed response, so this one "rejects" everybody with 200.
        respond-ok: {ipAllowList: {sourceRange: [0.0.0.0/32], rejectStatusCode: 200}}
---
# A plugin that answers HTTP-01 challenges. The answer depends only on the account (RFC 8555, 8.3), so every pod knows it.
apiVersion: v1
kind: ConfigMap
metadata: {name: traefik-plugin, namespace: knarr-ingress}
data:
  .traefik.yml: |
    displayName: ACME challenges
    summary: Answers HTTP-01 challenges for one account.
    type: middleware
    import: knarr.dev/challenge
    testData: {thumbprint: test}
  challenge.go: |
    package challenge

    import (
        "context"
        "net/http"
        "path"
    )

    type Config struct{ Thumbprint string }

    func CreateConfig() *Config { return &Config{} }

    func New(ctx context.Context, next http.Handler, config *Config, name string) (http.Handler, error) {
        return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
            response.Header().Set("Content-Type", "application/octet-stream")
            response.Write([]byte(path.Base(request.URL.Path) + "." + config.Thumbprint))
        }), nil
    }
---
apiVersion: v1
kind: Service
metadata: {name: traefik, namespace: knarr-ingress}
spec:
  type: LoadBalancer
  # No node passes connections to another one, which may be lost, and applications see the clients' addresses.
  externalTrafficPolicy: Local
  selector: {app.kubernetes.io/name: traefik}
  ports:
    - {name: web, port: 80}
    - {name: websecure, port: 443}
---
# Traefik answers /ping before it has read the routes. It answers this route only afterwards.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: startup-probe
  namespace: knarr-ingress
  annotations:
    traefik.ingress.kubernetes.io/router.entrypoints: health
spec:
  ingressClassName: traefik
  rules:
    - http:
        paths: [{path: /started, pathType: Exact, backend: {service: {name: traefik, port: {name: web}}}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: traefik, namespace: knarr-ingress}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: traefik}
  updateStrategy:
    rollingUpdate: {maxSurge: 100%, maxUnavailable: 0}
  template:
    metadata:
      labels: {app.kubernetes.io/name: traefik}
    spec:
      serviceAccountName: traefik
      priorityClassName: system-cluster-critical
      enableServiceLinks: false # Traefik would read TRAEFIK_PORT as an option.
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
        # The port of a Gateway's listener must be the one that Traefik binds.
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]
      containers:
        - name: traefik
          workingDir: /
          args:
            - --global.checknewversion=false
            - --global.sendanonymoususage=false
            - --log.nocolor=true
            - --entrypoints.web.address=:80
            - --entrypoints.web.asdefault=true
            - --entrypoints.web.http.middlewares=retry@file
            - --entrypoints.websecure.address=:443
            - --entrypoints.websecure.asdefault=true
            - --entrypoints.websecure.http.middlewares=retry@file
            - --entrypoints.websecure.http.tls=true
            - --entrypoints.health.address=:8082
            # Any Ingress can name this entry point and outrank the probe's route. It must not fail the probe.
            - --entrypoints.health.http.middlewares=respond-ok@file
            - --ping.entrypoint=health
            # The pods of a lost host stay endpoints until its Node is NotReady. Give up on them soon.
            - --serverstransport.forwardingtimeouts.dialtimeout=1500ms
            - --serverstransport.forwardingtimeouts.idleconntimeout=1500ms
            - --providers.providersthrottleduration=500ms
            # An Ingress with the highest priority must not get the ACME challenges.
            - --providers.precedence=file,kubernetesgateway,kubernetes
            - --providers.file.directory=/etc/knarr
            - --providers.file.watch=false
            - --providers.kubernetesingress.allowemptyservices=true
            - --providers.kubernetesingress.strictprefixmatching=true
          ports:
            - {name: web, containerPort: 80}
            - {name: websecure, containerPort: 443}
            - {name: health, containerPort: 8082}
          startupProbe:
            httpGet: {path: /started, port: health}
            periodSeconds: 2
            failureThreshold: 150
          readinessProbe:
            httpGet: {path: /ping, port: health}
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /ping, port: health}
            periodSeconds: 30
            timeoutSeconds: 10
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/knarr}
            - {name: plugin, mountPath: /plugins-local/src/knarr.dev/challenge}
      volumes:
        - {name: config, configMap: {name: traefik}}
        - {name: plugin, configMap: {name: traefik-plugin}}
