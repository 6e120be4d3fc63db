"""The steps of `meshwit render`: find the scene, submit its frames, and store them as they arrive."""
