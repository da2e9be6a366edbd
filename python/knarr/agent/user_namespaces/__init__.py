"""User namespaces for pods with `hostUsers: false`. Start reading at `manager.py`.

Source: Kubernetes, pkg/kubelet/userns.
"""
