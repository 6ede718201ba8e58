"""Queries for the broker page."""
