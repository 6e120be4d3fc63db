"""`meshwit make`, and the server behind `meshwit-cc`."""
