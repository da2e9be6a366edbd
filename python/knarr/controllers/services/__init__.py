"""Controllers of Services' endpoints and addresses."""
