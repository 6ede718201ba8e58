"""The wording of health problems."""
