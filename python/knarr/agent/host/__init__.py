"""The Linux facilities that the agent uses: cgroups, mounts, network namespaces, CNI and well-known paths."""
