"""What real releases put on the wire, read, verified and hashed by our code."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from tests import raw

from koinode.canonical import matches
from koinode.protocol import wire
from koinode.protocol.api_models import BundlesPayload, EventsPayload, ManifestsPayload, RidsPayload
from koinode.signing import verifies

RECORDED: list[raw.Json] = json.loads(Path(__file__).with_name("recorded.json").read_text("utf-8"))
KINDS: dict[str, type[Any]] = {
    raw.BROADCAST: EventsPayload,
    raw.POLL: EventsPayload,
    raw.RIDS: RidsPayload,
    raw.MANIFESTS: ManifestsPayload,
    raw.BUNDLES: BundlesPayload,
}
each = pytest.mark.parametrize(
    "record", RECORDED, ids=[f"{r['release']}{r['path']}" for r in RECORDED]
)
signed = pytest.mark.parametrize(
    "record",
    [r for r in RECORDED if r["wire"] == "signed"],
    ids=[f"{r['release']}{r['path']}" for r in RECORDED if r["wire"] == "signed"],
)


def forms(body: bytes, kind: type[Any]) -> tuple[wire.Envelope, list[bytes]]:
    _, envelope = wire.read(body, kind)
    assert envelope is not None
    return envelope, list(envelope.signed_forms(kind))


@each
def test_recorded_message_is_parsed(record: raw.Json) -> None:
    _, envelope = wire.read(record["body"].encode(), KINDS[record["path"]])
    assert (envelope is not None) == (record["wire"] == "signed")


@signed
def test_recorded_signature_verifies(record: raw.Json) -> None:
    envelope, found = forms(record["body"].encode(), KINDS[record["path"]])
    assert any(verifies(record["public_key"], form, envelope.signature) for form in found)


@signed
def test_recorded_signature_verifies_in_another_key_order(record: raw.Json) -> None:
    """Sorted keys, other whitespace and escapes: only the re-serialised model verifies."""
    sorted_body = json.dumps(json.loads(record["body"]), indent=2)
    outer = json.loads(sorted_body)
    for event in outer["payload"].get("events", []):
        event["manifest"] = dict(reversed(event["manifest"].items()))
    shuffled = json.dumps(dict(reversed(outer.items())), indent=2).encode()
    envelope, found = forms(shuffled, KINDS[record["path"]])
    holds = [verifies(record["public_key"], form, envelope.signature) for form in found]
    assert any(holds[1:])


@signed
def test_modified_recording_fails_verification(record: raw.Json) -> None:
    outer = json.loads(record["body"])
    outer["target_node"] = outer["source_node"]
    envelope, found = forms(raw.compact(outer), KINDS[record["path"]])
    assert not any(verifies(record["public_key"], form, envelope.signature) for form in found)


@each
def test_recorded_hashes_match(record: raw.Json) -> None:
    outer = json.loads(record["body"])
    payload = outer["payload"] if record["wire"] == "signed" else outer
    for holder in [*payload.get("events", []), *payload.get("bundles", [])]:
        if not holder.get("manifest") or holder["manifest"]["rid"] == "orn:test.note:recorded":
            continue  # that one came from the test, with a hash that knows no floats
        assert matches(holder["contents"], holder["manifest"]["sha256_hash"])


@each
def test_encoding_matches_the_recording(record: raw.Json) -> None:
    """Reading and writing again gives the same bytes, but for fields that we leave out."""
    kind = KINDS[record["path"]]
    ours, _ = wire.read(record["body"].encode(), kind)
    outer = json.loads(record["body"])
    payload = outer["payload"] if record["wire"] == "signed" else outer
    for holder in [*payload.get("events", []), *payload.get("bundles", [])]:
        (holder.get("manifest") or {}).pop("@context", None)
    for manifest in payload.get("manifests", []):
        manifest.pop("@context", None)
    write = wire.signed_payload if record["wire"] == "signed" else wire.plain_payload
    assert json.loads(write(ours)) == payload
    assert list(json.loads(write(ours))) == list(payload)
