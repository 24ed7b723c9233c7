"""An A2A agent on HTTPS, with cert.pem and key.pem of its working directory. It prints its URL.

It answers each message after two seconds, with the value of the header X-Tenant.
"""

import json
import ssl
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def reply(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        interface = {"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}
        self.reply({"name": "private", "description": "Slow", "version": "1", "supportedInterfaces": [interface], "skills": []})

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        time.sleep(2)
        message = {"messageId": "m", "role": "ROLE_AGENT", "parts": [{"text": f"tenant {self.headers['X-Tenant']}"}]}
        self.reply({"jsonrpc": "2.0", "id": request["id"], "result": {"message": message}})


server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("cert.pem", "key.pem")
server.socket = context.wrap_socket(server.socket, server_side=True)
url = f"https://127.0.0.1:{server.server_port}/"
print(url, flush=True)
server.serve_forever()
