"""Failures of nodes and of the network between them."""

import signal

from ..processes import output
from .measure import Drill, Result
from .site import Site

FIREWALL = """table ip cut {{
    chain input {{
        type filter hook input priority 0;
        udp sport {0} udp dport {1} drop;
        udp sport {1} udp dport {0} drop;
    }}
}}"""


def killed_node(site: Site) -> Result:
    site.start()
    node = site.nodes[2]
    drill = Drill(site, "A node is killed")
    node.kill()
    drill.expect("node_unreachable", [node.name])
    return drill.resolve("Start the node", node.start)


def hanging_node(site: Site) -> Result:
    site.start()
    node = site.nodes[2]
    drill = Drill(site, "A node hangs")
    node.child.send_signal(signal.SIGSTOP)
    drill.expect("node_unreachable", [node.name])
    return drill.resolve("Restart the node", node.kill, node.start)


def cut_link(site: Site) -> Result:
    site.start()
    pair = site.nodes[1:]
    ports = [str(node.settings["cluster.address"]).rpartition(":")[2] for node in pair]
    drill = Drill(site, "The link between two nodes is cut")
    output("nft", FIREWALL.format(*ports))
    drill.expect("node_unreachable", [node.name for node in pair])
    return drill.resolve("Repair the network", lambda: output("nft", "delete table ip cut"))


def lost_majority(site: Site) -> Result:
    site.start()
    pair = site.nodes[1:]
    drill = Drill(site, "Two of three nodes are killed")
    for node in pair:
        node.kill()
    drill.expect("majority_lost", [", ".join(node.name for node in pair)])
    return drill.resolve("Start the nodes", *(node.start for node in pair))


SCENARIOS = {
    "killed-node": killed_node,
    "hanging-node": hanging_node,
    "cut-link": cut_link,
    "lost-majority": lost_majority,
}
