#!/bin/sh
# A stand-in for a vendor's CLI, which replays the real one's recorded output. `install_release` fills in these values.
NAME=@NAME@
version=@VERSION@
quality=@QUALITY@
# shellcheck source=tests/kit/src/system/outcomes/guest/functions.sh
. /opt/outcomes/functions.sh
cd "/srv/$NAME" || exit

replay() {
    cat "$1.stdout"
    cat "$1.stderr" >&2
    exit "$(cat "$1.exit")"
}

if [ "$1" = --version ]; then
    [ "$quality" != bad ] || kill -SEGV $$
    echo "1.0.$version"
elif [ "$*" = "--print --no-session-persistence" ]; then
    echo "Error: Input must be provided" >&2
    exit 1
elif [ "$1" = auth ] || [ "$1" = login ]; then
    [ ! -e logged-out ] || { echo "Not logged in" && exit 1; }
    echo "Logged in"
elif [ "$quality" = bad ]; then
    record fails bad release
    kill -SEGV $$
elif [ "$quality" = kills-wrapper ]; then
    record fails and kills its wrapper
    kill $PPID
    sleep 5
    exit 1
elif ! cp version data/session; then
    record fails full disk
    exit 1
else
    rm data/session
    meet_damage
    if [ -e no-dependency ]; then
        record fails vendor outage
        replay overloaded
    elif [ -e no-quota ]; then
        record fails quota
        replay quota
    elif [ -e logged-out ]; then
        record fails logged out
        replay expired_login
    fi
    record works "$version"
    shell_call 0 "Already up to date."
    replay ok
fi
