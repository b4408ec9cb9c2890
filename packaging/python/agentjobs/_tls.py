"""Decides which certificates to trust: those of a CA file, of a pinned CA, or of the system."""
import contextlib
import hashlib
import re
import socket
import ssl
import sys

from ._errors import LoginError
from ._login import Address

MEMBER_NAME = "node.agent.invalid"  # in the certificate of each node after `agent init` or `join`
NAME_MISMATCHES = (62, 64)  # OpenSSL's codes for a wrong host name and a wrong address


def fetch_chain(address: Address, timeout: float) -> list[bytes]:
    """Returns the server's certificates, unverified. The connection carries no request."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with socket.create_connection((address.host, address.port), timeout) as plain, \
            context.wrap_socket(plain, server_hostname=address.host) as secure:
        if sys.version_info >= (3, 13):
            return list(secure.get_unverified_chain())
        else:
            chain = getattr(secure, "_sslobj").get_unverified_chain() or []
            return [ssl.PEM_cert_to_DER_cert(each.public_bytes()) for each in chain]


class Trust:
    def __init__(self, ca: str, pin: str) -> None:
        if pin and not re.fullmatch("[0-9a-f]{32}", pin):
            raise LoginError("a pin is the 32 hex digits that 'agent key show' prints")
        self._pin = pin
        self._has_own_authority = bool(ca or pin)
        try:
            self._context = ssl.create_default_context(cafile=ca) if ca and not pin else None
        except OSError as error:
            raise LoginError(f"cannot read the CA file {ca}: {error}") from None

    def get_context(self, address: Address, timeout: float) -> ssl.SSLContext:
        """Anyone can show the pinned certificate. So it only becomes the context's one authority,
        against which each connection verifies the server's chain and name as usual."""
        if self._context is None:
            authority = self._fetch_pinned(address, timeout) if self._pin else None
            self._context = ssl.create_default_context(cadata=authority)
        return self._context

    def open_socket(self, address: Address, timeout: float) -> ssl.SSLSocket:
        """The cluster's own authority identifies a member, whichever name or address led to it."""
        context = self.get_context(address, timeout)

        def connect_to(name: str) -> ssl.SSLSocket:
            with socket.create_connection((address.host, address.port), timeout) as plain:
                plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return context.wrap_socket(plain, server_hostname=name)
        try:
            return connect_to(address.host)
        except ssl.SSLCertVerificationError as error:
            if self._has_own_authority and error.verify_code in NAME_MISMATCHES:
                with contextlib.suppress(ssl.SSLCertVerificationError):
                    return connect_to(MEMBER_NAME)
            raise

    def _fetch_pinned(self, address: Address, timeout: float) -> bytes:
        for certificate in fetch_chain(address, timeout):
            if hashlib.sha256(certificate).hexdigest().startswith(self._pin):
                return certificate
        raise ssl.SSLCertVerificationError(1, "none of its certificates fits the pin")
