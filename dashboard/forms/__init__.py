"""The forms of the pages, one module per form. `base.py` and `fields.py` have what they share."""
