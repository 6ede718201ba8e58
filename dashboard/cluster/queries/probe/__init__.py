"""Queries for the flow probe and load test pages."""
