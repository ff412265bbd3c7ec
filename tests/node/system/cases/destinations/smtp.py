"""An SMTP server on loopback that needs a login. It logs each message, and all processes' arguments while the sender still runs."""

import email
import email.policy
import signal
import subprocess

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult


class Recorder:
    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        with open("/var/mail.log", "a") as log:
            print(f"{envelope.rcpt_tos[0]}: {message['Subject']}: {message.get_body().get_content()}", file=log)

        with open("/var/arguments.log", "a") as log:
            subprocess.run(["ps", "-eww", "-o", "args"], stdout=log, check=True)
        return "250 OK"


def check_login(server, session, envelope, mechanism, login):
    return AuthResult(success=login.password == b"tr0ub4dor", handled=False)


options = {"authenticator": check_login, "auth_required": True, "auth_require_tls": False}
Controller(Recorder(), hostname="127.0.0.1", port=2525, ready_timeout=60, **options).start()
subprocess.run(["systemd-notify", "--ready"], check=True)
signal.pause()
