"""The broad mix: its `cases` and their data, the `commands` made from them, and the `clients` that send those."""
