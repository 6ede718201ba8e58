"""The parsers for everything that users type with a unit, and plural formatting. This package does not import Django.

Each parser accepts what Warren prints, and raises ValueError with the reason and what to write instead. A parser's
`bare` argument is the unit of a number that has none.
"""
