"""The kernel's interfaces: netlink, links, sysctls and tracked connections."""
