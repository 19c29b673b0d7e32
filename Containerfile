# A dpip node: docker build --file Containerfile --tag localhost/dpip .
# Its clients need a token. For an open cache, run it with DPIP_PUBLIC_SERVICES=public-packages.
# BASE is any image with Python 3.11 or later and its venv module.
ARG BASE=python:3.13-slim

FROM ${BASE} AS build
# For the C extension, which only makes dpip faster.
RUN command -v cc \
    || (apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev) \
    || echo "no compiler: building without the C extension"
ARG PIP_INDEX_URL
ARG EXTRAS
COPY . /source
# Dependencies get the versions that dpip is tested with.
RUN sed -n 's/^\([a-z0-9].*\) \\$/\1/p' /source/locks/dev.txt > /tmp/versions.txt \
    && python3 -m venv /opt/dpip \
    && /opt/dpip/bin/python -m pip install --no-cache-dir --constraint /tmp/versions.txt "/source${EXTRAS:+[$EXTRAS]}"

FROM ${BASE}
COPY --from=build /opt/dpip /opt/dpip
RUN echo 'dpip:x:10001:10001::/var/lib/dpip:/bin/sh' >> /etc/passwd \
    && echo 'dpip:x:10001:' >> /etc/group \
    && install -d -m 1777 /var/lib/dpip
# The home is a folder in the volume, so that the node owns it, whoever owns the volume. That is
# like /tmp, because a CI job that runs as root refuses a home which the user dpip could replace.
ENV PATH=/opt/dpip/bin:/usr/local/bin:/usr/bin:/bin \
    DPIP_HOME=/var/lib/dpip/node \
    DPIP_HOST=0.0.0.0 \
    DPIP_PORT=4747
USER 10001:10001
WORKDIR /var/lib/dpip
VOLUME /var/lib/dpip
EXPOSE 4747
HEALTHCHECK --interval=30s --timeout=10s --start-period=120s CMD ["python", "-Ic", "\
import http.client, os; \
node = http.client.HTTPConnection('127.0.0.1', int(os.environ['DPIP_PORT'])); \
node.request('GET', '/healthz'); \
raise SystemExit(node.getresponse().status != 200)"]
ENTRYPOINT ["dpip"]
CMD ["node", "run"]
