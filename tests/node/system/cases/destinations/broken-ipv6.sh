# shellcheck shell=bash
# Pages a host whose IPv6 address drops every packet. Its IPv4 address is that of the webhook on 127.0.0.1:8998.
set -eux

# Both ends of the link are on this node, and neither has the neighbour's hardware address.
ip link add hole type veth peer name hole-end
ip link set hole up
ip link set hole-end up
ip address add 2001:db8::1/64 dev hole nodad
ip neighbour add 2001:db8::2 lladdr 02:00:00:00:00:02 dev hole
printf '%s pager.test\n' 2001:db8::2 127.0.0.1 >>/etc/hosts

# A client that tries one address after the other hangs.
timeout 1 bash -c ': </dev/tcp/pager.test/8998' || hung=$?
[[ ${hung-} == 124 ]]

echo http://pager.test:8998/over-ipv4 >/etc/zeta-bft/keys/page-webhook-url
zeta-bft test-page
grep -q '^POST /over-ipv4 ' /var/hook.log
