"""Teams: a member asks its team server for rules, pages and files.

The team only adds inputs to what exists (docs/design.md#members):

1. `node/access/policy.py` holds a request for packages until `membership.py` has current rules.
2. `client.py` asks, `server.py` answers, and `protocol.py` ties the two together. Between queries,
   `members.py` holds one open until the rules change.
3. `stored_rules.py` writes the rules to `state.db`, from where the routing table and the guard read
   them.
4. `sources.py` fetches the team's names, and copies of public pages and files.
5. The rules that `issuer.py` builds carry a signed receipt (`receipts.py`). A server that has lost
   them takes it back from a member, and waits for its owner (`recovery.py`,
   docs/design.md#restored-servers).

`service.py` puts these into a node, in its two roles: `as_member.py` and `as_server.py`.
`projects.py` checks that a project names the team's index safely. A member who has signed in has an
ordinary invitation, whose token `features/identity/` issues and renews. `features/servers/` lets a
team have several servers.
"""
