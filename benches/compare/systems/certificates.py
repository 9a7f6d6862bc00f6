"""The files with which a node of MyDataStore accepts TLS beside plain connections."""

import subprocess
from pathlib import Path

from measure.generator import Failed

AUTHORITY = "ca.crt"


def create(binary: str, directory: Path) -> None:
    for arguments in (["authority"], ["node", "node", "127.0.0.1"]):
        done = subprocess.run([binary, "cert", *arguments, "--dir", directory], capture_output=True, text=True,
                              timeout=60)
        if done.returncode:
            raise Failed(f"no certificate was created: {done.stderr.strip()}")


def environment(directory: Path | None) -> dict[str, str]:
    """The settings of a node that uses the files in this directory. Without one, TLS is off."""
    if directory is None:
        return {}
    return {"MYDATASTORE_TLS_CLIENTS": "optional", "MYDATASTORE_TLS_CERT_FILE": str(directory / "node.crt"),
            "MYDATASTORE_TLS_KEY_FILE": str(directory / "node.key")}


def authority(directory: Path | None) -> Path | None:
    return directory / AUTHORITY if directory else None
