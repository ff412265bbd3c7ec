#!/bin/sh
# backdate.sh DIR CA SUBJECT FROM TO
# Replaces DIR/client.crt with a certificate from CA.crt and CA.key. FROM and TO are its first and last day, counted from today.
set -eu
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
touch index
cat >config <<.
[req]
distinguished_name = none
[none]
[issuer]
database = index
serial = serial
policy = names
[names]
organizationName = supplied
commonName = supplied
[client]
extendedKeyUsage = clientAuth
.
day() { date -u -d "$1 days" +%y%m%d%H%M%SZ; }
openssl req -new -config config -key "$1/client.key" -subj "$3" -out request
openssl ca -batch -notext -config config -name issuer -extensions client -md sha256 -create_serial -outdir . \
    -cert "$2.crt" -keyfile "$2.key" -startdate "$(day "$4")" -enddate "$(day "$5")" -in request -out new.crt
install -m 644 new.crt "$1/new.crt"
mv "$1/new.crt" "$1/client.crt"
