# A team's server: two dpip servers behind nginx, with PostgreSQL and your bucket.
# Checked against the Compose schema; untried with a Docker engine.
# See docs/how-to/several-servers.md for the variables, which come from your shell or from .env.
#
#   docker compose run --rm dpip-1 node migrate     # once, to create the team
#   docker compose up --detach
x-dpip: &dpip
  build:
    context: ../..
    dockerfile: Containerfile
    args: { EXTRAS: postgres }
  environment:
    DPIP_DATABASE_URL: postgresql://dpip@postgres/dpip
    PGPASSWORD: ${POSTGRES_PASSWORD:?}
    DPIP_ARCHIVE_URL: ${DPIP_ARCHIVE_URL:?}
    AWS_ACCESS_KEY_ID:
    AWS_SECRET_ACCESS_KEY:
    DPIP_PUBLIC_URL: ${DPIP_PUBLIC_URL:?}
    DPIP_INDEX_URL:
    DPIP_TRUSTED_PROXIES: 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16 # only nginx reaches the servers
    DPIP_STOP_TIMEOUT: 60s
  stop_grace_period: 75s
  depends_on:
    postgres: { condition: service_healthy }
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  dpip-1:
    <<: *dpip
    volumes: ["cache-1:/var/lib/dpip"]
  dpip-2:
    <<: *dpip
    volumes: ["cache-2:/var/lib/dpip"]
  nginx:
    image: nginx:stable
    ports: ["8080:8080"]
    volumes: ["./nginx.conf:/etc/nginx/conf.d/default.conf:ro"]
    depends_on: # nginx looks up the servers' addresses only when it starts
      dpip-1: { condition: service_started, restart: true }
      dpip-2: { condition: service_started, restart: true }
    restart: unless-stopped
  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: dpip
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?}
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=dpip]
      interval: 5s
    volumes: ["database:/var/lib/postgresql/data"]
    restart: unless-stopped

volumes:
  database:
  cache-1:
  cache-2:
