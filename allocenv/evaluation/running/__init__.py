"""Running the methods of an evaluation on its instances. Start reading at `run`."""
