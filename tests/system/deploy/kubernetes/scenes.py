"""Follows docs/operate/kubernetes.md under load. `run.sh` starts this beside a new Kubernetes.

Usage: scenes.py [SCENE...]

The first start always runs. After each scene, the cluster must be healthy, and must have exactly
the writes of the ledger. A scene reports all its failures, and the next one still runs.
"""

import json
import re
import shutil
import sys
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import manual
from commands import Failure, attempt, run, wait_until
from ledger import Load, points_in, status_of
from pods import (
    Pods,
    evict,
    get,
    is_routed,
    link,
    reserve_tmpfs,
    service_address,
    token,
)

IMAGE = "localhost/statekeeper"
UPGRADE = "Upgrade or roll back"
BACKUP = "Back up and restore"
STATUS = "statekeeper cluster status"

# The commands that abandon data, with their older spellings.
DESTRUCTIVE = re.compile(r"\bforget\b|backup recover|accept[-_]loss")

# A planned step fails no call, but a busy machine may cost a node its lease for a moment.
PLANNED_FAILED_SHARE_MAX = 0.02


class Cluster:
    """The pods and the ledger, which all scenes share, and the failures of the current scene."""

    def __init__(self) -> None:
        self.pods = Pods()
        self.ledger: dict[str, int] = {}
        self.failures: list[str] = []

    def expect(self, holds: object, otherwise: str) -> None:
        """Records a failure, and lets the scene go on."""
        if not holds:
            self.failures.append(otherwise)

    def expect_stops(self, expected: list[str], fewest_ready: int) -> None:
        """Checks which pods were stopped since the last check, and how many stayed ready."""
        pods = self.pods
        self.expect(pods.stopped == expected, f"{pods.stopped} were stopped, not {expected}")
        self.expect(pods.fewest_ready >= fewest_ready, f"only {pods.fewest_ready} pods were ready")
        pods.begin_record()

    def await_ready(self) -> float:
        return wait_until("all pods are ready", lambda: self.pods.ready() == all_pods())

    def settle(self) -> None:
        """Waits until all pods are ready, and the cluster calls itself healthy."""
        self.await_ready()
        wait_until("the cluster is healthy", is_healthy)


def first_start(cluster: Cluster) -> None:
    manual.copy_files(f"{IMAGE}:1")
    began = time.monotonic()
    texts = []
    with ThreadPoolExecutor() as executor:
        deployed = executor.submit(manual.follow, "Deploy")
        while not deployed.done():
            texts += [
                attempt(f"kubectl exec {pod} -- {STATUS}").stdout for pod in cluster.pods.running()
            ]
            time.sleep(2)
    texts.append(deployed.result())
    print(f"  the pods were ready after {time.monotonic() - began:.0f} s")
    texts += [run(f"kubectl logs {pod}") for pod in all_pods()]
    advice = [line for text in texts for line in text.splitlines() if DESTRUCTIVE.search(line)]
    cluster.expect(
        not advice, f"{len(advice)} lines advise to abandon data: {advice[:1] + advice[-1:]}"
    )


def rollout(cluster: Cluster, _: Load) -> None:
    manual.follow(UPGRADE, IMAGE=f"{IMAGE}:2")
    cluster.expect_stops(all_pods()[::-1], manual.replicas() - 1)
    images = set(run("kubectl get pods --output=jsonpath={..spec.containers[*].image}").split())
    cluster.expect(images == {f"{IMAGE}:2"}, f"the pods have the images {images}")


def bad_image(cluster: Cluster, _: Load) -> None:
    """The rollout stops at one pod, and the rollback replaces only that one."""
    image = node_container()["image"]
    last = all_pods()[-1]
    ended = attempt("export TIMEOUT=20\n" + manual.block(UPGRADE, IMAGE=f"{IMAGE}:missing"))
    is_stopped = ended.returncode == 1 and f"progress: {last} is not ready" in ended.stdout
    cluster.expect(is_stopped, f"the script did not stop at {last}:\n{ended.stdout}")
    manual.follow(UPGRADE, IMAGE=image)
    cluster.expect_stops([last, last], manual.replicas() - 1)


def scale_up(cluster: Cluster, _: Load) -> None:
    manual.edit("replicas: 3", "replicas: 5")
    manual.apply()
    cluster.settle()
    cluster.expect_stops([], 3)


def change_template(cluster: Cluster, load: Load) -> None:
    """Applying the file stops no pod, also after scaling."""
    manual.edit("annotations: {", "annotations: {changed: 'yes', ")
    manual.apply()
    wait_until("Kubernetes has seen the change", is_observed)
    load.await_round()
    cluster.expect_stops([], manual.replicas())


def scale_down(cluster: Cluster, _: Load) -> None:
    for last in all_pods()[:2:-1]:
        manual.follow("Add or remove nodes")
        cluster.expect_stops([last], manual.replicas())
    cluster.expect(manual.replicas() == 3, f"the file asks for {manual.replicas()} pods")


def evictions(cluster: Cluster, _: Load) -> None:
    evict_all(cluster)
    expect_no_wait_for_removed_pods(cluster)


