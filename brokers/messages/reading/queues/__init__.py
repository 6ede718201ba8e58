"""A queue's properties and counts, and how they allow it to be read."""
