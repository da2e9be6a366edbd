"""Parts of the DaemonSet controller: which nodes get a pod, and how pods are replaced. Pure."""
