"""The server behind `meshwit-cc`."""