def second_token(cluster: Cluster, _: Load) -> None:
    """The clients keep using the old token."""
    new = uuid.uuid4().hex
    manual.follow("Rotate the secrets", OLD=token("app-token"), NEW=new)
    pods = cluster.pods.current.values()
    wait_until(
        "all pods accept the new token",
        lambda: all(status_of(pod.address, "/cluster", new) == 200 for pod in pods),
    )


def stop_all(cluster: Cluster, _: Load) -> None:
    manual.follow("Stop all nodes")
    cluster.expect(not run("kubectl get pods --output=name"), "a pod is left")
    start_all(cluster)
    expect_no_wait_for_removed_pods(cluster)


def kill_all(cluster: Cluster, _: Load) -> None:
    killed = {pod.container for pod in cluster.pods.current.values()}
    cluster.pods.kill(all_pods())
    wait_until(
        "all containers have started again",
        lambda: all(pod.container not in killed | {None} for pod in cluster.pods.current.values()),
    )


def silent_pod(cluster: Cluster, _: Load) -> None:
    # The first probe may begin a period after the silence. Then each waits for its timeout.
    probe = node_container()["readinessProbe"]
    period = probe["periodSeconds"]
    noticed = period + probe["failureThreshold"] * max(period, probe["timeoutSeconds"])
    cluster.expect(noticed <= 8, f"the probe may need {noticed} s, and the service 2 s more")

    address = cluster.pods.current["app-1"].address
    cluster.expect(is_routed(address), "the service does not route to a ready pod")
    cable = link("app-1")
    run(f"ip link set {cable} nomaster")
    waited = wait_until("the service avoids the pod", lambda: not is_routed(address))
    run(f"ip link set {cable} master pods")
    print(f"  the service avoided the pod after {waited:.1f} s")
    cluster.expect_stops([], manual.replicas() - 1)


def lost_volume(cluster: Cluster, _: Load) -> None:
    cluster.pods.lose(["app-1"])


def full_volume(cluster: Cluster, _: Load) -> None:
    """One full volume keeps no restarted pod out of the service."""
    directory = reserve_tmpfs("app-1")
    cluster.pods.lose(["app-1"])
    cluster.settle()
    ballast = directory / "ballast"
    run(f"fallocate --length {shutil.disk_usage(directory).free - 2**20} {ballast}")
    wait_until("the volume is full", has_full_disk)
    evict_all(cluster)
    wait_until("the volume is still full", has_full_disk)
    ballast.unlink()


def cold_start_with_new_volume(cluster: Cluster, _: Load) -> None:
    manual.follow("Stop all nodes")
    run("kubectl delete pvc data-app-1")
    start_all(cluster)


def two_lost_volumes(cluster: Cluster, load: Load) -> None:
    """All players go back to the restore point, while the clients keep calling."""
    in_sidecar = "kubectl exec app-1 --container backup -- statekeeper backup"
    before = dict(cluster.ledger)
    manual.follow(BACKUP)
    wait_until(
        "there is a point",
        lambda: attempt(f"{in_sidecar} verify rclone:backup:game").returncode == 0,
    )
    load.await_round()
    cluster.pods.lose(["app-0", "app-2"])
    wait_until("the new pods run", lambda: cluster.pods.running() == all_pods())
    wait_until("no pod is ready", lambda: not cluster.pods.ready())
    expect_access_in_an_outage(cluster)
    expect_no_rollout_in_an_outage(cluster)

    run(f"{in_sidecar} export rclone:backup:game - >point.jsonl")
    point = points_in(Path("point.jsonl").read_text())
    is_between = all(before[key] <= point.get(key, 0) <= now for key, now in cluster.ledger.items())
    cluster.expect(is_between, f"the point has a state that the ledger never had: {point}")
    print(f"  the point lacks {sum(cluster.ledger.values()) - sum(point.values())} later writes")
    cluster.ledger.update(point)
    manual.follow(BACKUP, 1)


def evict_all(cluster: Cluster) -> None:
    """Evicts all pods as fast as the disruption budget allows, as a series of drains does."""
    cluster.pods.begin_record()
    for pod in all_pods():
        wait_until(f"{pod} may be evicted", partial(evict, pod))
    wait_until("the last pod stops", lambda: all_pods()[-1] in cluster.pods.stopped)
    cluster.await_ready()
    cluster.expect_stops(all_pods(), manual.replicas() - 1)


def start_all(cluster: Cluster) -> None:
    manual.apply()
    print(f"  the pods were ready after {cluster.await_ready():.0f} s")


def expect_no_wait_for_removed_pods(cluster: Cluster) -> None:
    for pod in all_pods():
        lines = [line for line in run(f"kubectl logs {pod}").splitlines() if "wait" in line]
        wrong = [line for line in lines if set(re.findall(r"app-\d", line)) - set(all_pods())]
        cluster.expect(not wrong, f"{pod} waited for a removed pod: {wrong[:1]}")


