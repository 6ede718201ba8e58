"""Builds the URLs of pages, so that any feature can link to any other."""
