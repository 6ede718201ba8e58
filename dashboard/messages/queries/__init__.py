"""Queries for displaying the messages in a queue or in the archive."""
