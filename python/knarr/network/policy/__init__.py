"""Enforces NetworkPolicies for the pods of this node."""
