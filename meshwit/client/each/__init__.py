"""`meshwit each`: one command for many inputs."""
