"""Published data for the benchmarks: its sources, its licences, and the files made from it."""
