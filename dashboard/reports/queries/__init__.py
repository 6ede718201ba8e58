"""Reads the parts of a report with the queries of the pages that it links to."""
