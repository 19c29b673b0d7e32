"""A small OpenID Connect issuer: a company's provider, and GitHub's service for ID tokens.

Like a strict real one, it requires PKCE, accepts each code and each refresh token only once, has a
path in its URL, and lists a key for encryption too.
"""

from __future__ import annotations

import base64
import hashlib
import json
import secrets
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self
from urllib.parse import parse_qsl, urlencode

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

CLIENT_ID = "dpip"
RUNNER_SECRET = "of-the-runner"
ACCESS_TOKEN = "for-userinfo"
JOB = {
    "sub": "repo:acme/tool:environment:release",
    "repository": "acme/tool",
    "repository_owner": "acme",
    "environment": "release",
    "sha": "3f9c1a2b7d" * 4,
}
Fields = dict[str, Any]


class Issuer(ThreadingHTTPServer):
    """`person` has the claims of whoever signs in. `requests` are the paths that were asked for."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/acme"
        self.person: Fields = {
            "sub": "u-1",
            "email": "alice@acme.example",
            "email_verified": True,
            "groups": ["developers"],
        }
        self.job: Fields = dict(JOB)
        self.is_down = self.is_person_disabled = False
        self.sends_refresh_tokens = True
        self.needs_consent = False
        """Whether a refresh token takes `prompt=consent`."""
        self.granted_scope = "openid"
        self.userinfo: Fields = {}
        """Claims that only the userinfo endpoint has."""
        self.fixed_answers: dict[str, tuple[int, Any]] = {}
        """The status and the body with which to answer a path, such as "/token"."""
        self.authorizations: list[Fields] = []
        """The query of each link that a browser has opened."""
        self.device_errors = ["authorization_pending"]
        """The answers in the device flow before the person has entered the code."""
        self.callback_fields: Fields = {}
        """What a hostile page puts into the redirect to the command."""
        self.metadata: Fields = {
            "issuer": self.url,
            "jwks_uri": f"{self.url}/keys",
            "authorization_endpoint": f"{self.url}/authorize",
            "token_endpoint": f"{self.url}/token",
            "device_authorization_endpoint": f"{self.url}/device",
            # On another host, as at Entra ID.
            "userinfo_endpoint": f"http://localhost:{self.server_port}/acme/userinfo",
        }
        self.turn = threading.Lock()
        """While a test holds this, the issuer hangs."""
        self.requests: list[str] = []
        self.refresh_tokens: list[str] = []
        self._grants: dict[str, Fields] = {}
        self.replace_key()

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def replace_key(self) -> None:
        self.key, self.key_id = ec.generate_private_key(ec.SECP256R1()), secrets.token_hex(4)

    def claims(self, claims: Fields) -> Fields:
        """Add the usual claims, and leave out those that are None."""
        usual = {"iss": self.url, "iat": int(time.time()), "exp": int(time.time()) + 600}
        return {name: value for name, value in (usual | claims).items() if value is not None}

    def sign(self, claims: Fields, **headers: str) -> str:
        key = jwt.Key.load(self.key, "ES256")
        return jwt.encode(self.claims(claims), key, "ES256", {"kid": self.key_id, **headers})

    def answer(self, path: str, fields: Fields, authorization: str) -> tuple[int, Any]:
        self.requests.append(path)
        match "down" if self.is_down else path.removeprefix("/acme"):
            case fixed if fixed in self.fixed_answers:
                return self.fixed_answers[fixed]
            case "/userinfo" if authorization == f"Bearer {ACCESS_TOKEN}":
                return 200, self.person | self.userinfo
            case "/.well-known/openid-configuration":
                return 200, self.metadata
            case "/keys":
                key = ECAlgorithm.to_jwk(self.key.public_key(), as_dict=True)
                return 200, {"keys": [{"kty": "RSA", "use": "enc"}, key | {"kid": self.key_id}]}
            case "/job" if authorization.lower() == f"bearer {RUNNER_SECRET}":
                return 200, {"value": self.sign(self.job | {"aud": fields["audience"]})}
            case "/authorize":
                self.authorizations.append(fields)
                query = {"code": self._grant(fields), "state": fields["state"], "iss": self.url}
                return 302, f"{fields['redirect_uri']}?{urlencode(query | self.callback_fields)}"
            case "/device":
                code = self._grant(fields | {"errors": list(self.device_errors)})
                shown = {"user_code": "ABCD-EFGH", "verification_uri": f"{self.url}/activate"}
                return 200, {"device_code": code, "interval": 0, **shown}
            case "/token":
                return self._tokens(fields)
        return 503, "Service Unavailable"

    def _grant(self, fields: Fields) -> str:
        self._grants[code := f"{secrets.token_hex(8)}/{secrets.token_hex(8)}"] = fields
        return code

    def _tokens(self, fields: Fields) -> tuple[int, Fields]:
        code = fields.get("code") or fields.get("device_code") or fields["refresh_token"]
        if errors := self._grants.get(code, {}).get("errors"):
            error = errors.pop(0)
            return 503 if error == "temporarily_unavailable" else 400, {"error": error}
        if self.is_person_disabled or (grant := self._grants.pop(code, None)) is None:
            return 400, {"error": "invalid_grant", "error_description": f"{code} is not active"}
        if fields["grant_type"] != "refresh_token":
            digest = hashlib.sha256(fields["code_verifier"].encode()).digest()
            assert grant["code_challenge"] == base64.urlsafe_b64encode(digest).decode().rstrip("=")
            assert grant.get("redirect_uri") == fields.get("redirect_uri")
            assert "offline_access" in grant["scope"]
        claims = {"aud": fields["client_id"], "nonce": grant.get("nonce")} | self.person
        tokens = {"id_token": self.sign(claims), "access_token": ACCESS_TOKEN}
        lacks_consent = self.needs_consent and grant.get("prompt") != "consent"
        if lacks_consent or not self.sends_refresh_tokens:
            return 200, tokens | {"scope": self.granted_scope}
        self.refresh_tokens.append(self._grant({"prompt": grant.get("prompt")}))
        return 200, tokens | {"refresh_token": self.refresh_tokens[-1]}


class _Handler(BaseHTTPRequestHandler):
    server: Issuer

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        form = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        fields, authorization = dict(parse_qsl(query or form)), self.headers["Authorization"]
        with self.server.turn:
            status, answer = self.server.answer(path, fields, authorization or "")
        self.send_response(status)
        if status == 302:
            self.send_header("Location", answer)
        self.end_headers()
        # JSON allows this escape, and PHP uses it.
        self.wfile.write(json.dumps(answer).replace("/", r"\/").encode())

    def do_POST(self) -> None:
        self.do_GET()

    def log_message(self, *_: Any) -> None:
        pass
