"""The local network: selects interfaces, and finds peers by mDNS."""
