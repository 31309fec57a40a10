"""A mail server, and mocks of Telegram, Discord, Gotify and Teams: `notification_services.py DIRECTORY HOST…`.

They listen on loopback, at the ports 587 and 443, with a certificate for all hosts, which it writes to `services.pem` in the
directory. Each message that has the right credentials and fields becomes a line `SERVICE: TEXT` in the file `received` there.
Needs python3-aiosmtpd and `openssl`.
"""

import email
import email.policy
import http.server
import json
import os
import ssl
import subprocess
import sys
import urllib.parse

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

os.chdir(sys.argv[1])
names = ",".join(f"DNS:{host}" for host in sys.argv[2:])
subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=mock",
                "-addext", f"subjectAltName={names}", "-keyout", "services.key", "-out", "services.pem"], check=True)
tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
tls.load_cert_chain("services.pem", "services.key")


def record(service, text):
    with open("received", "a") as file:
        print(f"{service}:", *text.split(), file=file)


class Mail:
    async def handle_DATA(self, _server, _session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        if envelope.rcpt_tos != ["you@example.com"]:
            return "550 unknown recipient"
        record("email", message.get_body(("plain", "html")).get_content())
        return "250 OK"


def log_in(_server, _session, _envelope, _mechanism, given):
    return AuthResult(success=given.login.startswith(b"USER") and given.password == b"PASSWORD", handled=False)


class Api(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        url, status = urllib.parse.urlsplit(self.path), 200
        if url.path == "/bot123:TOKEN/sendMessage" and str(body["chat_id"]) == "456" and len(body["text"]) <= 4096:
            record("telegram", body["text"])
        elif url.path == "/api/webhooks/WEBHOOK_ID/WEBHOOK_TOKEN" and len(body["content"]) <= 2000:
            record("discord", body["content"])
        elif url.path == "/message" and self.headers["X-Gotify-Key"] == "APP_TOKEN":
            record("gotify", body["message"])
        elif url.path == "/workflows/WORKFLOW_ID/triggers/manual/paths/invoke" and "sig=SIGNATURE" in url.query:
            record("teams", " ".join(block.get("text", "") for block in body["attachments"][0]["content"]["body"]))
        else:
            status = 400
        self.send_response(status)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")


Controller(Mail(), hostname="127.0.0.1", port=587, tls_context=tls, require_starttls=True, auth_required=True,
           authenticator=log_in).start()
server = http.server.ThreadingHTTPServer(("127.0.0.1", 443), Api)
server.socket = tls.wrap_socket(server.socket, server_side=True)
record("mocks", "ready")
server.serve_forever()
