"""Background tasks that detect problems and record when they start and end."""
