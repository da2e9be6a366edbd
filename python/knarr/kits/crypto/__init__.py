"""Certificates, PEM files and encrypted files."""
