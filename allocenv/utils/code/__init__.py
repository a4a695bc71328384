"""Python code as data: importing the user's, hashing it, and recording which code gave a result."""
