"""Labels, annotations, conditions and object names that several parts of knarr must interpret in the same way."""
