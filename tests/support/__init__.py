"""What tests and benchmarks share: clusters, hosts, other programs, and waiting."""
