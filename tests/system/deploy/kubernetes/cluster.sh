#!/usr/bin/env bash
# Starts Kubernetes in the working directory, and runs a command beside it. `run.sh` calls this as
# the first process of new namespaces, so all components end with it.
set -euo pipefail
if [ $$ -ne 1 ]; then
    echo "this script changes mounts and the network, so start it through run.sh" >&2
    exit 2
fi
here=$(dirname "$0")
machine=10.244.0.1
pods=10.244.0.0/24
services=10.96.0.0/16
export KUBECONFIG=$PWD/kubeconfig CONTAINERD_ADDRESS=$PWD/containerd.sock CONTAINERD_NAMESPACE=k8s.io

# Starts a component in the background.
start() {
    "$@" >"log/$1.log" 2>&1 &
}

# Repeats a command until it succeeds.
await() {
    local deadline=$((SECONDS + 300))
    until "$@" >/dev/null 2>&1; do
        if [ $SECONDS -ge $deadline ]; then
            tail -n 10 log/*.log >&2
            echo "Kubernetes has not started: '$*' still fails" >&2
            exit 1
        fi
        sleep 0.5
    done
}

# Hides all files of the machine that the components would write to.
isolate_files() {
    mkdir -p var/lib var/log sysctl
    mount --bind var/lib /var/lib
    mount --bind var/log /var/log
    mount -t tmpfs tmpfs /run

    mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
    local controllers hierarchy setting
    while IFS=: read -r _ controllers _; do
        hierarchy=${controllers#name=}
        hierarchy=/sys/fs/cgroup/${hierarchy:-unified}
        case $controllers in
        '') mount --mkdir -t cgroup2 cgroup2 "$hierarchy" ;;
        name=*) mount --mkdir -t cgroup -o "none,$controllers" cgroup "$hierarchy" ;;
        *) mount --mkdir -t cgroup -o "$controllers" cgroup "$hierarchy" ;;
        esac
    done </proc/self/cgroup

    # Only the sysctls of this network namespace stay writable. The kubelet insists on six global
    # ones, so it sees files with those values.
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
        kernel/keys/{root_maxkeys=1000000,root_maxbytes=25000000}; do
        echo "${setting#*=}" >"sysctl/${setting##*/}"
        [ ! -e "/proc/sys/${setting%=*}" ] || mount --bind "sysctl/${setting##*/}" "/proc/sys/${setting%=*}"
    done
    mount --make-rshared /
}

create_network() {
    hostname machine
    ip link set lo up
    # Without an address of its own, a bridge changes it when a pod comes or goes.
    ip link add pods address 02:00:00:00:00:01 type bridge
    ip address add $machine/24 dev pods
    ip link set pods up
    ip route add $services dev pods
    echo 1 >/proc/sys/net/ipv4/ip_forward
    echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables
    # Otherwise a client that reuses the port of an unanswered attempt reaches the same dead pod.
    echo 5 >/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent
}

start_control_plane() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kubernetes \
        -addext "subjectAltName=IP:$machine" -keyout api.key -out api.crt 2>/dev/null
    openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens.csv
    cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://$machine:6443", certificate-authority: $PWD/api.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
END
    start etcd --data-dir etcd
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address $machine --advertise-address $machine \
        --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv --authorization-mode RBAC \
        --service-cluster-ip-range $services --kubelet-preferred-address-types InternalIP \
        --service-account-issuer https://$machine:6443 --service-account-key-file accounts.key \
        --service-account-signing-key-file accounts.key
    await kubectl get --raw /readyz
    start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --root-ca-file api.crt \
        --service-account-private-key-file accounts.key --flex-volume-plugin-dir "$PWD/plugins"
    start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
}

start_runtime() {
    mkdir cni
    cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
    "type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
    "ipam": {"type": "host-local", "ranges": [[{"subnet": "$pods"}]], "routes": [{"dst": "$services"}]}
}]}
END
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
grpc.address = "$CONTAINERD_ADDRESS"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni"}
END
    start containerd --config containerd.toml
    await ctr version
    "$here/images.sh" "$PROGRAM" | ctr images import - >/dev/null
}

start_kubelet() {
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $machine
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
containerRuntimeEndpoint: unix://$CONTAINERD_ADDRESS
failCgroupV1: false
failSwapOn: false
protectKernelDefaults: true
oomScoreAdj: 0
clusterDNS: [$machine]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: $PWD/plugins
# A full disk must neither remove the images nor evict the pods.
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
# By default, a changed secret takes over a minute to reach the pods.
syncFrequency: 10s
END
    start kubelet --kubeconfig "$KUBECONFIG" --config kubelet.yaml --node-ip $machine
    start kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode iptables --cluster-cidr $pods --oom-score-adj 0 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
}

# As in most clusters, an answer is cached for 30 s. No name exists outside the cluster.
start_dns() {
    cat >Corefile <<END
cluster.local {
    bind $machine
    kubernetes {
        kubeconfig $KUBECONFIG test
        ttl 30
    }
    cache 30
}
. {
    bind $machine
    template ANY ANY {
        rcode NXDOMAIN
    }
}
END
    start coredns -conf Corefile
}

# No volume is used twice. Each has the group and the mode that 'fsGroup' gives to a real disk.
create_volumes() {
    local number
    for number in $(seq 20); do
        install -d -g 65532 -m 2775 "volumes/volume-$number"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec: {capacity: {storage: 64Gi}, accessModes: [ReadWriteOnce], hostPath: {path: $PWD/volumes/volume-$number}}
END
    done | kubectl create -f - >/dev/null
}

# The remote of the backup.
start_bucket() {
    mkdir bucket
    start rclone serve webdav bucket --addr $machine:8080 --config /dev/null --dir-cache-time 0s
    printf '[backup]\ntype = webdav\nurl = http://%s:8080\n' $machine >rclone.conf
}

mkdir log
isolate_files
create_network
start_runtime
start_control_plane
start_kubelet
start_dns
start_bucket
create_volumes
await kubectl wait --for=condition=Ready node/machine
await kubectl get serviceaccount default
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted >/dev/null
echo "Kubernetes has started in $SECONDS s"
# This shell stays the first process, since it reaps the orphans.
"$@"
