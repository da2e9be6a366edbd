"""Goal: each key becomes its counterpart, gets a warning, or is refused by name. Method: tables of services."""

import os
import subprocess

import pytest
from knarr.cluster.refusal import Refusal
from knarr.codec import yaml_load_all
from knarr.compose.convert import manifests
from knarr.compose.names import object_name, reference_to
from knarr.compose.service import Target

from tests.unit.compose.projects import ON_A_NODE, after, application, bind, component, port, volume

CHECK = {"test": ["CMD", "true"]}
COMPLETED = "service_completed_successfully"

UNCHECKED = {"healthcheck": {"disable": True}}


def named(objects, reference):
    (match,) = [each for each in objects if reference_to(each) == reference]
    return match


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({"command": ["echo", "$(A)", "$$", "$B"]}, {"args": ["echo", "$$(A)", "$$$", "$B"], "command": None}),
        ({"entrypoint": ["sh"], "command": ["-x"]}, {"command": ["sh"], "args": ["-x"]}),
        ({"entrypoint": [], "command": ["ls"]}, {"command": ["ls"], "args": None}),
        ({"environment": {"A": "$(B)", "UNSET": None}}, {"env": [{"name": "A", "value": "$$(B)"}], "envFrom": None}),
        ({"image": "web"}, {"imagePullPolicy": "IfNotPresent"}),
        ({"pull_policy": "never"}, {"imagePullPolicy": "Never"}),
        ({"tty": True, "stdin_open": True, "working_dir": "/a"}, {"tty": True, "stdin": True, "workingDir": "/a"}),
        (
            {"mem_limit": "536870912", "cpus": 0.1},
            {"resources": {"limits": {"cpu": "100m", "memory": "512Mi"}, "requests": {"cpu": "0", "memory": "0"}}},
        ),
        (
            {"deploy": {"resources": {"reservations": {"cpus": 2, "memory": "1000"}}}},
            {"resources": {"requests": {"cpu": "2", "memory": "1000"}}},
        ),
        ({"user": "root:5"}, {"securityContext": {"runAsUser": 0, "runAsGroup": 5}}),
        ({"cap_add": ["cap_net_admin"]}, {"securityContext": {"capabilities": {"add": ["NET_ADMIN"]}}}),
        ({"security_opt": ["no-new-privileges:true"]}, {"securityContext": {"allowPrivilegeEscalation": False}}),
        (
            {"healthcheck": {"test": ["CMD-SHELL", "$(a)"], "interval": "1m30s", "timeout": "1.5s", "retries": 7}},
            {
                "readinessProbe": {
                    "exec": {"command": ["/bin/sh", "-c", "$$(a)"]},
                    "periodSeconds": 90,
                    "timeoutSeconds": 2,
                    "failureThreshold": 7,
                },
                "livenessProbe": None,
            },
        ),
        ({"healthcheck": {"test": ["NONE"], "interval": "1s"}}, {"readinessProbe": None}),
        ({"post_start": [{"command": ["a"]}]}, {"lifecycle": {"postStart": {"exec": {"command": ["a"]}}}}),
        (
            {"ports": [port(80, "81", host_ip="127.0.0.1")]},
            {"ports": [{"name": "tcp-81", "containerPort": 80, "hostIP": "127.0.0.1", "hostPort": 81}]},
        ),
    ],
)
def test_a_key_becomes_a_field_of_the_container(keys, expected):
    container = component(keys).container
    assert {name: container.get(name) for name in expected} == expected


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({}, {"enableServiceLinks": False, "automountServiceAccountToken": False, "terminationGracePeriodSeconds": 10}),
        ({"stop_grace_period": "0s"}, {"terminationGracePeriodSeconds": 1}),
        ({"hostname": "A"}, {"hostname": "a", "hostnameOverride": None}),
        ({"hostname": "a", "domainname": "b.example"}, {"hostname": None, "hostnameOverride": "a.b.example"}),
        ({"extra_hosts": ["a=::1", "b:::1"]}, {"hostAliases": [{"ip": "::1", "hostnames": ["a", "b"]}]}),
        ({"network_mode": "host", "networks": None}, {"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}),
        ({"init": True}, {"shareProcessNamespace": True}),
        ({"init": True, "pid": "host"}, {"shareProcessNamespace": None, "hostPID": True}),
        ({"platform": "linux/arm64/v8"}, {"nodeSelector": {"kubernetes.io/arch": "arm64"}}),
        ({"dns_opt": ["ndots:1"]}, {"dnsConfig": {"options": [{"name": "ndots", "value": "1"}]}}),
        (
            {"tmpfs": ["/a:size=2m"]},
            {"volumes": [{"name": "tmpfs-a", "emptyDir": {"medium": "Memory", "sizeLimit": "2Mi"}}]},
        ),
    ],
)
def test_a_key_becomes_a_field_of_the_pod(keys, expected):
    spec = component(keys).template["spec"]
    assert {name: spec.get(name) for name in expected} == expected


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"a_later_key": 1}, "services.web.a_later_key: is not supported"),
        ({"deploy": {"update_config": {"delay": "1s"}}}, "services.web.deploy.update_config.delay: is not"),
        ({"deploy": {"update_config": {"failure_action": "continue"}}}, "failure_action: continue is not supported"),
        ({"deploy": {"update_config": {"failure_action": "rollback"}}, "restart": "no"}, "for a one-off service"),
        ({"deploy": {"rollback_config": {"order": "start-first"}}}, "rollback_config.order: must be the same"),
        ({"deploy": {"rollback_config": {"monitor": "5s"}}}, "rollback_config.monitor: must be the same"),
        ({"deploy": {"rollback_config": {"failure_action": "continue"}}}, "rollback_config.failure_action: continue"),
        ({"deploy": {"rollback_config": {"parallelism": 2}}}, "rollback_config.parallelism: is not supported"),
        ({"volumes": [volume("a", volume={"later": 1})]}, "services.web.volumes[/data].volume.later: is not"),
        ({"networks": {"default": {"ipv4_address": "10.0.0.2"}}}, "networks.default.ipv4_address: is not"),
        ({"volumes": [bind("/var/run/docker.sock")]}, "volumes[/data]: /var/run/docker.sock would not show"),
        ({"volumes": [{"type": "bind", "source": "/no/such", "target": "/a"}]}, "/no/such does not exist"),
        ({"volumes": [volume("a_b"), volume("a-b", "/b")]}, "would have the same name as that of a_b"),
        ({"user": "a:staff"}, "services.web.user: staff must be a number"),
        ({"network_mode": "service:vpn"}, "network_mode: service:vpn is not supported"),
        ({"devices": [{"source": "/dev/kvm", "target": "/dev/kvm"}]}, "devices: /dev/kvm needs a device plugin"),
        ({"sysctls": {"net.ipv4.ip_forward": "1"}}, "sysctls: net.ipv4.ip_forward is not among"),
        ({"extra_hosts": ["host=host-gateway"]}, "extra_hosts: host-gateway is not an IP address"),
        ({"ports": [port(80, "80", host_ip="::1")]}, "ports[80]: ::1 cannot be forwarded"),
        ({"restart": "sometimes"}, "restart: sometimes is unknown"),
        ({"build": {"context": "https://example.com/a.git"}}, "build.context: https://example.com/a.git is not"),
        ({"x-knar": {"host": "a.example"}}, "x-knar: is not supported"),
        ({"x-knarr": "shop.example.com"}, "x-knarr: must be a mapping"),
        ({"x-knarr": {"hosts": ["a.example"], "port": 80}}, "x-knarr.hosts: is unknown"),
        ({"x-knarr": {"host": "https://a.example", "port": 80}}, "x-knarr.host: 'https://a.example' is not"),
        ({"x-knarr": {"host": "a.example"}, "expose": ["1", "2"]}, "x-knarr.port: must be the port"),
    ],
)
def test_a_key_that_cannot_work_is_refused_by_name_with_a_way(keys, message):
    with pytest.raises(Refusal) as caught:
        component(keys)
    assert message in caught.value.message
    assert caught.value.text().count("error: ") == caught.value.text().count("\nhint: ")


