"""The broad mix: its `cases` and their data, the `commands` made from them, and the `clients` that send those.

`search` has the data and the queries of the search cases.
"""
