"""The protocol of package indexes (the Simple repository API): model, client and server.

Ask the index at `index_url` for a project, in whichever format it has, and write the page as HTML:

    >>> import asyncio
    >>> from contextlib import aclosing
    >>> from dpip.simple.client import IndexClient
    >>> from dpip.simple.codecs import decode_html_page, encode_html_page
    >>> from dpip.simple.names import normalize
    >>> async def fetch(name):
    ...     async with aclosing(IndexClient(index_url)) as client:
    ...         return await client.project(normalize(name))
    >>> project = asyncio.run(fetch("Desk_Lamp"))
    >>> project.name, project.versions
    ('desk-lamp', ('1.0', '2.0'))
    >>> html = encode_html_page(project)
    >>> [file.filename for file in decode_html_page(html, name=project.name).files]
    ['desk_lamp-1.0-py3-none-any.whl', 'desk_lamp-2.0-py3-none-any.whl']

The interface is these modules, and an import contract keeps the rest of dpip to them:

    names              normalized project names, and the parser of the names of files
    filenames          the release in the name of a file, and whether the name is safe
    model              `Project` and `File`: what a page says
    codecs             pages as JSON and as HTML
    page               a request for a page, the index's response, and filters
    answers            what a response says: a page, no such project, a refusal, or nothing usable
    repository         the errors, and what a server needs of a source of files
    routing            the one source of each project name
    archive_metadata   the metadata in wheels and sdists
    provenance         the attestations of a file
    upload             the form that twine sends, and its checks
    client             requests to an index, with aiohttp
    server             answers to package tools, with Starlette

Only the last two load a library for HTTP. Commands import the others when they start.
"""
