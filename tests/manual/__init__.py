"""Tests that are too long for tests/run.sh. `sh tests/manual.sh NAME` runs the directory NAME."""
