"""The errors of volumes and of their drivers."""

_UNKNOWN_OUTCOME_CODES = ("Cancelled", "DeadlineExceeded", "Unavailable", "ResourceExhausted", "Aborted")


class VolumeError(Exception):
    """A volume cannot be set up. The message is the last part of a FailedMount event."""


class DriverError(VolumeError):
    """A failed call. code: its gRPC status, such as NotFound."""

    def __init__(self, code: str, details: str) -> None:
        super().__init__(f"rpc error: code = {code} desc = {details}")
        self.code = code

    @property
    def is_final(self) -> bool:
        """Whether the call has certainly failed. Otherwise the driver may have done the work, or still be doing it."""
        return self.code not in _UNKNOWN_OUTCOME_CODES


class AttachLimitExceeded(VolumeError):
    """The driver can attach no more volumes to this node."""


class ImageMountError(Exception):
    """An image volume cannot be mounted into a container."""

    def __init__(self, volume: str, cause: object) -> None:
        super().__init__(f'ImageVolumeMountFailed: volume "{volume}": {cause}')
