"""The published benchmark data sets, and the code behind `allocenv data get` that downloads and converts them."""
