"""HTTP gateway for IPFS content (https://specs.ipfs.tech/http-gateways/).

`server.GatewayServer` answers requests for the trustless gateway (blocks, CAR files and IPNS
records, which clients verify) and the path gateway (files and directories, for clients that trust
the server). `dispatch.answer` turns a `GatewayRequest` into a `GatewayResponse`; only `server`
needs Starlette.
"""
