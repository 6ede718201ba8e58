"""The page of one queue."""
