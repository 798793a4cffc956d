"""Runs Debian's glewlwyd on loopback, with one public client, and a browser in which alice has logged in.

The argument is the port of the client's redirect URL. Each line of input gets one of output:

    settings   the issuer's URL and CA, in JSON
    rotate     replaces the signing key, and prints the new one's ID
    URL        approves the login at that page, and prints where the browser is sent
"""

import json
import os
import socket
import sqlite3
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

CLIENT = "quorate"
START_SECONDS = 60


class NoRedirect(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_: object, **__: object) -> None:
        return None


class Glewlwyd:
    """`root` has the unpacked packages."""

    def __init__(self, root: Path, work: Path) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        self.work, self.ca, self.url = work, work / "tls.crt", f"https://127.0.0.1:{port}"
        self.issuer = f"{self.url}/api/oidc"
        self.openssl(
            "req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=glewlwyd "
            "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        )
        database = sqlite3.connect(work / "db")
        database.executescript((root / "usr/share/dbconfig-common/data/glewlwyd/install/sqlite3").read_text())
        database.close()
        modules = root / "usr/lib/glewlwyd"
        (work / "middleware").mkdir()
        (work / "conf").write_text(f"""
            port={port}
            bind_address="127.0.0.1"
            external_url="{self.url}"
            login_url="login.html"
            api_prefix="api"
            log_mode="console"
            log_level="ERROR"
            admin_scope="g_admin"
            profile_scope="g_profile"
            user_module_path="{modules}/user"
            user_middleware_module_path="{work}/middleware"
            client_module_path="{modules}/client"
            user_auth_scheme_module_path="{modules}/scheme"
            plugin_module_path="{modules}/plugin"
            use_secure_connection=true
            secure_connection_key_file="{work}/tls.key"
            secure_connection_pem_file="{self.ca}"
            database={{ type="sqlite3"; path="{work}/db"; }};
        """)
        self.browser = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca)),
            urllib.request.HTTPCookieProcessor(),
            NoRedirect(),
        )
        env = {**os.environ, "LD_LIBRARY_PATH": ":".join(map(str, root.glob("**/lib/*-linux-gnu")))}
        command = [f"{root}/usr/bin/glewlwyd", f"--config-file={work}/conf"]
        self.process = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=sys.stderr)

    def openssl(self, args: str) -> str:
        command = ["openssl", *args.split()]
        return subprocess.run(command, cwd=self.work, check=True, capture_output=True, text=True).stdout

    def api(self, method: str, path: str, body: object) -> None:
        data, headers = json.dumps(body).encode(), {"Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.url}/api/{path}", data, headers, method=method)
        self.browser.open(request, timeout=30).close()

    def plugin(self) -> object:
        """The settings of the OIDC plugin, with a new RSA key."""
        self.openssl("genrsa -out sign.key 2048")
        parameters = {
            "iss": self.issuer,
            "jwt-type": "rsa",
            "jwt-key-size": "256",
            "key": (self.work / "sign.key").read_text(),
            "cert": self.openssl("rsa -in sign.key -pubout"),
            "jwks-show": True,
            "access-token-duration": 600,
            "allowed-scope": ["openid"],
            "name-claim": "mandatory",
            "pkce-allowed": True,
            "pkce-required": True,
            **{f"auth-type-{name}-enabled": True for name in ("code", "device", "refresh")},
        }
        return {"module": "oidc", "name": "oidc", "display_name": "OIDC", "parameters": parameters}

    def configure(self, redirect: str) -> None:
        deadline = time.monotonic() + START_SECONDS
        while True:
            try:
                self.api("POST", "auth", {"username": "admin", "password": "password"})
                break
            except OSError:
                if time.monotonic() > deadline or self.process.poll() is not None:
                    raise
                time.sleep(0.2)
        self.api("POST", "mod/plugin", self.plugin())
        scopes = ["g_admin", "g_profile", "openid"]
        self.api("PUT", "user/admin", {"name": "alice", "scope": scopes, "enabled": True})
        client = {"client_id": CLIENT, "confidential": False, "enabled": True, "scope": []}
        grants = ["code", "device_authorization", "refresh_token"]
        self.api("POST", "client", {**client, "redirect_uri": [redirect], "authorization_type": grants})
        self.api("PUT", f"auth/grant/{CLIENT}", {"scope": "openid"})

    def answer(self, line: str) -> str:
        if line == "settings":
            return json.dumps({"url": self.issuer, "ca": self.ca.read_text()})
        if line == "rotate":
            self.api("PUT", "mod/plugin/oidc", self.plugin())
            self.api("PUT", "mod/plugin/oidc/reset", {})
            return str(json.load(self.browser.open(f"{self.issuer}/jwks", timeout=30))["keys"][0]["kid"])
        try:
            self.browser.open(f"{line}&g_continue", timeout=30)
        except urllib.error.HTTPError as response:
            if response.code != 302:
                raise
            return str(response.headers["Location"])
        raise AssertionError(f"{line} does not redirect")


def main() -> None:
    unpack = Path(__file__).resolve().parents[2] / "tools/install/debian.sh"
    root = subprocess.check_output([unpack, "glewlwyd"], stdin=subprocess.DEVNULL, text=True).strip()
    with tempfile.TemporaryDirectory() as work:
        glewlwyd = Glewlwyd(Path(root), Path(work))
        try:
            glewlwyd.configure(f"http://localhost:{sys.argv[1]}")
            for line in sys.stdin:
                print(glewlwyd.answer(line.strip()), flush=True)
        finally:
            glewlwyd.process.kill()
            glewlwyd.process.wait()


if __name__ == "__main__":
    main()
