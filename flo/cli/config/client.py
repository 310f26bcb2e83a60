"""The settings of client commands that concern their API key and TLS."""

from flo.cli.config.setting import Kind, Setting

KEY_ENVIRONMENT = "FLO_KEY"
"""Holds the API key, which is no setting: it must not be printed, nor stand in the file."""

CLIENT_ACCESS = (
    Setting(
        "client",
        "key_file",
        Kind.TEXT,
        None,
        "File with the API key.",
        unset="none",
        flag="--key-file",
        metavar="FILE",
    ),
    Setting("client", "tls", Kind.SWITCH, False, "Connect with TLS.", flag="--tls"),
    Setting(
        "client",
        "tls_ca",
        Kind.TEXT,
        None,
        "PEM file with the authorities to trust; implies TLS.",
        unset="the system's",
        flag="--tls-ca",
        metavar="FILE",
    ),
    Setting(
        "client",
        "tls_cert",
        Kind.TEXT,
        None,
        "PEM file with the client's certificate; implies TLS.",
        unset="none",
        flag="--tls-cert",
        metavar="FILE",
        variable="FLO_CLIENT_CERT",
    ),
    Setting(
        "client",
        "tls_key",
        Kind.TEXT,
        None,
        "PEM file with that certificate's private key.",
        unset="in the certificate's file",
        flag="--tls-key",
        metavar="FILE",
        variable="FLO_CLIENT_CERT_KEY",
    ),
)
