"""Access reviews: a recorded decision about each user's permissions, and the report of a closed review."""
