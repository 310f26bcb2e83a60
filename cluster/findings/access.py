"""Findings about who gets in, and about certificates."""

from datetime import UTC, datetime

from cluster.findings.cluster_view import ClusterView
from cluster.findings.rows import FindingDetails, dropping, listed

ENDING_DAYS = 14
_RENEW = "the node reloads the files without a restart"
_WHOSE_DATE = "the date may be that of the intermediate certificate"


def open_to_network(known: ClusterView) -> list[FindingDetails]:
    found: list[FindingDetails] = []
    for each in known.nodes:
        address, network = each.vitals.open_address, each.vitals.open_network
        if not address:
            continue
        where = f"node {each.node} listens on {address}"
        if network:
            sentence = f"{where}, and trusts {network}: any client can connect without an API key"
            advice = f"list only your own networks in trusted_networks of node {each.node}"
        else:
            sentence = f"{where} and needs no API key: any client may read and delete everything"
            advice = (
                "create an API key with `flo key create`, or, if the network is private, start "
                "with `flo node --open`"
            )
        found.append(FindingDetails(sentence, advice, (each.node,)))
    return found


def keys_in_clear(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} requires API keys but has no [tls]: keys are sent unencrypted",
            f"configure a certificate and its key in [tls] of node {each.node}, restart it, and "
            "connect clients over TLS (docs/operate/security.md#tls)",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.keys_in_clear
    ]


def key_file_comment(known: ClusterView) -> list[FindingDetails]:
    found: list[FindingDetails] = []
    if nodes := tuple([each.node for each in known.nodes if each.vitals.legacy_key]):
        sentence = (
            f"the --encryption-key-file of {listed('node', nodes)} begins with a comment, or is "
            "in UTF-16: releases up to 0.12.0 used its raw first line as the encryption key"
        )
        advice = (
            "keep the line unchanged until all nodes are upgraded and those secrets are set again"
            " (`flo secret set`), with new values if the line can be guessed; then move it below"
            " the key, or convert the file to UTF-8"
        )
        found.append(FindingDetails(sentence, advice, nodes))
    if nodes := tuple([each.node for each in known.nodes if each.vitals.legacy_secret]):
        sentence = (
            f"the --secret-file of {listed('node', nodes)} has a comment, or is in UTF-16: "
            "releases up to 0.12.0 treat those bytes as part of the secret"
        )
        advice = (
            "keep each line unchanged until all nodes are upgraded and existing function secrets "
            "are set again (`flo secret set`); then remove the comments, or convert the file to "
            "UTF-8"
        )
        found.append(FindingDetails(sentence, advice, nodes))
    return found


def keys_behind(known: ClusterView) -> list[FindingDetails]:
    found: list[FindingDetails] = []
    for each in known.nodes:
        if each.vitals.control_stopped:
            sentence = (
                f"node {each.node} receives no API key changes: its control partition replica has "
                "stopped"
            )
            advice = f"the log of node {each.node} names the file and the repair commands"
            entry = each.vitals.control_failed_at
            if entry >= 0:
                sentence += f" at entry {entry}" if entry else " while storing entries"
                advice = (
                    f"see the log of node {each.node}, and restart it; if a majority of the nodes "
                    f"stops at the same entry again, {dropping('control', entry)}"
                )
            found.append(FindingDetails(sentence, advice, (each.node,)))
        elif each.vitals.lacks_keys:
            sentence = f"node {each.node} has missed a change of API keys, and serves no data"
            advice = f"start a majority of all nodes, and check the disk of node {each.node}"
            found.append(FindingDetails(sentence, advice, (each.node,)))
    return found


def learns_keys(known: ClusterView) -> list[FindingDetails]:
    """A node that has just joined catches up, too, but nothing is lost."""
    voters = known.plan.control_voters
    return [
        FindingDetails(
            f"node {each.node} is being repaired, and does not vote on changes of API keys yet",
            "keep the other nodes running until the repaired node has caught up",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.learns_keys and (not voters or each.node in voters)
    ]


def ending(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"the certificate of node {each.node} expires on"
            f" {_shown(each.vitals.certificate_ends_ms)}",
            f"replace the TLS certificate files of node {each.node} by then ({_WHOSE_DATE}); "
            f"{_RENEW}",
            (each.node,),
        )
        for each in known.nodes
        if 0 < each.vitals.certificate_left_s <= ENDING_DAYS * 86_400
    ]


def ended(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"the certificate of node {each.node} expired on"
            f" {_shown(each.vitals.certificate_ends_ms)}: clients refuse to connect",
            f"replace the TLS certificate files of node {each.node} ({_WHOSE_DATE}); {_RENEW}",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.certificate_ends_ms and each.vitals.certificate_left_s <= 0
    ]


def unusable(known: ClusterView) -> list[FindingDetails]:
    return [
        FindingDetails(
            f"node {each.node} cannot reload its TLS files, and still uses the previous ones: "
            f"{each.vitals.certificate_problem}",
            f"correct the files before node {each.node} is restarted; {_RENEW}",
            (each.node,),
        )
        for each in known.nodes
        if each.vitals.certificate_problem
    ]


def _shown(at_ms: int) -> str:
    try:
        return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%d %H:%M UTC")
    except (OverflowError, OSError, ValueError):
        return "an unknown date"
