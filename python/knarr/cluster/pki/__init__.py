"""This host's certificates, keys and kubeconfigs."""
