"""The benchmark behind docs/benchmarks.md. `compare.py` is its command line.

`sections` runs the `workloads` and the `mix` on the `systems` and yields `results`. `report` and `chart` turn those
into text and a picture, and depend on nothing else, so a saved run can be rendered on any machine.
"""
