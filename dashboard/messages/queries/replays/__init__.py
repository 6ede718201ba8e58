"""Replay queries for pages, live updates and the API."""
