"""Queries for the queue page."""
