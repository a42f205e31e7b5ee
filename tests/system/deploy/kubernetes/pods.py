"""Observes the pods, and injects faults into them."""

import base64
import json
import os
import signal
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from commands import attempt, run, wait_until

API = "/api/v1/namespaces/default"


@dataclass(frozen=True)
class Pod:
    uid: str
    address: str
    is_ready: bool
    is_stopping: bool
    # The id of the node's container, if that runs.
    container: str | None

    @staticmethod
    def parse(pod: dict[str, Any]) -> "Pod":
        status = pod["status"]
        conditions = {item["type"]: item["status"] for item in status.get("conditions", [])}
        running = {
            item["name"]: item["containerID"].removeprefix("containerd://")
            for item in status.get("containerStatuses", [])
            if "running" in item["state"]
        }
        is_stopping = "deletionTimestamp" in pod["metadata"]
        return Pod(
            uid=pod["metadata"]["uid"],
            address=status.get("podIP", ""),
            is_ready=conditions.get("Ready") == "True" and not is_stopping,
            is_stopping=is_stopping,
            container=running.get("node"),
        )


class Pods:
    """Follows each change of the pods, so that no short overlap of two stops is missed."""

    def __init__(self) -> None:
        # Each change replaces this map, so other threads may iterate over it.
        self.current: dict[str, Pod] = {}
        self.stopped: list[str] = []
        self.fewest_ready = 0
        threading.Thread(target=self._watch, daemon=True).start()

    def begin_record(self) -> None:
        """Lets `stopped` and `fewest_ready` count from now."""
        self.stopped = []
        self.fewest_ready = len(self.ready())

    def ready(self) -> list[str]:
        return sorted(name for name, pod in self.current.items() if pod.is_ready)

    def running(self) -> list[str]:
        """The pods whose node has a process."""
        pods = self.current.items()
        return sorted(name for name, pod in pods if pod.container and not pod.is_stopping)

    def kill(self, names: list[str]) -> None:
        """Kills the containers of these nodes at once, with their guardians."""
        tasks = dict(line.split()[:2] for line in run("ctr tasks list").splitlines())
        for name in names:
            os.kill(int(tasks[self.current[name].container or ""]), signal.SIGKILL)

    def lose(self, names: list[str]) -> None:
        """Makes these pods vanish with their volumes. They can hand nothing over."""
        lost = {self.current[name].uid for name in names}
        run("\n".join(f"ip link set {link(name)} nomaster" for name in names))
        claims = " ".join(f"pvc/data-{name} pod/{name}" for name in names)
        # After the deletion has begun, the kubelet restarts no container on its old volume.
        run(f"kubectl delete --wait=false {claims}")
        self.kill(names)
        wait_until("the pods are gone", lambda: lost.isdisjoint(self.uids()))

    def uids(self) -> set[str]:
        return {pod.uid for pod in self.current.values()}

    def _watch(self) -> None:
        command = ["kubectl", "get", "--raw", f"{API}/pods?watch=true&timeoutSeconds=86400"]
        for line in subprocess.Popen(command, stdout=subprocess.PIPE).stdout or []:
            event = json.loads(line)
            name = event["object"]["metadata"]["name"]
            pod = Pod.parse(event["object"])
            pods = dict(self.current)
            before = pods.pop(name, None)
            if event["type"] != "DELETED":
                pods[name] = pod
            if pod.is_stopping and before and not before.is_stopping:
                self.stopped.append(name)
            self.current = pods
            self.fewest_ready = min(self.fewest_ready, len(self.ready()))


def get(resource: str) -> dict[str, Any]:
    return dict(json.loads(run(f"kubectl get {resource} --output=json")))


def token(secret: str) -> str:
    return base64.b64decode(get(f"secret/{secret}")["data"]["token"]).decode()


def service_address(service: str) -> str:
    return str(get(f"service/{service}")["spec"]["clusterIP"])


def is_routed(address: str) -> bool:
    """Whether the service of the clients sends new connections to this address."""
    rules = run("iptables-save -t nat").splitlines()
    return any(f"default/game-http:http -> {address}:" in rule for rule in rules)


def link(pod: str) -> str:
    """The machine's end of the pod's network link."""
    index = int(run(f"kubectl exec {pod} -- busybox cat /sys/class/net/eth0/iflink"))
    links = json.loads(run("ip -json link"))
    return str(next(item["ifname"] for item in links if item["ifindex"] == index))


def reserve_tmpfs(pod: str) -> Path:
    """Makes the pod's next volume a small tmpfs, which is quick to fill. Returns its directory."""
    directory = Path("volumes/tmpfs").absolute()
    run(f"mount --mkdir -t tmpfs -o size=256m,gid=65532,mode=2775 tmpfs {directory}")
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "64Gi"},
        "claimRef": {"namespace": "default", "name": f"data-{pod}"},
        "hostPath": {"path": str(directory)},
    }
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "tmpfs"}}
    run(f"echo '{json.dumps(volume | {'spec': spec})}' | kubectl create -f -")
    return directory


def evict(pod: str) -> bool:
    """Asks for an eviction, as a drain does. Returns whether the disruption budget allowed it."""
    eviction = json.dumps(
        {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    )
    request = f"echo '{eviction}' | kubectl create --raw {API}/pods/{pod}/eviction -f -"
    return attempt(request).returncode == 0
