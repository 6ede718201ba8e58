"""Queries for the exchange page."""
