"""What peers do for `meshwit install`: they name the jobs that use a package, and hold new ones back."""
