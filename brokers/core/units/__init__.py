"""The parsers for everything that users type with a unit, and plural formatting. This package does not import Django.

Each parser accepts what Warren prints, and raises ValueError with the reason and what to write instead. A parser's
`bare` argument is the unit of a number that has none.

These aren't library calls, because libraries misread what users type without an error. Pydantic's ByteSize reads
`1,200 MB` as 1 byte and `20%` as 20 bytes, and refuses `512Mi`. pytimeparse2 reads `1:30` as 90 seconds and
`10.000ms` as 10 ms. Neither reads counts, rates, or the times that Warren prints.
"""
