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
  - apiGroups: [certificates.k8s.io]
    resources: [clustertrustbundles]
    verbs: [list, watch]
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
# A plugin that precedes every route. It keeps the name that pods of release 0.4 look for when they restart.
apiVersion: v1
kind: ConfigMap
metadata: {name: traefik-plugin, namespace: knarr-ingress}
data:
  .traefik.yml: |
    displayName: knarr
    summary: Answers HTTP-01 challenges for one account, and lets slow request bodies finish.
    type: middleware
    import: knarr.dev/challenge
    testData: {thumbprint: test, pause: 5m}
  challenge.go: |
    package challenge

    import (
        "context"
        "fmt"
        "io"
        "net/http"
        "regexp"
        "strings"
        "sync"
        "time"
    )

    type Config struct{ Thumbprint, Pause string }

    func CreateConfig() *Config { return &Config{Pause: "5m"} }

    var challengePath = regexp.MustCompile(`^/[.]well-known/acme-challenge/([-_A-Za-z0-9]+)$`)

    func New(ctx context.Context, next http.Handler, config *Config, name string) (http.Handler, error) {
        pause, err := time.ParseDuration(config.Pause)
        if err != nil {
            return nil, err
        }
        return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
            token := challengePath.FindStringSubmatch(request.URL.Path)
            if config.Thumbprint != "" && len(token) > 0 {
                // The answer depends only on the account (RFC 8555, 8.3), so every pod knows it.
                response.Header().Set("Content-Type", "application/octet-stream")
                response.Write([]byte(token[1] + "." + config.Thumbprint))
            } else if request.ContentLength == 0 || hasOwnTimeout(request) {
                next.ServeHTTP(response, request)
            } else {
                serveBody(next, response, request, pause)
            }
        }), nil
    }

    // Whether the Ingress has the annotation for a read timeout.
    func hasOwnTimeout(request *http.Request) bool {
        return strings.Contains(fmt.Sprintf("%T", request.Body), "respondingtimeout")
    }

    // Traefik has one timeout for a request's headers and body together. It must stay short for the headers.
    func serveBody(next http.Handler, response http.ResponseWriter, request *http.Request, pause time.Duration) {
        controller := http.NewResponseController(response)
        if request.ProtoMajor > 1 && strings.HasPrefix(request.Header.Get("Content-Type"), "application/grpc") {
            // Like a WebSocket, a stream may be silent for as long as the application allows.
            controller.SetReadDeadline(time.Time{})
        } else {
            body := &slowBody{source: request.Body, controller: controller, pause: pause}
            defer body.release()
            request.Body = body
        }
        next.ServeHTTP(response, request)
    }

    // A body that moves the deadline before each read.
    type slowBody struct {
        source     io.ReadCloser
        controller *http.ResponseController
        pause      time.Duration
        lock       sync.Mutex
        isReleased bool
    }

    func (body *slowBody) Read(buffer []byte) (int, error) {
        body.lock.Lock()
        if !body.isReleased {
            body.controller.SetReadDeadline(time.Now().Add(body.pause))
        }
        body.lock.Unlock()
        count, err := body.source.Read(buffer)
        if err != nil {
            body.release()
        }
        return count, err
    }

    func (body *slowBody) Close() error { return body.source.Close() }

    // A deadline after the body's end would cut the response, and the controller is invalid after the request's end.
    func (body *slowBody) release() {
        body.lock.Lock()
        body.isReleased = true
        body.lock.Unlock()
    }
---
apiVersion: v1
kind: Service
metadata: {name: traefik, namespace: knarr-ingress}
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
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
      terminationGracePeriodSeconds: 70 # preStop, the entry points' gracetimeout, and a margin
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
          # Traefik 3.7 must know each of these, because --image can name it.
          # core.stricttlsoptions stays off: with it, one namespace could switch off the routes of another's host name.
          args:
            - --global.checknewversion=false
            - --global.sendanonymoususage=false
            - --log.nocolor=true
            - --entrypoints.web.address=:80
            - --entrypoints.web.asdefault=true
            - --entrypoints.web.http.middlewares=challenge@file,retry@file
            - --entrypoints.web.transport.lifecycle.gracetimeout=60s
            - --entrypoints.websecure.address=:443
            - --entrypoints.websecure.asdefault=true
            - --entrypoints.websecure.http.middlewares=challenge@file,retry@file
            - --entrypoints.websecure.transport.lifecycle.gracetimeout=60s
            - --entrypoints.websecure.http.tls=true
            - --entrypoints.health.address=:8082
            # Any Ingress can name this entry point and outrank the probe's route. It must not fail the probe.
            - --entrypoints.health.http.middlewares=respond-ok@file
            - --ping.entrypoint=health
            - --experimental.localplugins.challenge.modulename=knarr.dev/challenge
            - --experimental.abortonpluginfailure=true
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
            # The second success gives Traefik time for the Gateways, which it reads apart from the Ingresses.
            successThreshold: 2
            periodSeconds: 3
            failureThreshold: 10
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
