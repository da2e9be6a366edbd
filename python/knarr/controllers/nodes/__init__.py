"""Controllers that monitor nodes, evict their pods, and limit evictions."""
