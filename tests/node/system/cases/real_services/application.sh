# shellcheck shell=bash
# Answers one HTTP request for the proxy $1. It waits while /run/$1.hangs exists, and fails while /run/$1.fails does.

while read -r line && ((${#line} > 1)); do :; done
while [[ -e /run/$1.hangs ]]; do sleep 2; done

if [[ -e /run/$1.fails ]]; then
    printf 'HTTP/1.0 500 Internal Server Error\r\n\r\n'
else
    printf 'HTTP/1.0 200 OK\r\n\r\nshop is open'
fi
