"""Merges findings and alerts into problems, and groups the problems that share a cause into incidents."""
