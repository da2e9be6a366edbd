"""Encryption of Secrets at rest (docs/operating/encryption.md): enables it, and rotates its key. The core encrypts
the values.

`state.py` defines the records through which the masters coordinate. `manager.py` has the steps that each master takes.
"""
