"""The installation of a package on a fresh host."""