@pytest.mark.parametrize(
    ("services", "target", "message"),
    [
        ({"a": {"ports": [port(1, "80")]}, "b": {"ports": [port(2, "80")]}}, ON_A_NODE, "needs the port tcp-80"),
        ({"a_b": {}, "a-b": {}}, ON_A_NODE, "needs the name a-b"),
        ({"a": {"container_name": "b"}, "b": {}}, ON_A_NODE, "needs the name b"),
        ({"a": after("service_healthy", "b"), "b": UNCHECKED}, ON_A_NODE, "b.healthcheck: is disabled"),
        ({"a": {"volumes": [bind("/srv")]}}, Target(is_known=True), "not among the nodes"),
        ({"a": {"x-knarr": {"host": "a.example", "port": 1}}}, Target(True, "", None), "needs an ingress controller"),
        ({}, ON_A_NODE, "no service is active"),
    ],
)
def test_a_project_that_cannot_work_there_is_refused(services, target, message):
    with pytest.raises(Refusal, match=message):
        application(services, target)


@pytest.mark.parametrize(
    ("keys", "warning"),
    [
        ({"logging": {"driver": "none"}}, "services.web.logging: has no effect"),
        ({"ulimits": {"nofile": 1}}, "services.web.ulimits: has no effect"),
        ({"labels": {"traefik.enable": "true"}}, "services.web.labels: no proxy reads them"),
        ({"restart": None}, "services.web: restarts whenever it ends"),
        ({"tmpfs": ["/a:noexec"]}, "services.web.tmpfs: noexec has no effect"),
    ],
)
def test_a_key_without_effect_gets_a_warning(keys, warning):
    (only,) = application({"web": keys}).warnings
    assert only.startswith(warning)


