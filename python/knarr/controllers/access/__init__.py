"""Controllers of API access: accounts, certificates, roles and flow control."""
