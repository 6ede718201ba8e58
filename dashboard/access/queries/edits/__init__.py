"""Queries for the pages that show planned and past permission changes."""
