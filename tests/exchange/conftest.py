from tests.peer.people.conftest import in_lab

__all__ = ["in_lab"]
