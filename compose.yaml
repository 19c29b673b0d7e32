# A node for a team: docker compose up --detach
# Tested with Docker Compose on podman; untried with a Docker engine. See docs/manual/containers.md.
services:
  dpip:
    build:
      context: .
      dockerfile: Containerfile
    ports:
      - "4747:4747" # for this machine only: "127.0.0.1:4747:4747"
    environment: # without a value: taken from your shell, or from .env
      DPIP_ALLOWED_HOSTS:
      DPIP_INDEX_URL:
      DPIP_PUBLIC_SERVICES: # public-packages, for a cache whose clients need no token
      DPIP_STORE_SIZE:
    volumes:
      - data:/var/lib/dpip
    restart: unless-stopped
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  data:
