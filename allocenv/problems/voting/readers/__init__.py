"""Reading and writing files of recorded samples."""