def expect_access_in_an_outage(cluster: Cluster) -> None:
    """A pod that is not ready is alive. Operators reach it, and Prometheus reads its metrics."""
    pod = cluster.pods.current["app-1"].address
    dashboard = service_address("game-dashboard")
    of_clients = token("app-token")
    of_prometheus = token("app-metrics-token")
    liveness = node_container()["livenessProbe"]["httpGet"]["path"]
    cluster.expect(status_of(pod, liveness) == 200, "a waiting pod is not alive")
    cluster.expect(status_of(pod, "/metrics", of_prometheus) == 200, "Prometheus gets no metrics")
    cluster.expect(status_of(pod, "/metrics") == 401, "the metrics need no token")
    cluster.expect(
        status_of(pod, "/openapi.json", of_prometheus) in (401, 403), "Prometheus reads more"
    )
    wait_until(
        "operators reach the dashboard",
        lambda: all(status_of(dashboard, path, of_clients) == 200 for path in ("/", "/cluster")),
    )


def expect_no_rollout_in_an_outage(cluster: Cluster) -> None:
    cluster.pods.begin_record()
    ended = attempt("kubectl rollout restart statefulset/app; TIMEOUT=5 ./rollout.sh")
    cluster.expect("are not ready" in ended.stdout, f"the script did not wait:\n{ended.stdout}")
    cluster.expect_stops([], 0)


def all_pods() -> list[str]:
    return [f"app-{number}" for number in range(manual.replicas())]


def node_container() -> dict[str, Any]:
    return dict(get("statefulset/app")["spec"]["template"]["spec"]["containers"][0])


def is_observed() -> bool:
    statefulset = get("statefulset/app")
    return bool(
        statefulset["status"]["observedGeneration"] == statefulset["metadata"]["generation"]
    )


def has_full_disk() -> bool:
    return "disk_full" in attempt("kubectl exec app-1 -- statekeeper alarm list").stdout


def is_healthy() -> bool:
    ended = attempt(f"kubectl exec app-0 -- {STATUS} --json")
    return ended.returncode == 0 and bool(json.loads(ended.stdout)["is_healthy"])


Scene = Callable[[Cluster, Load], None]

# Clients must not notice these.
PLANNED: list[Scene] = [
    rollout,
    bad_image,
    scale_up,
    change_template,
    scale_down,
    evictions,
    second_token,
]
DISRUPTIVE: list[Scene] = [
    stop_all,
    kill_all,
    silent_pod,
    lost_volume,
    full_volume,
    cold_start_with_new_volume,
    two_lost_volumes,
]


def play_under_load(scene: Scene, cluster: Cluster) -> None:
    load = Load(service_address("game-http"), token("app-token"), cluster.ledger)
    try:
        load.await_round()
        cluster.pods.begin_record()
        scene(cluster, load)
        cluster.settle()
        load.await_round()
    finally:
        load.end()
        cluster.expect(not load.wrong_replies, f"writes were lost or doubled: {load.wrong_replies}")
        writes = sum(load.writes)
        failed = load.failed_tries.total()
        print(f"  {writes} writes, longest wait {load.longest_wait_seconds:.1f} s")
        print(f"  {failed} failed tries {dict(load.failed_tries) or ''}".rstrip())
    if scene in PLANNED:
        cluster.expect(
            failed <= PLANNED_FAILED_SHARE_MAX * writes, "clients noticed a planned step"
        )
    manual.follow(BACKUP, 2)
    exported = points_in(Path("all.jsonl").read_text())
    differing = sorted(exported.items() ^ cluster.ledger.items())
    cluster.expect(not differing, f"the export and the ledger differ: {differing}")


def report(name: str, play: Callable[[Cluster], None], cluster: Cluster) -> bool:
    """Plays a scene, and prints its failures. Returns whether it had none."""
    print(name)
    began = time.monotonic()
    cluster.failures = []
    try:
        play(cluster)
    except Failure as failure:
        cluster.failures.append(str(failure))
        print(attempt(f"kubectl get pods,pvc; kubectl exec app-1 -- {STATUS}").stdout)
        print(
            attempt("kubectl logs --selector=app=game --all-containers --prefix --tail=30").stdout
        )
    for text in cluster.failures:
        print(f"  FAILED: {text}")
    print(f"  {'failed' if cluster.failures else 'passed'} in {time.monotonic() - began:.0f} s")
    return not cluster.failures


def main(names: list[str]) -> int:
    scenes = {scene.__name__: scene for scene in PLANNED + DISRUPTIVE}
    if not set(names) <= {"first_start", *scenes}:
        print(f"the scenes are: first_start {' '.join(scenes)}", file=sys.stderr)
        return 2
    cluster = Cluster()
    failed = [] if report("first_start", first_start, cluster) else ["first_start"]
    for name in names or scenes:
        if name == "first_start":
            continue
        # Each further scene would only wait for its timeout.
        if cluster.pods.ready() != all_pods():
            print(f"{name} and the later scenes cannot run, since a pod is not ready")
            return 1
        if not report(name, partial(play_under_load, scenes[name]), cluster):
            failed.append(name)
    print(f"these scenes failed: {' '.join(failed)}" if failed else "all scenes passed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
