"""Signing in: one exchange, from an OpenID Connect (OIDC) identity to a short-lived dpip token.

An *issuer*, such as GitHub Actions or a company's Keycloak, signs an *ID token* with *claims* about
a CI job or a person. The owner's *trust rules* say which claims get which rights. dpip has no
users, passwords or groups of its own (docs/design.md#signing-in).

    rules.py      what a trust rule may say, and whom it matches
    commands.py   `dpip private trust`
    protocol.py   the paths and messages of the exchange
    provider.py   what both sides ask an issuer, with `json_client.py`
    server/       verifies ID tokens, and issues dpip tokens
    client/       gets ID tokens, and keeps a member signed in
"""
