"""What large objects and requests cost: servers and nodes (`scaling`), and other users (`isolation`, `tenants`)."""
