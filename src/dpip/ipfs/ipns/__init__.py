"""Names that can point to new content: IPNS keys and signed records, and DNSLink.

`create` signs a record with a `PrivateKey`, `verify` checks one against a name, and `best` chooses
among several. A `Keystore` keeps the keys, and `DiskRecords` the best record of each name. Times
are nanoseconds since the epoch, and are always arguments.
"""

from .dnslink import DnsLinks, is_domain
from .keys import PrivateKey, parse_name, peer_id
from .keystore import SELF, Keystore
from .record_stores import DiskRecords
from .records import (
    DEFAULT_LIFETIME,
    DEFAULT_TTL,
    MAX_RECORD,
    SECOND,
    Record,
    best,
    create,
    format_time,
    next_sequence,
    parse_time,
    renew,
    republish_due,
    verify,
)

__all__ = [
    "DEFAULT_LIFETIME",
    "DEFAULT_TTL",
    "MAX_RECORD",
    "SECOND",
    "SELF",
    "DiskRecords",
    "DnsLinks",
    "Keystore",
    "PrivateKey",
    "Record",
    "best",
    "create",
    "format_time",
    "is_domain",
    "next_sequence",
    "parse_name",
    "parse_time",
    "peer_id",
    "renew",
    "republish_due",
    "verify",
]
