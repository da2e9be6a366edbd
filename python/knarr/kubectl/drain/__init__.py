"""Cordons nodes and evicts their pods."""
