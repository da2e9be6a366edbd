"""Ingress and the Gateway API: installs Traefik (install.py), and gets certificates for it by ACME (issuer.py)."""
