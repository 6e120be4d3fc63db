"""Assemble the exchange of a running peer. Shell."""

from collections.abc import Callable
from functools import partial

from meshwit.model.lending import LendingChange
from meshwit.peer.components import PeerComponents
from meshwit.peer.control.api import PeerView
from meshwit.peer.control.browser.grants import MANAGING, OBSERVING, Grant, Visitor
from meshwit.peer.control.json_routes import get_route, post_route
from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.control.request_guard import RequestRefused
from meshwit.peer.exchange.borrowing import Borrowing
from meshwit.peer.exchange.contact.commands import ContactCommands
from meshwit.peer.exchange.contact.contacts import Contacts
from meshwit.peer.exchange.contact.routes import contact_routes
from meshwit.peer.exchange.contact.settings import ExchangeSettings
from meshwit.peer.exchange.credit.service import Credit
from meshwit.peer.exchange.job_routes import OutsideJobRoutes
from meshwit.peer.exchange.lending.exposure import find_lent_software
from meshwit.peer.exchange.lending.lender import Lender
from meshwit.peer.exchange.lending.terms import TermsBook
from meshwit.peer.exchange.views import BoardLimits


class ExchangeService:
    """Everything that deals with outsiders. Create it after `parts` has started, and close it first.

    Attributes:
        routes: of the control API.
    """

    def __init__(self, parts: PeerComponents, options: UpOptions, peers: Callable[[], list[PeerView]]) -> None:
        settings = ExchangeSettings(parts.bulletin.replica, parts.policy, parts.keeper)
        settings.on_change.append(lambda: parts.spawn(parts.bulletin.flush()))
        self.contacts = Contacts(parts.keeper.signer, parts.links, settings, parts.spawn)
        self.contacts.places.private_limits = BoardLimits(relay_mbit=parts.access.view().relay_mbit)
        self.commands = ContactCommands(
            self.contacts, parts.links, parts.access, parts.people, parts.bulletin, parts.keeper.membership.mesh_name
        )
        self.job_routes = OutsideJobRoutes(parts.jobs.engine, self.contacts)
        self.credit = Credit(parts.keeper.signer, parts.bulletin.replica, parts.policy, self.contacts)
        self.lender = Lender(
            engine=parts.jobs.engine,
            contacts=self.contacts,
            routes=self.job_routes,
            credit=self.credit,
            book=TermsBook(parts.bulletin, parts.is_own),
            find_software=partial(find_lent_software, parts.home.folder, options.sandbox_limits),
            peers=peers,
            score=lambda: parts.benchmark_service.own_score,
        )
        self.borrowing = Borrowing(parts.jobs.engine, self.contacts, self.credit)
        self.job_routes.to_lender, self.job_routes.from_lender = self.borrowing.to_lender, self.borrowing.from_lender
        parts.jobs.check_borrowing = self.borrowing.check
        parts.on_owners.append(self.lender.refresh)
        parts.spawn(self.lender.run())
        self.routes = [
            *contact_routes(self.commands),
            get_route("lending", Lender.views, self.lender.views, OBSERVING),
            post_route(
                "lending/set",
                LendingChange,
                Lender.change,
                self.lender.change,
                Grant(MANAGING.links, _allow_only_stopping),
            ),
            get_route("credit", Credit.balances, self.credit.balances, OBSERVING),
        ]
        self.contacts.apply_settings()

    async def close(self) -> None:
        """End all links to outsiders."""
        self.borrowing.close()
        await self.contacts.close()
        self.job_routes.close()
        self.credit.close()


def _allow_only_stopping(_visitor: Visitor, asked: LendingChange) -> LendingChange:
    if asked.terms != {"enabled": False}:  # borrowers would keep their access after the link has been revoked
        raise RequestRefused(403, "a link can stop lending, but only the owner of this device can set its terms")
    return asked
