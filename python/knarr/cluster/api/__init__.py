"""How this host reaches the masters."""