def test_a_named_user_is_left_to_the_node():
    converted = component({"user": "postgres:postgres"})
    assert converted.template["metadata"]["annotations"] == {"knarr.dev/user-name": "postgres"}
    assert "securityContext" not in converted.container


def test_other_programs_extensions_and_switches_that_are_off_need_no_word():
    assert application({"web": {"x-other": 1, "oom_kill_disable": False, "labels": {"a.b": "c d"}}}).warnings == []


@pytest.mark.parametrize(
    ("keys", "is_awaited", "expected"),
    [
        ({"restart": None}, False, ("Deployment", None, None)),
        ({"restart": "unless-stopped"}, False, ("Deployment", None, None)),
        ({"restart": "no"}, False, ("Job", "Never", 0)),
        ({"restart": None}, True, ("Job", "Never", 0)),
        ({"restart": "on-failure:3"}, False, ("Job", "Never", 3)),
        ({"restart": "on-failure:3", "ports": [port(80, 8080)]}, False, ("Deployment", None, None)),
        ({"restart": "on-failure:3", "ports": [port(80, 8080)]}, True, ("Job", "Never", 3)),
        ({"restart": "on-failure"}, False, ("Job", "OnFailure", 2**31 - 1)),
        ({"restart": "on-failure", "expose": ["80"]}, False, ("Deployment", None, None)),
        ({"restart": "always"}, True, ("Job", "OnFailure", 2**31 - 1)),
        ({"deploy": {"restart_policy": {"condition": "none"}}}, False, ("Job", "Never", 0)),
    ],
)
def test_the_restart_policy_chooses_the_workload(keys, is_awaited, expected):
    workload = application({"a": keys, "b": after(COMPLETED, "a") if is_awaited else {}}).components[0].workload
    spec = workload["spec"]
    assert (workload["kind"], spec["template"]["spec"].get("restartPolicy"), spec.get("backoffLimit")) == expected


