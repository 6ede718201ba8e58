"""Queries for client connections."""
