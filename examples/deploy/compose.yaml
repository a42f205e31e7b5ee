# Several nodes behind one service name. In this directory:
#
#   (umask 077; printf 'COOKIE=%s\nTOKEN=%s\n' $(openssl rand -hex 32) $(openssl rand -hex 16) >.env)
#   docker compose up --wait
#   docker compose exec game statekeeper --remsh app
#
# Other services of this file reach the nodes at http://game:21580, with the token. In your own
# project, name .env in .gitignore and in .dockerignore.
#
# 'docker compose down' and 'up' lose nothing: the actors are in the volume, which only
# 'down --volumes' deletes. So for a new release, 'up --detach --build' is enough, if a short
# downtime is acceptable. For a rolling upgrade without downtime, add two new containers first:
#
#   docker compose build
#   docker compose up --detach --no-recreate --scale game=5
#
# Then 'docker stop' and 'docker rm' the three old ones, one at a time, and run the last line again
# with game=3. Before each stop:
#
#   docker exec NEW_CONTAINER statekeeper --remsh app --eval wait_safe
#
# For a full shutdown, use 'docker compose stop'. After 'stop_all', Docker restarts the nodes.
#
# podman-compose needs two changes:
#
# - Secrets cannot come from the environment. Create 'cookie' and 'token' with
#   'openssl rand -hex 32 | podman secret create NAME -', and write {external: true} in the last two
#   lines. Write their modes as "0400", with the quotes.
# - Set BUILDAH_FORMAT=docker, or the build drops the settings of the health check.
#
# Swarm does rolling updates by itself. It needs three changes:
#
# - There, 'game' is one virtual address for all nodes, so connect to app@tasks.STACK_game, with the
#   name of your stack. Not to tasks.game: while no node runs, that is looked up on the internet.
# - Secrets cannot come from the environment: create them with 'docker secret create', and write
#   {external: true} in the last two lines.
# - Delete 'healthcheck', so that the image checks /healthz. Swarm lists only healthy containers
#   under that name, and kills the others.
#
# Each machine of a swarm has a volume of its own. So after a full shutdown, each machine needs as
# many replicas as it had before.

services:
  game:
    image: statekeeper
    # PROGRAM names what runs: the players demo, an example such as 'bank', or your own binary.
    build: {context: ../.., dockerfile: examples/deploy/Containerfile, args: {PROGRAM: statekeeper}}
    # The node is its own init. Another one would end the guardian before it reports a crash.
    init: false
    # Each container is a new node with a new name. So no list can name them, and the cluster
    # bootstraps when all 3 are there. With a smaller number, two clusters could form (split brain).
    # Change the number when you scale up or down for good.
    command: ["app", "--connect", "app@game", "--begin-with", "3", "--cookie-file", "/run/secrets/cookie"]
    environment:
      # Plain HTTP: anyone who can eavesdrop on the network of these containers sees the token. So
      # publish none of their ports, only that of a proxy that terminates TLS. Between the machines
      # of a swarm, use an encrypted network.
      # For IPv6, write "[::]:21580", and set STATEKEEPER_LISTEN to "[::]:21500".
      STATEKEEPER_HTTP: "0.0.0.0:21580"
      STATEKEEPER_HTTP_PROXY: "true"
      STATEKEEPER_HTTP_TOKEN_FILE: /run/secrets/token
      # An Idempotency-Key that comes again with another call gets 422.
      STATEKEEPER_HTTP_REFUSE_REUSED_KEYS: "true"
    secrets:
      - {source: cookie, uid: "65532", mode: 0o400}
      - {source: token, uid: "65532", mode: 0o400}
    # The replicas share the volume. Each takes a store in it that no running replica uses, so a new
    # container continues with the data of an old one.
    volumes: ["data:/var/lib/statekeeper"]
    # A node drains for 3 s. Then it hands everything over, or writes it to its store in a full
    # shutdown. That takes 9 s at most.
    stop_grace_period: 15s
    # Compose does not kill unhealthy containers. Only 'up --wait' and 'depends_on' use the health
    # check, so it tests whether the node serves.
    healthcheck:
      test: ["CMD", "wget", "-q", "-Y", "off", "-O", "-", "http://127.0.0.1:21580/readyz"]
    restart: unless-stopped
    deploy:
      replicas: 3
      # Swarm does not wait until all copies are in place. The delay leaves time for that repair:
      # raise it if 'wait_safe' takes longer.
      update_config: {parallelism: 1, order: start-first, delay: 30s}

volumes:
  data: {}

secrets:
  cookie: {environment: COOKIE}
  token: {environment: TOKEN}
