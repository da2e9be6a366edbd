"""What clients, masters and nodes share about pods' logs: settings, queries and endpoints."""
