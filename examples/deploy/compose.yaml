# Three nodes behind a load balancer, with a backup, on one machine. In this directory:
#
#   (umask 077; set -C; printf 'COOKIE=%s\nTOKEN=%s\n' $(openssl rand -hex 32) $(openssl rand -hex 16) >.env)
#   docker compose up --wait
#   docker compose exec game statekeeper cluster status
#
# Clients call http://127.0.0.1:8080 with the token, or http://balancer:8080 from other services of
# this file. In your own project, name .env and backups in .gitignore and in .dockerignore.
#
# docs/operate/compose.md has the commands to scale, upgrade, rotate the secrets, restore and recover.
# .env may also set:
#
#   NODES    the number of nodes: at least 2, and 3 to outlive the loss of one
#   MEMORY   the memory limit of each node: 128m or more. An upgrade runs one extra node.
#   DISK     the limit of each store: 32 times MEMORY holds ten times MEMORY in offloaded records
#   PUBLISH  the address of the load balancer
#   BACKUPS  the directory that the service 'backup' sees as /backups
#   REPO     the repository of the backup
#
# For a backup to a remote, set REPO=rclone:REMOTE:PATH, and run the next two commands. Keep a copy of
# rclone.conf elsewhere, and write your REPO wherever the manual has /backups/points.
#
#   sudo install --owner=65532 --mode=600 rclone.conf backups/
#   docker compose up --wait backup
#
# 'docker compose down' and 'up' lose nothing: the actors are in the volume, which only
# 'down --volumes' deletes. Even that keeps the backup. For a full shutdown, use
# 'docker compose stop'. After 'cluster stop', Docker restarts the nodes. Copy the volume only after
# all containers have ended, and start as many as there were.
#
# podman-compose cannot take secrets from the environment. Create 'cookie' and 'token' with
# 'podman secret create', declare them as {external: true}, and write their mode as "0440", with the
# quotes. Build with BUILDAH_FORMAT=docker, or the image has no health check.
#
# Swarm does rolling updates by itself. It needs five changes:
#
# - There, 'game' is one virtual address for all nodes, so write tasks.STACK_game in '--connect'
#   and in SERVICE, with the name of your stack. Not tasks.game: while no node runs, that is looked
#   up on the internet.
# - Swarm publishes a port on all addresses. Delete 'ports', or let the load balancer terminate TLS.
# - Secrets cannot come from the environment: create them with 'docker secret create', and write
#   {external: true} in the last section. Give both 'gid: "65532"' in place of 'group_add'.
# - Delete the nodes' 'healthcheck', so that the image checks /healthz. Swarm lists only healthy containers
#   under that name, and kills the others.
# - Delete 'backup-directory' and 'delete-store'. In 'backup', delete 'depends_on' and 'pull_policy',
#   set REPO to a remote, and add a placement constraint for a machine that runs a node.
#
# Each machine of a swarm has a volume of its own. So after a full shutdown, each machine needs as
# many replicas as it had before. If half of the containers or more vanish at once, and their
# replacements do not get their stores, the others wait for them: see docs/operate/recovery.md.

# Stops at once if a secret is missing. Delete this if the secrets are external.
x-required: ["${COOKIE:?create .env as the top of compose.yaml shows}", "${TOKEN:?set it in .env}"]

