"""A job's script at its leader: runs the interpreter, records results, and replays them."""
