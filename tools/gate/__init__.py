"""The release gate, which `sh tests/gate.sh` starts. It runs before the build, so it uses only the standard library.

Start reading at parts.py.
"""
