"""Generates the manual's reference pages from the code. Run `make reference`; a test fails if a page is out of date."""
