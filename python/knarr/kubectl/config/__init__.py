"""Shows and changes kubeconfig files."""
