"""The control API's routes for sending inputs ahead and for delivering results."""

from starlette.routing import BaseRoute

from meshwit.peer.control.json_routes import job_get_route, job_route, post_route
from meshwit.peer.delivery.delivery_service import DeliveryService
from meshwit.peer.delivery.messages import DeliveryReceipt, RecordQuery
from meshwit.peer.jobs.queue.scheduled_jobs import ScheduledJobs


def delivery_routes(deliveries: DeliveryService, scheduled: ScheduledJobs) -> list[BaseRoute]:
    """Only the device's owner may use them."""
    return [
        job_get_route("sending", ScheduledJobs.describe_sending, scheduled.describe_sending),
        job_get_route("delivery", DeliveryService.describe, deliveries.describe),
        job_route("delivered", DeliveryReceipt, DeliveryService.confirm, deliveries.confirm),
        post_route("records", RecordQuery, DeliveryService.read, deliveries.read),
    ]
