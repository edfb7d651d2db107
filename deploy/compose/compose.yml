# secure.yml has TLS and users. This file is for a cluster that you configure by hand, and has neither.
# With --open, anybody who can reach the servers can read and change all files.
#
# Five servers on one machine, with the same ports as those of bin/start_cluster. In the checkout:
#
#   docker compose -f deploy/compose/compose.yml up --build --wait
#   bin/fs --servers localhost:8080,localhost:8081 status
#
# The first start needs all five containers. Then set "new_cluster": false in cluster.json. Otherwise the servers found a
# second, empty cluster if they all lose their volumes.
# Set it to true again only to begin afresh, after `docker compose down --volumes`.
#
# After `members remove`, that server's container only waits. Delete its service here, and run `up` with --remove-orphans.

name: quintet

x-server: &server
  image: quintet
  pull_policy: never # quintet-1 builds it for all.
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  configs:
    - source: cluster.json
      target: /etc/quintet/cluster.json
  healthcheck: # Podman splits these arguments at spaces.
    test: ["CMD", "python3", "-m", "fileserver.server.monitoring.health_check", "http://127.0.0.1:8180/health"]
    interval: 10s
    timeout: 5s
    start_period: 60s

services:
  quintet-1:
    <<: *server
    build:
      context: ../..
      dockerfile: deploy/container/Containerfile
    command: --id 1 --wait --open
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:8180:8180", "127.0.0.1:8380:8380"]
    volumes: ["data-1:/var/lib/quintet"]
  quintet-2:
    <<: *server
    command: --id 2 --wait --open
    ports: ["127.0.0.1:8081:8080", "127.0.0.1:8181:8180", "127.0.0.1:8381:8380"]
    volumes: ["data-2:/var/lib/quintet"]
  quintet-3:
    <<: *server
    command: --id 3 --wait --open
    ports: ["127.0.0.1:8082:8080", "127.0.0.1:8182:8180", "127.0.0.1:8382:8380"]
    volumes: ["data-3:/var/lib/quintet"]
  quintet-4:
    <<: *server
    command: --id 4 --wait --open
    ports: ["127.0.0.1:8083:8080", "127.0.0.1:8183:8180", "127.0.0.1:8383:8380"]
    volumes: ["data-4:/var/lib/quintet"]
  quintet-5:
    <<: *server
    command: --id 5 --wait --open
    ports: ["127.0.0.1:8084:8080", "127.0.0.1:8184:8180", "127.0.0.1:8384:8380"]
    volumes: ["data-5:/var/lib/quintet"]

configs:
  cluster.json:
    file: cluster.json

volumes:
  data-1:
  data-2:
  data-3:
  data-4:
  data-5:
