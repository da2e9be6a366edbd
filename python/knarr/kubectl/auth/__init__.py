"""RBAC rules and certificate approvals."""
