"""Runs the benchmarks: starts the compared systems, and records and prints their figures."""
