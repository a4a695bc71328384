"""The base class of all problems, and the ways in which a subclass may change one."""
