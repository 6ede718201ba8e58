"""Queries for the page that publishes a message manually."""
