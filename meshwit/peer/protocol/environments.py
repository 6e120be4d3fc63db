"""Messages with which a device gets a caller's packages. They name no step, because a build may outlast its job."""

import msgspec

from meshwit.environments.descriptions import PinnedPackages, PinQuery, WheelQuery


class PackageRequest(msgspec.Struct, frozen=True, array_like=True, tag=94):
    """Sent to a leader whose step had a `CallerPython`."""

    serial: int
    query: PinQuery | WheelQuery


class PackageResponse(msgspec.Struct, frozen=True, array_like=True, tag=95):
    """The `pinned` packages, the blob of a `wheel`, or an `error`."""

    serial: int
    pinned: PinnedPackages = PinnedPackages()
    wheel: tuple[str, int] = ("", 0)
    error: str = ""
