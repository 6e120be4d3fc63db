"""The order in which a disk lists the names of a folder, where that order is defined."""


def ntfs_key(name: str) -> bytes:
    """NTFS compares UTF-16 in upper case, in which each character stays one character."""
    upper = name.upper()
    if len(upper) != len(name):
        upper = "".join(each.upper() if len(each.upper()) == 1 else each for each in name)
    return upper.encode("utf-16-be", "surrogatepass")
