"""List pages, such as the queue list.

Each list declares its columns and filters once. Its page, API endpoint, CSV export and live updates are generated from
those declarations.
"""
