# An application whose files are in the cluster's folder shop/, so they follow it to any machine. For the cluster of
# secure.yml, run this in the checkout. It creates the application's own directory with a token and the CA certificate,
# and a retention rule, so that you can undo a deletion:
#
#   mkdir -p -m 700 ~/shop
#   test -e ~/shop/compose.yml || cp deploy/compose/volume.yml ~/shop/compose.yml
#   export COMPOSE_FILE=deploy/compose/secure.yml
#   token=$(docker compose exec -T quintet-1 quintet-fs users add shop --write shop/) && echo "$token" >~/shop/token
#   docker compose exec -T quintet-1 quintet-fs --user operator keep shop/ --days 7 --versions 10
#   ca=$(docker compose exec -T quintet-1 cat /var/lib/quintet/ca.pem) && echo "$ca" >~/shop/ca.pem
#   docker compose -f ~/shop/compose.yml up --wait
#
# In the service "app", put your own image, user and command, and keep the rest. Give quintet-volume the same user. For a
# cluster on other machines, name those in QUINTET_SERVERS, and delete "networks". Each further volume needs its own
# directory in place of /mnt/quintet-shop. See docs/volumes.md.

services:
  mount:
    image: quintet
    pull_policy: never
    entrypoint: [quintet-volume, "10001:10001", shop/, /mnt/volume/data] # Ubuntu's AppArmor allows FUSE below /mnt.
    environment:
      QUINTET_SERVERS: quintet-1,quintet-2,quintet-3,quintet-4,quintet-5
      QUINTET_CA: /run/secrets/ca.pem
      QUINTET_USER: shop
      QUINTET_TOKEN_FILE: /run/secrets/token
    secrets: [ca.pem, token]
    networks: [cluster]
    volumes: ["/mnt/quintet-shop:/mnt/volume:rshared"]
    user: "0:0"
    devices: [/dev/fuse]
    cap_drop: [ALL]
    cap_add: [SYS_ADMIN, CHOWN, DAC_OVERRIDE, LINUX_IMMUTABLE]
    security_opt: ["no-new-privileges:true", "apparmor:unconfined"] # The default profile forbids mounting.
    read_only: true
    restart: unless-stopped
    stop_grace_period: 90s
    healthcheck: # stat asks the cluster. It can't be killed while it waits, so it runs in the background.
      test: [CMD-SHELL, "(stat -f -c %T /mnt/volume/data 2>&1 &) | timeout 8 grep ^fuse"]
      interval: 10s
      start_period: 60s

  app:
    image: quintet
    pull_policy: never
    user: "10001:10001"
    command: # An example, which adds a row every second.
      - python3
      - -c
      - |
        import sqlite3, time
        db = sqlite3.connect("shop.db", isolation_level=None)
        db.executescript("PRAGMA journal_mode=WAL; CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY)")
        while True:
            print("order", db.execute("INSERT INTO orders DEFAULT VALUES").lastrowid, flush=True)
            time.sleep(1)
    # Wait for the mount, since depends_on has no effect on restarts. Then run the command in it, beside a loop that
    # keeps the mount busy, so that the sidecar waits for the last save. The loop stops the command if the sidecar asks
    # for that, or if the mount fails, since open files stay unusable.
    entrypoint:
      - sh
      - -c
      - |
        may_run() { [ ! -e /volume/data.stopping ]; }
        until may_run && cd /volume/data && mountpoint -q . && [ -w . ]; do
          cd /; echo waiting for the mount; sleep 1
        done 2>/dev/null
        (while may_run && stat -f . >/dev/null; do sleep 2; done; kill $$$$; sleep 30; kill -9 $$$$) &
        exec "$$@"
      - sh
    init: true # The first process of a container would ignore the signal.
    volumes: ["/mnt/quintet-shop:/volume:rslave"] # A bind of the mount itself would stay dead after a restart.
    depends_on: [mount]
    cap_drop: [ALL]
    restart: unless-stopped
    stop_grace_period: 30s
    healthcheck:
      test: [CMD, test, -w, /volume/data]
      interval: 10s
      start_period: 60s

secrets:
  ca.pem: {file: ca.pem}
  token: {file: token}

networks:
  cluster: {name: quintet-secure_default, external: true}
