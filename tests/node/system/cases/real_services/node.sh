# shellcheck shell=bash
# Sets up the services and the committee.

# Further redis servers let scenarios run at the same time. nginx requires `sessions` and wants `jobs`. `primary` is not guarded.
INSTANCES=(primary replica starved stalled stuck sessions jobs)
declare -A PORTS=([nginx]=80 [haproxy]=8080 [site]=8082 [proxy]=8084 [redis]=6379
    [primary]=6380 [replica]=6381 [starved]=6382 [stalled]=6383 [stuck]=6384 [sessions]=6385 [jobs]=6386)
SERVICES=(postgres redis nginx haproxy)
GUARDED=(redis nginx haproxy replica starved stalled stuck sessions jobs)
CONFIG=/etc/zeta-bft/conf.d

# drop_in SUBJECT LINE...
drop_in() {
    printf '%s\n' "${@:2}" | install -D -m 644 /dev/stdin "/etc/systemd/system/$(unit_of "$1").d/local.conf"
}

configure_redis() {
    local name
    mount -t tmpfs -o size=8m,uid=redis,gid=redis,mode=750 tmpfs /var/lib/redis

    for name in "${INSTANCES[@]}"; do
        printf '%s\n' 'bind 127.0.0.1' "port ${PORTS[$name]}" "dir /run/redis-$name" "pidfile /run/redis-$name/redis-server.pid" \
            >"/etc/redis/redis-$name.conf"
    done

    # A long script blocks the server, as any other long command does.
    echo 'busy-reply-threshold 0' | tee -a /etc/redis/redis-{starved,stalled}.conf >/dev/null
    echo 'enable-debug-command local' >>/etc/redis/redis-stuck.conf
    # The replica answers between two keys of a load.
    echo 'loading-process-events-interval-bytes 1024' >>/etc/redis/redis-replica.conf
    printf '%s\n' 'rdbcompression no' 'repl-diskless-sync-delay 0' >>/etc/redis/redis-primary.conf
}

# The line that the manual adds to a proxy's configuration.
manual_line() { grep -o "$1[^\`]*" /opt/real_services/repairs.md; }

# application SUBJECT: serves the port after that of the proxy SUBJECT.
application() {
    systemd-run --quiet socat "TCP-LISTEN:$((PORTS[$1] + 1)),bind=127.0.0.1,fork,reuseaddr" "EXEC:bash /opt/real_services/application.sh $1"
}

# own_unit SUBJECT COMMAND
own_unit() {
    printf '%s\n' '[Service]' "ExecStart=$2" >"/etc/systemd/system/$1.service"
}

# `site` is a second nginx and `proxy` a second haproxy. Against the manual's advice, their probes reach the application.
configure_proxies() {
    sed -i "/^\tserver_name _;/a $(manual_line 'location = /alive')" /etc/nginx/sites-available/default
    printf '%s\n' '' 'listen shop' "bind 127.0.0.1:${PORTS[haproxy]}" "$(manual_line monitor-uri)" \
        "server only 127.0.0.1:$((PORTS[haproxy] + 1))" >>/etc/haproxy/haproxy.cfg

    printf '%s\n' 'daemon off; pid /run/site.pid; events {}' 'http { include /etc/nginx/unfinished-*;' \
        "server { listen 127.0.0.1:${PORTS[site]}; location / { proxy_pass http://127.0.0.1:$((PORTS[site] + 1)); } } }" >/etc/nginx/site.conf
    own_unit site '/usr/sbin/nginx -c /etc/nginx/site.conf'

    printf '%s\n' global 'maxconn 100' 'stats socket /run/proxy.sock level admin' 'listen shop' 'mode http' 'timeout '{client,connect,server}' 50s' \
        "bind 127.0.0.1:${PORTS[proxy]}" "server only 127.0.0.1:$((PORTS[proxy] + 1))" >/etc/haproxy/proxy.cfg
    own_unit proxy '/usr/sbin/haproxy -f /etc/haproxy/proxy.cfg'

    application haproxy
    application site
    application proxy
}

start_services() {
    local name
    configure_redis
    configure_proxies
    # Only an archive recovery runs this.
    echo "restore_command = 'while test -e /run/slow-archive; do sleep 1; done; exit 1'" >/etc/postgresql/15/main/conf.d/archive.conf
    drop_in nginx '[Unit]' "Requires=$(unit_of sessions)" "After=$(unit_of sessions)" "Wants=$(unit_of jobs)"
    # systemd's own restart would spread to nginx, and start `jobs`.
    drop_in sessions '[Service]' Restart=no
    # Its stop time-out is longer than `act_timeout`.
    drop_in stuck '[Unit]' "Wants=$(unit_of postgres)" '[Service]' TimeoutStopSec=15s Restart=no

    for name in "${INSTANCES[@]}"; do
        systemctl --quiet --no-reload enable "$(unit_of "$name")"
    done
    systemctl daemon-reload
    for name in "${INSTANCES[@]}" "${SERVICES[@]}" site proxy postfix; do
        systemctl restart "$(unit_of "$name")"
        within 60 serves "$name"
    done
    sql 'create table orders (name text)'
}

# The `zeta-bft guard` command that the manual's table gives for a unit.
manual_command() {
    # shellcheck disable=SC2016 # The backticks are Markdown.
    grep -F "| \`zeta-bft guard ${1%.service} " /opt/real_services/repairs.md | cut -d '`' -f 2 | grep .
}

# guard SUBJECT: runs the manual's command. A further redis gets its own unit and port.
guard() {
    local command
    if [[ $(unit_of "$1") == redis-server@* ]]; then
        command=$(manual_command redis-server | sed "s/redis-server/&@$1/; s/:6379/:${PORTS[$1]}/")
    else
        command=$(manual_command "$(unit_of "$1")")
    fi
    bash -c "${command/guard/guard --name $1}" | grep -F 'the probe passes' >/dev/null
}

# scale_waits SUBJECT: gives its probe waits that fit the clock. At a clock of 300 s, they are the defaults.
scale_waits() {
    sed -i "/^\[subjects.$1.probe\]/a silence = '$((CLOCK * 3 / 5))s'\nslow_start = '$((2 * CLOCK))s'" /etc/zeta-bft/node.toml
}

# subject NAME [PROBE]: a mistake that `guard` would not make.
subject() {
    printf '%s\n' "[subjects.$1]" 'kind = "unit"' "unit = \"$(unit_of "$1")\"" ${2:+"probe = $2"}
}

# Budgets, ladders and the probes' other timings are the defaults. The node has no personas.
# At first, postgres is guarded only through its umbrella unit.
start_committee() {
    local name
    zeta-bft init --no-start --no-personas >/dev/null
    {
        printf '%s\n' 'mode = "act"' "page.webhook = \"$WEBHOOK\""
        ((CLOCK == 300)) || echo "policy.page_interval = \"${CLOCK}s\""
        subject umbrella
    } >$CONFIG/40-node.toml
    for name in "${GUARDED[@]}"; do
        guard "$name"
    done

    for name in site proxy; do
        zeta-bft guard "$name" --http "http://127.0.0.1:${PORTS[$name]}/" >/dev/null
    done
    for name in "${GUARDED[@]}" site proxy; do
        scale_waits "$name"
    done
    answers 'a crash looks like its own stop command' zeta-bft guard "$(unit_of postfix)" ||
        violation "\`guard\` does not mention \`postfix stop\`"

    zeta-bft init --refresh >/dev/null
    for name in "${GUARDED[@]}" site proxy postfix; do
        within 60 is_healthy "$name"
    done
}
