"""What all parts must read in the same way about local volumes. Everything here is pure."""
