# Several nodes behind one name. In this folder:
#
#   echo "COOKIE=$(openssl rand -hex 32)" >.env
#   docker compose up --detach
#   docker compose exec game statekeeper --remsh app
#
# 'docker compose down' and 'up' lose nothing: the players are in the volume, which only 'down --volumes' deletes. So for a new release,
# 'up --detach --build' is enough, if the cluster may be away for a moment. If it must answer all the time, add two new containers first:
#
#   docker compose build
#   docker compose up --detach --no-recreate --scale game=5
#
# Then 'docker stop' and 'docker rm' the three old ones, one after the other, and type the last line again with game=3. Before each stop:
#
#   docker exec NEW_CONTAINER statekeeper --remsh app --eval wait_safe
#
# Swarm replaces one after the other by itself. There, 'game' is one address for all nodes, so connect to app@tasks.game. And there the
# cookie cannot come from the environment: make it a secret with 'docker secret create', and write {external: true} in the last line.
# Each machine of a swarm has a volume of its own. So after a stop of all, each machine needs as many replicas as it had before.

services:
  game:
    image: statekeeper
    build: {context: ../.., dockerfile: examples/deploy/Containerfile}
    # Each container is a new node with a new name. So no list can name them, and the cluster begins when all 3 are there. With a smaller
    # number, two clusters could begin. When you stay with more or fewer containers, change it.
    command: ["app", "--connect", "app@game", "--begin-with", "3", "--cookie-file", "/run/secrets/cookie"]
    secrets:
      - {source: cookie, uid: "65532", mode: 0o400}
    # The replicas share the volume. Each takes a folder in it that no running one has, so a new container goes on where an old one ended.
    volumes: ["data:/var/lib/statekeeper"]
    # A node hands everything over before it ends, or writes it to its folder if all stop together. That takes 9 s at most.
    stop_grace_period: 15s
    # Swarm ends what is unhealthy for that many checks. A node that waits for others must live: it may have the last copy.
    healthcheck: {retries: 100000}
    restart: unless-stopped
    deploy:
      replicas: 3
      update_config: {parallelism: 1, order: start-first}

volumes:
  data: {}

secrets:
  cookie: {environment: COOKIE}
