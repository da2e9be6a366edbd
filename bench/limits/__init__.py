"""What large and expensive requests cost: the server (`scaling`), and its other users (`isolation`)."""