@pytest.mark.parametrize(
    ("keys", "strategy"),
    [
        ({}, "Recreate"),
        ({"ports": [port(80, "80")]}, "RollingUpdate"),
        ({"ports": [port(80, "80")], "volumes": [volume("a", read_only=True)]}, "RollingUpdate"),
        ({"ports": [port(80, "80")], "volumes": [volume("a")]}, "Recreate"),
        ({"ports": [port(80, "80")], "volumes": [bind("/srv")]}, "Recreate"),
        ({"ports": [port(80, "80", host_ip="127.0.0.1")]}, "Recreate"),
        ({"ports": [port(80, "80")], "deploy": {"update_config": {"order": "stop-first"}}}, "Recreate"),
        ({"deploy": {"update_config": {"order": "start-first"}}}, "RollingUpdate"),
    ],
)
def test_two_containers_never_write_one_volume_during_an_update(keys, strategy):
    assert component(keys).workload["spec"]["strategy"]["type"] == strategy


def test_what_comes_from_variables_stands_only_in_secrets():
    filled = {
        "environment": {"URL": "db://hunter2", "FROM_FILE": "hunter2", "PORT": "80"},
        "command": ["serve", "--password=hunter2"],
        "healthcheck": {"test": ["CMD-SHELL", "ping hunter2"]},
        "configs": [{"source": "settings"}],
    }
    written = {
        "environment": {"URL": "db://${PW}", "PORT": 80},
        "command": "serve --password=${PW}",
        "healthcheck": {"test": "ping ${PW}"},
    }
    converted = application(
        {"web": filled},
        written={"web": written},
        configs={"settings": {"environment": "PW"}},
        variables={"PW": "hunter2"},
    )
    objects = yaml_load_all(manifests(converted))
    assert {each["kind"] for each in objects if "hunter2" in str(each)} == {"Secret"}
    container = converted.components[0].container
    assert container["env"] == [{"name": "PORT", "value": "80"}]
    assert container["args"] == ["serve", "$(KNARR_COMMAND_1)"]
    assert named(objects, "secret/web-env")["stringData"] == {
        "URL": "db://hunter2",
        "FROM_FILE": "hunter2",
        "KNARR_COMMAND_1": "--password=hunter2",
        "KNARR_HEALTHCHECK": "ping hunter2",
    }


@pytest.mark.parametrize(("key", "hook"), [("post_start", "postStart"), ("pre_stop", "preStop")])
def test_a_hook_gets_the_values_of_variables_from_the_secret(key, hook):
    written = {"web": {key: [{"command": ["login", "${PW}"]}]}}
    converted = application({"web": {key: [{"command": ["login", "hunter2"]}]}}, written=written)
    command = converted.components[0].container["lifecycle"][hook]["exec"]["command"]
    [secret] = [each for each in yaml_load_all(manifests(converted, "shop")) if "hunter2" in str(each)]
    assert secret["kind"] == "Secret"
    words = command[-1].replace("exec", "printf '%s,'")
    assert subprocess.check_output([*command[:-1], words], env=secret["stringData"]) == b"login,hunter2,"


@pytest.mark.parametrize(
    ("name", "content", "mode", "is_read_only", "source"),
    [
        ("app.conf", b"text", 0o644, True, "configMap"),
        ("app.conf", b"text", 0o644, False, "configMap"),
        ("logo.png", b"\xff\0", 0o644, True, "configMap"),
        ("app.key", b"text", 0o600, True, "secret"),
        (".env", b"A=b", 0o644, True, "secret"),
        ("data.sqlite", b"SQLite\0", 0o644, False, "hostPath"),
        ("acme.json", b"", 0o644, False, "hostPath"),
        ("large.sql", b"x" * 1_000_001, 0o644, True, "hostPath"),
    ],
    ids=lambda value: str(value)[:12],
)
def test_a_small_file_is_copied_unless_it_looks_like_data(tmp_path, name, content, mode, is_read_only, source):
    (tmp_path / name).write_bytes(content)
    os.chmod(tmp_path / name, mode)
    converted = application({"web": {"volumes": [bind(tmp_path / name, read_only=is_read_only)]}}, Target())
    assert source in converted.components[0].template["spec"]["volumes"][0]
    assert ("read-only copy" in str(converted.warnings)) == (source != "hostPath" and not is_read_only)


