# Start Kubernetes with one node. This runs inside the machine of container_machines.py, which sets $group.
mkdir -p /root/kubernetes /root/.kube /etc/cni/net.d
cd /root/kubernetes
start() { systemd-run --quiet --unit "k8s-$1" --same-dir --setenv PATH --setenv HOME "$@"; }

# The kubelet sets these for the whole kernel, so it gets plain files instead.
for each in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max{keys,bytes}; do
    cat /proc/sys/$each >"${each##*/}"
    mount --bind "${each##*/}" /proc/sys/$each
done
mkfifo /dev/kmsg
start sh -c 'exec sleep infinity 3<>/dev/kmsg' # Without a writer, the kubelet hangs.
ip route add default dev eth0                  # The switch has no other port.
sysctl --quiet --write net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1

cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
END
cat >/etc/cni/net.d/10.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
 "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
END
cat >kubelet.yml <<END
---
{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, cgroupDriver: cgroupfs, failSwapOn: false,
 oomScoreAdj: 0, maxOpenFiles: $(ulimit -Hn), containerRuntimeEndpoint: "unix:///run/containerd/containerd.sock",
 clusterDNS: [10.0.0.1], clusterDomain: cluster.local, resolvConf: "",
 authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}, authorization: {mode: AlwaysAllow},
 imageGCHighThresholdPercent: 100, evictionHard: {memory.available: 10Mi}}
END
cat >Corefile <<END
.:53 {
 bind 10.0.0.1
 kubernetes cluster.local in-addr.arpa {
  kubeconfig /root/.kube/config local
  ttl 30
 }
 template ANY ANY . {
  match ^.*(?:[^l]|[^a]l)\.$
  rcode NXDOMAIN
  fallthrough
 }
 cache 30
}
END
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens.csv
openssl genrsa -out accounts.key 2048
cat >/root/.kube/config <<END
---
{apiVersion: v1, kind: Config, current-context: local, contexts: [{name: local, context: {cluster: local, user: admin}}],
 clusters: [{name: local, cluster: {server: "https://10.0.0.1:6443", certificate-authority: $PWD/certs/apiserver.crt}}],
 users: [{name: admin, user: {token: "$token"}}]}
END

# The kubelet needs controllers, which systemd's hierarchy lacks. So it gets new groups in those of version 1, and a
# namespace in which it sees nothing above them.
cat >node.sh <<'END'
hierarchies() {
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for each in $(grep -v ^0: /proc/self/cgroup | cut -d: -f2); do
        mkdir /sys/fs/cgroup/${each#name=}
        mount -t cgroup -o "$(echo $each | sed s/^name=/none,name=/)" cgroup /sys/fs/cgroup/${each#name=}
    done
}
hierarchies
if [ $# = 1 ]; then
    for each in /sys/fs/cgroup/*; do
        mkdir $each/$1
        for setting in $each/cpuset.cpus $each/cpuset.mems; do
            [ ! -e $setting ] || cat $setting >$each/$1/${setting##*/}
        done
        echo $$ >$each/$1/cgroup.procs
    done
    umount --recursive /sys/fs/cgroup
    exec unshare --cgroup bash -e node.sh
fi
mount --make-rshared /
containerd &
until ctr version; do sleep 1; done
for each in pause quintet; do ctr --namespace k8s.io images import $each.tar; done
for each in 1 2; do ctr --namespace k8s.io images tag localhost/quintet:latest localhost/quintet:$each; done
# To take the kubelet down, a test creates /root/hold and kills it.
while true; do
    kubelet --config kubelet.yml --kubeconfig /root/.kube/config --node-ip 10.0.0.1 || [ -e /root/hold ]
    while [ -e /root/hold ]; do sleep 1; done
done
END
tar -C /usr/bin -c catatonit | podman import --quiet --change 'ENTRYPOINT ["/catatonit","-P"]' - localhost/pause:1
podman save --quiet --output pause.tar localhost/pause:1
podman save --quiet --output quintet.tar localhost/quintet:latest

systemctl stop dnsmasq
start etcd --data-dir etcd --unsafe-no-fsync
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --advertise-address 10.0.0.1 \
    --token-auth-file tokens.csv --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
    --service-account-issuer local --service-cluster-ip-range 10.96.0.0/24 --kubelet-preferred-address-types InternalIP \
    --allow-privileged
timeout 10m sh -c 'until [ -e certs/apiserver.crt ] && kubectl get --raw /readyz; do sleep 2; done'
config=--kubeconfig=/root/.kube/config
start kube-controller-manager $config --leader-elect=false --node-monitor-grace-period 5m
start kube-scheduler $config --leader-elect=false
start unshare --mount bash -e node.sh "$group"
start kube-proxy $config --cluster-cidr 10.244.0.0/24 --conntrack-max-per-core 0 --oom-score-adj 0 \
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
start coredns -conf Corefile
timeout 10m sh -c 'until kubectl get node machine1; do systemctl is-active k8s-unshare || exit; sleep 2; done' ||
    { journalctl --unit k8s-unshare --lines 30; false; }
kubectl wait --for=condition=Ready --timeout=10m node/machine1
