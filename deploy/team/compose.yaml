# A team's server: two dpip servers behind nginx, with PostgreSQL and your bucket.
# Tested with Docker Compose on podman; untried with a Docker engine.
# See docs/manual/several-servers.md for the variables, which come from your shell or from .env.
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
  networks:
    default: { aliases: [dpip-servers] } # one name for all running servers, which nginx looks up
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
    hostname: dpip-1
    volumes: ["cache-1:/var/lib/dpip"]
  dpip-2:
    <<: *dpip
    hostname: dpip-2
    volumes: ["cache-2:/var/lib/dpip"]
  nginx:
    image: nginx:stable
    ports: ["8080:8080"]
    volumes: ["./nginx-compose.conf:/etc/nginx/conf.d/default.conf:ro"]
    # nginx has to be told the address of the DNS server, which differs between Docker and podman.
    entrypoint:
      - sh
      - -ec
      - |
        awk '/^nameserver [0-9.]+$$/ { print "resolver", $$2, "valid=1s ipv6=off;"; exit }' \
          /etc/resolv.conf > /etc/nginx/conf.d/resolver.conf
        exec nginx -g 'daemon off;'
    depends_on: [dpip-1, dpip-2]
    restart: unless-stopped
  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: dpip
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?}
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=dpip]
      interval: 5s
      start_period: 60s
    volumes: ["database:/var/lib/postgresql/data"]
    restart: unless-stopped

volumes:
  database:
  cache-1:
  cache-2:
