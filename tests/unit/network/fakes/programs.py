"""iproute2, iptables and portmap on a FakeHost. Each function returns the output, or raises ProgramFailed."""

import json
import shlex
from ipaddress import ip_address, ip_network
from itertools import pairwise


class ProgramFailed(Exception):
    pass


def _describe(link):
    addresses = [{"family": "inet", "local": each.ip, "prefixlen": each.prefix} for each in link.current_addresses()]
    return {
        "ifname": link.name,
        "ifindex": link.index,
        "address": link.mac,
        "mtu": link.mtu,
        "flags": sorted(link.flags),
        "ifalias": link.alias,
        "master": link.master,
        "addr_info": [*addresses, {"family": "inet6", "local": "fe80::1"}],
        "linkinfo": {"info_data": {"local": link.local}},
    }


def _link(host, name):
    if name not in host.links:
        raise ProgramFailed(f'Cannot find device "{name}"')
    return host.links[name]


def _show(host, words):
    links = host.links.values()
    match words:
        case ["link", "show"]:
            return [_describe(each) for each in links]
        case ["link", "show", "master", name]:
            return [_describe(each) for each in links if each.master == _link(host, name).name]
        case ["address", "show", "to", network]:
            network = ip_network(network)
            return [_describe(e) if any(ip_address(a) in network for a in e.addresses) else {} for e in links]
        case ["route", "show", "table", "local", "proto", "107"]:
            return [{"dst": each} for each in host.local_routes]
        case ["route", "show", "type", "unreachable", "proto", "107"]:
            return [{"dst": each} for each in host.unreachable]
        case ["route", "show", "dev", name] | ["route", "show", "table", "all", "dev", name]:
            return [{"dst": each} for each, route in host.routes.items() if route[1] == _link(host, name).index]
        case ["link" | "address", "show", *_, name]:
            return [_describe(_link(host, name))]
    raise AssertionError(words)


def ip(host, words, stdin=""):
    if words[0] == "-json":
        return json.dumps(_show(host, [each for each in words if not each.startswith("-")]))
    if words == ["-force", "-batch", "-"]:
        return "".join(ip(host, line.split()) for line in stdin.splitlines())
    host.changes.append(" ".join(words))
    if host.failing and host.failing in " ".join(words):
        raise ProgramFailed("Operation not supported")
    options = dict(pairwise(words))
    match words:
        case ["link", "add", name, *_]:
            if name in host.links:
                raise ProgramFailed("File exists")
            mtu = int(options.get("mtu", 1500))
            host.add_link(name, mac=options.get("address", ""), mtu=mtu, local=options.get("local"), flags=set())
        case ["link", "del" | "delete", name]:
            host.delete_link(_link(host, name))
        case ["link", "set", name, *_]:
            link = _link(host, name)
            link.flags |= {"UP"} if "up" in words else set()
            link.flags -= {"UP"} if "down" in words else set()
            link.mtu = int(options.get("mtu", link.mtu))
            link.alias = options.get("alias", link.alias)
            link.master = _link(host, options["master"]).name if "master" in options else link.master
            link.hairpin |= "hairpin" in words
            host.announce_link(link)
        case ["address", "add" | "replace", address, *_]:
            host.add_address(_link(host, options["dev"]), address.split("/")[0], int(address.split("/")[1]))
        case ["address", "delete", address, "dev", name]:
            host.delete_address(_link(host, name), address.split("/")[0])
        case ["route", "append", "local", address, *_]:
            host.local_routes.append(address)
        case ["route", "delete", "local", address, *_]:
            host.local_routes.remove(address)
        case ["route", "replace", "unreachable", network, *_]:
            host.unreachable.add(network)
        case ["route", "delete", "unreachable", network, *_]:
            host.unreachable.remove(network)
        case ["route", "replace", network, *_]:
            if not any(options["src"] in each.addresses for each in host.links.values()):
                raise ProgramFailed("Error: Invalid prefsrc address.")
            host.set_route(network, ("0.0.0.0", _link(host, options["dev"]).index, 2))
        case ["route", "flush", "proto", number]:
            host.routes = {each: route for each, route in host.routes.items() if route[2] != int(number)}
        case _:
            raise AssertionError(words)
    return ""


def iptables(host, words, _stdin=""):
    rules = host.filter_rules
    if host.failing and host.failing in words:
        raise ProgramFailed("Permission denied")
    match [each for each in words if each != "-w"]:
        case ["--version"]:
            return host.iptables_version
        case ["-S"]:
            return "".join(f"{rule}\n" for rule in rules)
        case ["-t", "nat", "-S"]:
            return "".join(f"{rule}\n" for rule in host.nat_rules)
        case ["-S", chain] | ["-t", _, "-S", chain]:
            if f"-N {chain}" not in rules:
                raise ProgramFailed("No chain/target/match by that name.")
            return "".join(f"{rule}\n" for rule in rules if rule.split()[1] == chain)
        case ["-I", chain, *match]:
            number = int(match.pop(0)) if match[0].isdigit() else 1
            places = [at for at, rule in enumerate(rules) if rule.startswith(f"-A {chain} ")]
            rules.insert([*places, len(rules)][number - 1], _format_rule([chain, *match]))
        case ["-D", *match]:
            rules.remove(_format_rule(match))
    host.changes.append(" ".join(words))
    return ""


def _format_rule(words):
    return " ".join(["-A", *(f'"{word}"' if " " in word else word for word in words)])


def iptables_restore(host, _words, stdin):
    first, *lines, last = stdin.splitlines()
    assert (first, last) == ("*filter", "COMMIT") and lines
    return "".join(iptables(host, shlex.split(line)) for line in lines)


def modprobe(host, words, _stdin):
    if host.failing == "modprobe":
        raise ProgramFailed("Module not found")
    host.changes.append(f"modprobe {words[0]}")
    host.set_sysctl("net/bridge/bridge-nf-call-iptables", 0)
    return ""


def portmap(host, environment, stdin):
    if host.failing == "portmap":
        raise ProgramFailed("no chain")
    sandbox, command = environment["CNI_CONTAINERID"], environment["CNI_COMMAND"]
    assert json.loads(stdin)["runtimeConfig"]["portMappings"] and bool(environment["CNI_NETNS"]) == (command == "ADD")
    host.changes.append(f"portmap {command} {sandbox}")
    host.nat_rules = [rule for rule in host.nat_rules if sandbox not in rule]
    if command == "ADD":
        host.nat_rules += [
            "-A PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT",
            "-A OUTPUT -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT",
            "-A POSTROUTING -j CNI-HOSTPORT-MASQ",
            "-A CNI-HOSTPORT-MASQ -m mark --mark 0x2000/0x2000 -j MASQUERADE",
            "-A CNI-HOSTPORT-SETMARK -j MARK --set-xmark 0x2000/0x2000",
            f'-A CNI-HOSTPORT-DNAT -m comment --comment "dnat id: \\"{sandbox}\\"" -j CNI-DN-{sandbox}',
            f"-A CNI-DN-{sandbox} -p tcp -j DNAT",
        ]
    return ""
