"""The settings of a node that say who gets in, and what is encrypted for clients."""

from flo.cli.config.setting import Kind, Setting

ACCESS = (
    Setting(
        "node",
        "access",
        Kind.TEXT,
        "optional",
        "When clients need a key: optional, once one is created, or required, from the start.",
        flag="--access",
        metavar="WHEN",
        choices=("optional", "required"),
    ),
    Setting(
        "node",
        "open",
        Kind.SWITCH,
        False,
        "The network is private: do not warn that clients need no key.",
        flag="--open",
        parameter="is_open",
    ),
    Setting(
        "node",
        "trusted_networks",
        Kind.LIST,
        None,
        "Networks whose clients of Flo's protocol need no key, as 10.1.0.0/16 write shop.",
        unset="none",
        flag="--trusted-networks",
        metavar="NETS",
    ),
    Setting(
        "node",
        "plain_listen",
        Kind.TEXT,
        None,
        "With TLS, a second address without it, for Flo's protocol alone.",
        unset="none",
        flag="--plain-listen",
        metavar="H:P",
    ),
)

TLS = (
    Setting(
        "tls",
        "certificate",
        Kind.TEXT,
        None,
        "PEM file with the certificate and its chain; clients then need TLS.",
        unset="no TLS",
        flag="--tls-certificate",
        metavar="FILE",
    ),
    Setting(
        "tls",
        "key",
        Kind.TEXT,
        None,
        "PEM file with the certificate's private key, without a password.",
        unset="no TLS",
        flag="--tls-key",
        metavar="FILE",
    ),
    Setting(
        "tls",
        "client_ca",
        Kind.TEXT,
        None,
        "PEM file with authorities; clients then need a certificate from one of them.",
        unset="none",
        flag="--tls-client-ca",
        metavar="FILE",
    ),
)
