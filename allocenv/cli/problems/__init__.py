"""Commands that only one problem has, or whose options are its own, such as `plan vm`."""
