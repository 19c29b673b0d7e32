from __future__ import annotations

import dataclasses
import http.client
import json
from pathlib import Path
from typing import Any, get_args

import pytest
from tests.nodes import full_node

import koinode
from koinode.openapi import document
from koinode.protocol import api_models
from koinode.protocol.api_models import Bundle, Event, Manifest
from koinode.protocol.errors import ErrorResponse
from koinode.responder import REQUESTS

DOCUMENT = json.loads((Path(koinode.__file__).parent / "openapi.json").read_text("utf-8"))
MODELS = {
    *get_args(api_models.RequestModels),
    *get_args(api_models.ResponseModels),
    Event,
    Bundle,
    Manifest,
    ErrorResponse,
}


@pytest.mark.parametrize("model", sorted(MODELS, key=str), ids=lambda model: model.__name__)
def test_every_model_is_described_with_all_of_its_fields(model: Any) -> None:
    schema = DOCUMENT["components"]["schemas"][model.__name__]
    fields = dataclasses.fields(model)
    required = {
        field.name
        for field in fields
        if field.default is field.default_factory is dataclasses.MISSING
    }
    assert set(schema["properties"]) == {field.name for field in fields}, "run `make openapi`"
    assert set(schema.get("required", ())) == required, "run `make openapi`"


def test_the_generator_describes_the_same_operations() -> None:
    assert document()["paths"].keys() == DOCUMENT["paths"].keys(), "run `make openapi`"


def test_every_endpoint_is_described() -> None:
    paths = DOCUMENT["paths"]
    assert set(paths) == {*REQUESTS, "/events/broadcast", "/node"}
    for path in REQUESTS:
        responses = paths[path]["post"]["responses"]
        assert {"200", "400", "413", "422", "503"} <= set(responses)


def test_schema_references_resolve() -> None:
    text = json.dumps(DOCUMENT)
    names = {part.split('"')[0] for part in text.split("#/components/schemas/")[1:]}
    assert names <= set(DOCUMENT["components"]["schemas"])


def test_docs_page_is_self_contained(tmp_path: Path) -> None:
    with full_node(tmp_path / "node") as node:
        port = int((node.identity.profile.base_url or "").split(":")[2].split("/")[0])
        connection = http.client.HTTPConnection("127.0.0.1", port)
        connection.request("GET", "/koi-net/openapi.json")
        assert json.loads(connection.getresponse().read()) == DOCUMENT
        connection.request("GET", "/koi-net/docs")
        response = connection.getresponse()
        page = response.read().decode()
        connection.close()
    assert (response.getheader("content-type") or "").startswith("text/html")
    assert "/events/broadcast" in page
    assert "http://" not in page
    assert "https://" not in page
    assert "src=" not in page
