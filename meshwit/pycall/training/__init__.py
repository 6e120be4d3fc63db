"""The worker's side of `meshwit train`."""
