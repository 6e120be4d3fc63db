"""How the arguments of `meshwit each` expand into values, blocks and commands."""