services:
  game:
    image: statekeeper
    # PROGRAM names what runs: the players demo, an example such as 'bank', or your own binary.
    build: {context: ../.., dockerfile: examples/deploy/Containerfile, args: {PROGRAM: statekeeper}}
    # The node is its own init. Another one would end the guardian before it reports a crash.
    init: false
    # Each container is a new node with a new name. So no list can name them, and the cluster
    # bootstraps when all are there. With a smaller number, two clusters could form (split brain).
    # A container that you connect to the network by hand needs the service's name:
    # 'docker network connect --alias game'.
    command: ["app", "--connect", "app@game", "--bootstrap-expect", "${NODES:-3}", "--cookie-file", "/run/secrets/cookie"]
    environment:
      # Plain HTTP: anyone who can eavesdrop on the network of these containers sees the token. So
      # publish none of their ports, only that of a proxy that terminates TLS. Between the machines
      # of a swarm, use an encrypted network.
      # For IPv6, write "[::]:21580", and set STATEKEEPER_LISTEN to "[::]:21500".
      STATEKEEPER_HTTP: "0.0.0.0:21580"
      STATEKEEPER_HTTP_PROXY: "true"
      STATEKEEPER_HTTP_TOKEN_FILE: /run/secrets/token
      # The same as stop_grace_period. Running jobs may finish until 9 s before its end.
      STATEKEEPER_STOP_TIME: "60s"
      # The limit of each store. The nodes share the volume, and each counts the same free space as
      # its reserve. So the volume needs DISK for each node, and once more for an upgrade.
      # Offloading needs five times MEMORY, plus 2.5 times the records.
      STATEKEEPER_DISK_MAX: "${DISK:-32GiB}"
    # The secrets belong to root and its group. With a 'uid' here, many releases of Docker refuse to
    # create the container: "getent unable to find entry".
    secrets: [{source: cookie, mode: 0o440}, {source: token, mode: 0o440}]
    group_add: ["0"]
    # The replicas share the volume. Each takes a store in it that no running replica uses, so a new
    # container continues with the data of an old one. An admin command finds all nodes through the
    # volume, and '--node app' picks the one of its own container.
    volumes: ["data:/var/lib/statekeeper"]
    # A node drains, and waits for its running jobs. Then it hands everything over, or writes it to
    # its store in a full shutdown. Change STATEKEEPER_STOP_TIME with this.
    stop_grace_period: 60s
    # Compose does not kill unhealthy containers. Only 'up --wait' and 'depends_on' use the health
    # check, so it tests whether the node serves.
    healthcheck:
      test: ["CMD", "wget", "-q", "-Y", "off", "-O", "-", "http://127.0.0.1:21580/readyz"]
    restart: unless-stopped
    deploy:
      replicas: ${NODES:-3}
      # The limit is the node's memory budget. Without one, each node would count on all the memory
      # of the machine.
      resources: {limits: {memory: "${MEMORY:-1g}"}}
      # Swarm does not wait until all copies are in place. The delay leaves time for that repair:
      # raise it if 'node ok-to-stop' still fails after that time.
      update_config: {parallelism: 1, order: start-first, delay: 30s}

  balancer:
    image: docker.io/library/haproxy:lts-alpine
    environment: {SERVICE: game}
    configs: [{source: haproxy, target: /usr/local/etc/haproxy/haproxy.cfg}]
    # This is plain HTTP too. For clients on other machines, bind TLS in haproxy.cfg.
    ports: ["${PUBLISH:-127.0.0.1:8080}:8080"]
    healthcheck:
      test: ["CMD", "wget", "-q", "-Y", "off", "-O", "-", "http://127.0.0.1:8080/readyz"]
      # 'up --wait' fails for an unhealthy container, so an outage of the nodes must not count.
      interval: 5s
      retries: 720
    restart: unless-stopped

  # Writes a restore point each minute. 'docker compose run --rm backup' runs the other 'backup'
  # commands. It is no node, and reaches any of them through its admin socket in the volume.
  backup:
    image: statekeeper
    pull_policy: never # 'game' builds it
    hostname: backup # by this name and the path, the cluster notices a lost repository
    entrypoint: ["statekeeper", "backup"]
    command: ["create", "${REPO:-/backups/points}", "--every", "1m"]
    environment: {RCLONE_CONFIG: /backups/rclone.conf}
    # The backup is in a directory of the machine, since 'down --volumes' would delete a volume.
    volumes: ["data:/var/lib/statekeeper:ro", "${BACKUPS:-./backups}:/backups:z"]
    depends_on: {backup-directory: {condition: service_completed_successfully}}
    # The image's check is for a node. 'cluster status' and the metrics have the age of the last point.
    healthcheck: {disable: true}
    restart: unless-stopped
    # The command keeps all keys in memory. Raise this beyond two million actors.
    deploy: {resources: {limits: {memory: 1g}}}

  # Docker creates a missing directory for root, so this gives the repository to the image's user.
  backup-directory:
    image: statekeeper
    pull_policy: never
    user: "0"
    network_mode: none
    entrypoint: ["busybox", "sh", "-ec"]
    command: ["busybox mkdir -p -m 700 /backups/points; busybox chown 65532:65532 /backups/points"]
    volumes: ["${BACKUPS:-./backups}:/backups:z"]
    healthcheck: {disable: true}

  # 'docker compose run --rm delete-store ID' deletes the records of a removed container. A later
  # container could otherwise take that store, and bring old states back after a loss. Run it only
  # after 'wait_safe', as docs/operate/compose.md does. Records that were set aside stay. If an upgrade
  # stops before this step, the next new container takes the store, and replaces its records.
  delete-store:
    image: statekeeper
    pull_policy: never
    profiles: [tools] # 'up' does not run it
    network_mode: none
    entrypoint:
      - busybox
      - sh
      - -ec
      - |
        for store in /var/lib/statekeeper/*.disk; do
            if busybox grep -qxF "node app@$${1:0:12}" $$store/folder && [ -d $$store/records ]; then
                # After an interruption, the next node of this store deletes 'trash'.
                busybox mv $$store/records $$store/trash
                busybox rm -r $$store/trash
                echo "deleted the records in $$store"
                exit
            fi
        done
        echo "no store has records of the container '$$1'; nothing was deleted" >&2
        exit 1
      - delete-store
    volumes: ["data:/var/lib/statekeeper"]
    healthcheck: {disable: true}

configs:
  haproxy: {file: haproxy.cfg}

volumes:
  data: {}

secrets:
  cookie: {environment: COOKIE}
  token: {environment: TOKEN}
