"""Publishes messages that a user wrote or uploaded."""
