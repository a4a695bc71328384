"""Examples to copy and change. They use only the public interface, and nothing in allocenv imports them."""
