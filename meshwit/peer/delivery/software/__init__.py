"""The programs and packages that a job takes along to standbys with a file view."""
