"""What several parts of knarr must read in the same way: labels, annotations, conditions and names of API objects."""
