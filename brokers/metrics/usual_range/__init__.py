"""The usual range of a metric at this time of day and week."""
