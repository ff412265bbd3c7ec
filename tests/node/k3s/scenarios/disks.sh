# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# What the pages say about a full volume, a pod that fills the node's disk, and DiskPressure.

images=$data/agent/containerd
# A volume whose daemon never answers. It is outside the real kubelet's directory, which would hang on it.
hung=/srv/kubelet/pods/u1/volumes/kubernetes.io~csi/hung/mount

set_up() {
    add_machine server
    # With less than 64 MiB free, k3s would count as blocked by a full disk, which is another page.
    on server mount --mkdir --types tmpfs --options size=2000m none /var/lib/kubelet
    on server mount --mkdir --types tmpfs --options size=600m none "$images"
    add_server server
    guard server

    put server /etc/zeta-bft/conf.d/ignored.toml <<<'subjects.k3s.ignored_workloads = ["default/Pod/scratch"]'
    apply server
    await is_healthy server
    fails on server systemctl is-active --quiet zeta-bft-volumes.service
}

# run_pod NAME: its directory /data is a file system of 20 MiB.
run_pod() {
    kubectl server apply --filename - >/dev/null <<END_OF_POD
apiVersion: v1
kind: Pod
metadata: { name: $1 }
spec:
  terminationGracePeriodSeconds: 1
  containers: [{ name: app, image: images.test/web:1, volumeMounts: [{ name: data, mountPath: /data }] }]
  volumes: [{ name: data, emptyDir: { medium: Memory, sizeLimit: 20Mi } }]
END_OF_POD
    kubectl server wait --for condition=Ready --timeout 300s "pod/$1" >/dev/null
}

# write_in_pod POD DIRECTORY KIB
write_in_pod() {
    kubectl server exec "$1" -- /bin/busybox mkdir -p "$2"
    kubectl server exec "$1" -- /bin/busybox dd if=/dev/zero "of=$2/file" bs=1k "count=$3" 2>/dev/null
}

# kib_to_fill DIRECTORY PERCENT
kib_to_fill() { on server df --output=size,used "$1" | awk -v percent="$2" 'NR == 2 { print int($1 * percent / 100) - $2 }'; }

# page_with TEXT
page_with() { pages server | grep --fixed-strings "$1"; }

a_full_volume_is_named_although_another_hangs() {
    on server systemd-run --quiet --unit hung sh -c "mkdir -p $hung; test -e /dev/fuse || mknod /dev/fuse c 10 229; exec 3<>/dev/fuse
        mount -cit fuse.hung -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other hung $hung && exec sleep infinity"
    run_pod scratch
    run_pod db
    write_in_pod scratch /data/tables 19900
    write_in_pod db /data/tables 19900

    await page_with 'the volume data of pod default/db is 97.'
    [[ $(page_with 'pod default/db is') == *'Largest: 19.4 MiB in "'*'/data/tables" (pod default/db)'* ]]
    fails prints scratch status server
    prints volume/u1/hung on server zeta-bft doctor
    # shellcheck disable=SC2016
    say "the meter uses $(on server sh -c 'grep -E "^(Pss|Private_Dirty):" "/proc/$(systemctl show --value -p MainPID zeta-bft-volumes)/smaps_rollup"' | xargs)"

    kubectl server exec db -- /bin/busybox rm /data/tables/file
    on server systemctl stop hung
    await prints 'Was: the volume data of pod default/db' messages server
}

a_meter_that_does_not_answer_pages() {
    on server systemctl kill --signal STOP zeta-bft-volumes.service
    within 600 page_with ' volumes_unreadable '

    on server systemctl kill --signal CONT zeta-bft-volumes.service
    await is_resolved server
}

a_pod_that_fills_the_nodes_disk_is_named() {
    write_in_pod db /uploads "$(kib_to_fill "$images" 92)"
    await page_with eviction_near
    [[ $(page_with eviction_near) == *'Free at least '*"du -xh -d 3 $images "*'/fs/uploads" (pod default/db)'* ]]
    kubectl server exec db -- /bin/busybox rm /uploads/file
    await prints 'Was: file system' messages server
}

disk_pressure_is_one_page_with_the_amount_and_a_path() {
    forget_messages server
    on server mkdir /var/lib/kubelet/dumps
    on server fallocate --length "$(kib_to_fill /var/lib/kubelet 96)KiB" /var/lib/kubelet/dumps/core

    await page_with DiskPressure
    [[ $(page_with DiskPressure) == *'DiskPressure: free 2'[12]?.?' MiB on /var/lib/kubelet'*'du -xh -d 3 /var/lib/kubelet '*'in "/var/lib/kubelet/dumps"'* ]]
    throughout 60 fails page_with ' eviction_near '
}

steps set_up a_full_volume_is_named_although_another_hangs a_meter_that_does_not_answer_pages \
    a_pod_that_fills_the_nodes_disk_is_named disk_pressure_is_one_page_with_the_amount_and_a_path