def test_on_a_node_a_writable_file_is_mounted_whatever_it_contains_and_again_when_it_is_replaced(tmp_path):
    def template():
        return component({"volumes": [bind(tmp_path / "acme.json")]}).template

    (tmp_path / "acme.json").touch()
    first = template()
    assert first["spec"]["nodeSelector"] == {"kubernetes.io/hostname": "node-0"} and "hostPath" in str(first)
    (tmp_path / "acme.json").write_text("{}")
    assert template() == first
    (tmp_path / "new").write_text("{}")
    (tmp_path / "new").rename(tmp_path / "acme.json")
    assert template() != first


def test_a_mode_does_not_hide_a_secrets_file_from_those_who_could_read_it(tmp_path):
    (tmp_path / "key").touch()
    (tmp_path / "key").chmod(0o644)
    converted = component(
        {"secrets": [{"source": "key", "mode": "0400"}]}, secrets={"key": {"file": f"{tmp_path}/key"}}
    )
    assert converted.template["spec"]["volumes"][0]["secret"]["items"][0]["mode"] == 0o444


def test_a_path_that_every_node_has_pins_nothing():
    spec = component({"volumes": [bind("/etc/localtime", read_only=True)]}).template["spec"]
    assert spec["volumes"] == [{"name": "localtime", "hostPath": {"path": "/etc/localtime"}}]
    assert "nodeSelector" not in spec


def test_volumes_become_claims_that_are_filled_unless_the_file_says_no():
    mounts = [
        volume("a_b", bind={"selinux": "z"}),
        volume("plain", "/p", volume={"nocopy": True}),
        volume(None, "/cache"),
        volume("old", "/o"),
    ]
    declared = {"a_b": {"name": "shop_a_b"}, "plain": {"name": "chosen"}, "old": {"name": "old", "external": True}}
    converted = application({"web": {"volumes": mounts}}, volumes=declared)
    assert [each["metadata"]["name"] for each in converted.claims] == ["a-b", "chosen", "web-cache"]
    assert converted.external_claims == ["old"]
    assert converted.components[0].template["metadata"]["annotations"] == {
        "knarr.dev/fill-volumes": "a-b,web-cache,old"
    }


def test_the_names_of_claims_never_change():
    assert object_name("web/var/lib/My_Data") == "web-var-lib-my-data"
    assert object_name("a" * 49) == "a" * 39 + "-8f9bec6a"


def test_in_manifests_the_services_that_are_connected_by_volumes_attract_each_other():
    services = {
        "a": {"volumes": [volume("x")]},
        "b": {"volumes": [volume("y")]},
        "both": {"volumes": [volume("x"), volume("y", "/y")]},
        "alone": {"volumes": [volume("z")]},
    }
    templates = {each.title: each.template for each in application(services, Target()).components}
    groups = {title: each["metadata"]["labels"].get("knarr.dev/volume-group") for title, each in templates.items()}
    assert groups == {"a": "x", "b": "x", "both": "x", "alone": None}


def test_a_service_gets_its_names_ports_and_site():
    keys = {
        "container_name": "The_Web",
        "ports": [port(80, "8080-8090"), port(53, "53", protocol="udp"), port(81), port(82, "82", host_ip="127.0.0.1")],
        "x-knarr": {"host": "Shop.example.com", "port": 8000},
    }
    objects = component(keys).objects()
    assert named(objects, "service/web")["spec"]["clusterIP"] == "None"
    assert named(objects, "service/the-web")["metadata"]["annotations"] == {
        "knarr.dev/healthy-first": "true",
        "knarr.dev/underscore-name": "the_web",
    }
    assert named(objects, "service/web-ports")["spec"]["ports"] == [
        {"name": "tcp-8080", "port": 8080, "targetPort": "tcp-8080"},
        {"name": "udp-53", "port": 53, "targetPort": "udp-53", "protocol": "UDP"},
    ]
    assert named(objects, "service/web-node-ports")["spec"]["type"] == "NodePort"
    assert named(objects, "service/web-http")["spec"]["ports"][0]["targetPort"] == "http"
    ingress = named(objects, "ingress/web")
    assert ingress["spec"]["tls"] == [{"hosts": ["shop.example.com"], "secretName": "web-tls"}]
    assert "redirect-to-https@file" in ingress["metadata"]["annotations"].values()
    (rule,) = named(objects, "networkpolicy/web")["spec"]["ingress"]
    assert [each["port"] for each in rule["ports"]] == ["http", "tcp-8080", "udp-53", "tcp-any-81", "tcp-82"]
    ports = named(objects, "deployment/web")["spec"]["template"]["spec"]["containers"][0]["ports"]
    assert [each["containerPort"] for each in ports if each["name"] in ("http", "tcp-8080")] == [80, 8000]


