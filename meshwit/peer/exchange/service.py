"""Assemble the exchange of a running peer. Shell."""

from __future__ import annotations

from meshwit.peer.exchange.contact.commands import ContactCommands
from meshwit.peer.exchange.contact.contacts import Contacts
from meshwit.peer.exchange.contact.routes import contact_routes
from meshwit.peer.exchange.contact.settings import ExchangeSettings
from meshwit.peer.exchange.views import BoardLimits
from meshwit.peer.peer_parts import Parts


class ExchangeService:
    """Everything that deals with outsiders. Create it after `parts` has started, and close it first.

    Attributes:
        routes: of the control API.
    """

    def __init__(self, parts: Parts) -> None:
        settings = ExchangeSettings(parts.bulletin.replica, parts.policy, parts.keeper)
        settings.on_change.append(lambda: parts.spawn(parts.bulletin.flush()))
        self.contacts = Contacts(parts.keeper.signer, parts.links, settings, parts.spawn)
        self.contacts.places.private_limits = BoardLimits(relay_mbit=parts.access.view().relay_mbit)
        self.commands = ContactCommands(
            self.contacts, parts.links, parts.access, parts.people, parts.bulletin, parts.keeper.membership.mesh_name
        )
        self.routes = contact_routes(self.commands)
        self.contacts.apply_settings()

    async def close(self) -> None:
        """End all links to outsiders."""
        await self.contacts.close()
