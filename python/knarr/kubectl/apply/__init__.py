"""Client-side apply: three-way patches, managed fields and pruning."""