def test_manifests_for_any_cluster_name_nothing_of_the_built_in_ingress():
    converted = application({"web": {"x-knarr": {"host": "a.example"}, "expose": ["80"]}}, Target())
    assert "traefik" not in manifests(converted)
    assert {each["metadata"]["namespace"] for each in yaml_load_all(manifests(converted, "team"))} == {"team"}


def test_only_services_that_share_a_network_are_let_in():
    services = {"front": {"networks": {"outer": None}}, "back": {"networks": {"inner": None}}}
    converted = application(services, networks={"outer": {}, "inner": {"internal": True}})
    assert "ingress" not in converted.policy["spec"]
    front, back = (named(converted.objects(), f"networkpolicy/{name}")["spec"] for name in services)
    assert "network.knarr.dev/outer" in str(front["ingress"]) and "inner" not in str(front)
    assert (front["policyTypes"], back["policyTypes"]) == (["Ingress"], ["Ingress", "Egress"])
    assert application({"web": {}}).policy["spec"]["ingress"] == [{"from": [{"podSelector": {}}]}]


@pytest.mark.parametrize(
    ("update", "annotations", "ready_seconds", "deadline"),
    [
        ({"failure_action": "pause"}, None, 3, None),
        ({"failure_action": "rollback"}, {"knarr.dev/rollback-on-failure": "true"}, 3, 600),
        ({"monitor": "15m"}, None, 900, 1500),
    ],
)
def test_update_config_sets_the_rollback_and_the_time_that_a_container_must_work(
    update, annotations, ready_seconds, deadline
):
    rollback = {"order": "stop-first", "failure_action": "pause"}
    deployment = component({"deploy": {"update_config": update, "rollback_config": rollback}}).workload
    assert deployment["metadata"].get("annotations") == annotations
    assert deployment["spec"]["minReadySeconds"] == ready_seconds
    assert deployment["spec"].get("progressDeadlineSeconds") == deadline


DUAL_NETWORK = {"networks": {"default": {"enable_ipv6": True}}}


@pytest.mark.parametrize(
    ("top", "addresses", "dual", "host_ips"),
    [
        ({}, [""], [], []),
        (DUAL_NETWORK, [""], ["web", "web-ports"], []),
        (DUAL_NETWORK, ["0.0.0.0"], ["web"], []),
        ({}, ["0.0.0.0", "::"], ["web-ports"], []),
        ({}, ["2001:DB8::1"], [], ["2001:db8::1"]),
    ],
)
def test_ipv6_is_published_only_where_it_is_asked_for(top, addresses, dual, host_ips):
    services = {"web": {"ports": [port(80, "80", host_ip=each) for each in addresses]}}
    objects = list(application(services, **top).objects())
    assert sorted(each["metadata"]["name"] for each in objects if "ipFamilyPolicy" in each.get("spec", ())) == dual
    (container,) = named(objects, "deployment/web")["spec"]["template"]["spec"]["containers"]
    assert [each["hostIP"] for each in container["ports"] if "hostIP" in each] == host_ips
    if dual or host_ips:
        with pytest.raises(Refusal, match="needs IPv6, and the cluster has none"):
            application(services, Target(is_known=True, has_ipv6=False), **top)
