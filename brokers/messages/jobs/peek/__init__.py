"""The job that peeks at a queue and stores what it read."""
