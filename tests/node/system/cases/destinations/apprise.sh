# shellcheck shell=bash
# Sends e-mail with the example in paging.md, which lies beside this script, to an SMTP server on loopback.
set -eux
cd "${0%/*}"
password=tr0ub4dor

configure() { (umask 077; echo "$1" >/etc/zeta-bft/keys/page-command-token); }
fails_to_page() { [[ $(zeta-bft test-page) == 'command: failed: the page command failed: exit status: '[1-9] ]]; }

systemd-run --unit smtp --service-type notify --property NotifyAccess=all python3 "$PWD/smtp.py"
sed -n '/^### E-mail/,/^command_resolved/p' paging.md | sed -n '/^\[page\]/,$p' >/etc/zeta-bft/conf.d/page.toml

# The guide's URL, for a server without TLS on another port.
url=$(sed -n 's,^mailtos\(://USER:PASSWORD@example.org\)?smtp=smtp.example.org,mailto\1:2525?smtp=127.0.0.1,p' paging.md)
url=${url/USER/pages}

fails_to_page
configure "${url/PASSWORD/$password-mistyped}"
fails_to_page
[[ ! -e /var/mail.log ]]

configure "${url/PASSWORD/$password}"
[[ $(zeta-bft test-page) == 'command: delivered' ]]
cat /var/mail.log
grep -qx 'oncall@example.org: zeta-bft: node (firing): .*test page from .*' /var/mail.log

grep -q 'apprise --config' /var/arguments.log
journalctl --sync
journalctl --no-pager --all --output verbose >/var/journal.log
if grep -r "$password" /var/arguments.log /var/journal.log /etc/zeta-bft/conf.d /run/zeta-bft/page; then exit 1; fi
