"""All messages on Channel.JOB."""

from meshwit.peer.protocol.environments import PackageRequest, PackageResponse
from meshwit.peer.protocol.folders import FolderRequest, FolderResponse, ViewRequest, ViewResponse
from meshwit.peer.protocol.peer_calls import PeerCall, PeerCallResult
from meshwit.peer.protocol.remote_jobs import WatchMessage
from meshwit.peer.protocol.replication import SuccessionMessage
from meshwit.peer.protocol.tasks import JobMessage

type PeerMessage = (
    JobMessage
    | SuccessionMessage
    | WatchMessage
    | FolderRequest
    | FolderResponse
    | PackageRequest
    | PackageResponse
    | ViewRequest
    | ViewResponse
    | PeerCall
    | PeerCallResult
)
