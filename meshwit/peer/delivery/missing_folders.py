"""Notices that the folder of a job has been renamed, or that its drive is not mounted, so that the job can wait."""

import os

from meshwit.model.delivery import DeliveryTerms
from meshwit.system.disks.mount_points import is_mounted
from meshwit.workspace.paths import display_path


def describe_missing_folder(terms: DeliveryTerms) -> str:
    """Return what a job of this device must wait for; empty if its folder is there. A network drive can block this."""
    if not is_mounted(terms.mount_point):
        return f"the job waits for the drive at {display_path(terms.mount_point)}, which is not mounted"
    if terms.manifest is not None and not os.path.isdir(terms.folder):  # other destinations are created on delivery
        return f"the job waits for its folder {display_path(terms.folder)}, which is missing"
    return ""
