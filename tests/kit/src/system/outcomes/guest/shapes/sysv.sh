#!/bin/sh
### BEGIN INIT INFO
# Provides:          sysv-script
# Default-Start:     2 3 4 5
# Default-Stop:      0 1 6
# Short-Description: A daemon of which systemd knows no main process
### END INIT INFO
case $1 in
start) perl /opt/outcomes/shapes/daemon.pl sysv-script fork ;;
stop) kill "$(cat /srv/sysv-script/pid)" || true ;;
esac
