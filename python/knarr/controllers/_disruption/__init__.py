"""Parts of the controllers that deal with disruptions of pods."""
