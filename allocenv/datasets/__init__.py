"""The published data of the benchmarks: where it comes from, and how `allocenv data get` downloads and converts it."""
