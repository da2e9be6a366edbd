"""Routes and tunnels to the pods of other nodes."""
