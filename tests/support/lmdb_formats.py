"""Imitates other versions of LMDB."""

import lmdb


def build_with(monkeypatch, version):
    """Makes `lmdb` look like a build against the system's library."""
    monkeypatch.setattr(lmdb, "version", lambda: version)


def set_data_version(file, version):
    data = bytearray(file.read_bytes())
    data[20] = data[int.from_bytes(data[40:44], "little") + 20] = version
    file.write_bytes(data)
