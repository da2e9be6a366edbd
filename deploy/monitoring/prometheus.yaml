# For a Prometheus that runs in a pod with the ServiceAccount of rbac.yaml. Jobs and labels are named as in kube-prometheus.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

# alerting:
#   alertmanagers:
#     - static_configs: [{targets: ["alertmanager.example.com:9093"]}]

scrape_configs:
  # Each master: API server, store, scheduler and controllers.
  - job_name: apiserver
    scheme: https
    tls_config: &tls {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
    authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
    kubernetes_sd_configs:
      - role: endpoints
        namespaces: {names: [default]}
    relabel_configs:
      - {source_labels: [__meta_kubernetes_service_name], regex: kubernetes, action: keep}

  # Each node: agent, service proxy and volumes.
  - job_name: kubelet
    scheme: https
    tls_config: *tls
    authorization: *token
    honor_labels: true
    kubernetes_sd_configs: [{role: node}]
    relabel_configs: &node_labels
      - {source_labels: [__meta_kubernetes_node_name], target_label: node}
      - {source_labels: [__metrics_path__], target_label: metrics_path}
      - {target_label: job, replacement: kubelet}

  - job_name: kubelet-cadvisor
    metrics_path: /metrics/cadvisor
    scheme: https
    tls_config: *tls
    authorization: *token
    kubernetes_sd_configs: [{role: node}]
    relabel_configs: *node_labels

  - job_name: kubelet-probes
    metrics_path: /metrics/probes
    scheme: https
    tls_config: *tls
    authorization: *token
    kubernetes_sd_configs: [{role: node}]
    relabel_configs: *node_labels
