"""Goal: every view of the dashboard works in a browser, also for a user without rights and across a restart of the
master. Method: headless Chromium, `knarr dashboard` and a cluster with real containers. Each test also fails on an
error in the page, a violation of its Content-Security-Policy, and a request to another origin."""

import json
import os
import re
import signal
from contextlib import contextmanager
from pathlib import Path

import pytest
from knarr import Client
from knarr.dashboard.problems import FINDINGS_PAGE
from playwright.sync_api import expect

from tests.support.browser import chromium, dashboard
from tests.support.clusters import eventually
from tests.support.polling import DEADLINE_SECONDS

MARKUP = "<img src=x onerror=alert(1)>"
WIDGETS = 400  # more than the page fetches at a time
#: What scrolls sideways, and messages that have too little room.
UNREADABLE = """[
    ...[...document.querySelectorAll("html, main, .card")].filter(each => each.scrollWidth > each.clientWidth + 1),
    ...[...document.querySelectorAll(".line span, .rows [data-label=Message]")]
        .filter(each => each.textContent.length > 40 && each.offsetWidth < 250),
].map(each => each.ariaLabel ?? each.tagName)"""

expect.set_options(timeout=DEADLINE_SECONDS * 1000)


def widget(name, size, namespace="shop"):
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata, "spec": {"size": size}}


@pytest.fixture(scope="module")
def client(real):
    real.ok("apply", "-f", str(Path(__file__).with_name("objects.yaml")))
    with Client.sync(real.kubeconfig) as made:
        made.wait("customresourcedefinition/widgets.example.com", "condition=Established", timeout=DEADLINE_SECONDS)
        made.wait("deployment/web", "condition=Available", namespace="shop", timeout=DEADLINE_SECONDS)
        yield made


@pytest.fixture(scope="module")
def pod(client):
    return next(iter(client.list("pods", namespace="shop", labels="app=web"))).metadata.name


@pytest.fixture(scope="module")
def url(real, client):
    with dashboard(real.kubeconfig) as (url, process):
        yield url
    assert process.returncode == 0


@pytest.fixture(scope="module")
def browser(client):
    """Starts after the cluster: Playwright occupies this thread's event loop."""
    with chromium() as made:
        yield made


@contextmanager
def new_page(browser, url):
    """An empty page in a new profile, whose relative URLs are those of this dashboard."""
    origin, faults = url.partition("#")[0], []
    with browser.new_context(base_url=origin, viewport={"width": 1280, "height": 720}) as context:
        context.set_default_timeout(DEADLINE_SECONDS * 1000)
        context.on("weberror", lambda error: faults.append(error.error))
        context.on("dialog", lambda dialog: (faults.append(dialog.message), dialog.dismiss()))
        context.on("request", lambda request: request.url.startswith(origin) or faults.append(request.url))
        context.on("console", lambda line: line.text.startswith("Failed to load resource") or faults.append(line.text))
        yield context.new_page()
    assert not faults


@pytest.fixture
def page(browser, url):
    with new_page(browser, url) as page:
        page.goto(url)
        yield page


def card(page, title):
    return page.get_by_role("region", name=title, exact=True)


def first_cells(page):
    return page.locator(".rows tbody td:first-child")


def show_problems(page, findings=(), unchecked=(), stale=False):
    """Replace the overview's list. findings: the fields that differ from those of a plain error."""
    plain = {"severity": "error", "reason": "A", "title": "a", "hint": "", "evidence": [], "logs": [], "affected": []}
    plain |= {"affectedCounts": {}, "object": {"kind": "Pod", "namespace": "shop", "name": "a"}}
    report = (
        {"status": "unhealthy", "summary": ""} if findings else {"status": "healthy", "summary": "no problem found"}
    )
    report |= {"total": len(findings), "unchecked": unchecked, "notes": []}

    def respond(intercepted):
        shown = findings if "all=true" in intercepted.request.url else findings[:FINDINGS_PAGE]
        value = report | {"findings": [plain | each for each in shown]}
        intercepted.fulfill(json={"value": value, "ageSeconds": 0, "stale": stale})

    page.route("**/data/problems*", respond)


def open_tab(page, title):
    page.get_by_label("Tabs").get_by_text(title).click()


def test_the_overview_shows_masters_nodes_usage_and_problems(page):
    expect(card(page, "Masters")).to_contain_text(re.compile("node-1.*leader"))
    expect(card(page, "Nodes")).to_contain_text("1 of 1 ready")
    expect(card(page, "Pods")).to_contain_text("1 Pending")
    for title in ("CPU", "Memory"):
        expect(card(page, title).locator("canvas")).to_be_visible()
    expect(card(page, "Problems")).to_contain_text(re.compile("cpu", re.I))
    expect(card(page, "Problems").get_by_text("Pod shop/huge", exact=True)).to_have_attribute(
        "href", re.compile("huge")
    )
    expect(card(page, "Problems").locator("strong").filter(has_text="huge")).to_be_visible()
    expect(card(page, "Nodes").get_by_role("link", name="node-1")).to_be_visible()


def test_the_overview_has_the_codes_of_the_whole_verdict(page, real):
    def agrees():
        faults = json.loads(real.knarr("status", "--all", "-o", "json").out)["faults"]
        codes = card(page, "Problems").locator("summary .badge").all_text_contents()
        return codes and codes == [each["reason"] for each in faults]

    eventually(agrees)
    expect(card(page, "Problems")).not_to_contain_text("Not checked")


def test_three_long_problems_fit_the_first_screen_of_a_laptop_and_all_can_be_shown(page):
    finding = {"title": "a long message " * 12, "hint": "a long hint " * 20, "logs": ["a line of the log"] * 8}
    findings = [finding | {"reason": f"Code{number}"} for number in range(FINDINGS_PAGE + 1)]
    show_problems(page, findings, unchecked=[f"host {number}" for number in range(9)])
    page.set_viewport_size({"width": 1280, "height": 760})
    items = card(page, "Problems").get_by_role("listitem")
    expect(items.nth(2)).to_contain_text("Code2")
    expect(items.nth(2)).to_be_in_viewport(ratio=1)
    expect(page.get_by_text("Not checked: host 0")).to_be_in_viewport()
    items.first.locator("summary").click()
    page.get_by_role("button", name=f"Show all {len(findings)}").click()
    expect(items).to_have_count(len(findings))
    expect(items.first.locator("pre")).to_be_visible()


@pytest.mark.parametrize("failing", ["cluster", "problems", None])
def test_a_healthy_result_becomes_unknown_if_a_request_fails_or_it_is_stale(page, failing):
    show_problems(page)
    expect(card(page, "Problems").locator(".badge")).to_have_text("healthy")
    if failing:
        page.route(f"**/data/{failing}*", lambda intercepted: intercepted.abort())
    else:
        show_problems(page, stale=True)
    expect(card(page, "Problems").locator(".badge")).to_have_text("unknown")
    expect(card(page, "Problems")).to_contain_text("Not checked")
    expect(card(page, "Problems")).not_to_contain_text("no problem")


def test_a_nodes_page_shows_the_requests_on_its_first_screen_and_folds_its_annotations(page):
    page.goto("#/nodes?name=node-1")
    requested = card(page, "Resources").locator("[data-label=Requested]")
    expect(requested.nth(2)).to_have_text(re.compile(r"[1-9]\d* \(\d+%\)"))
    expect(requested.nth(2)).to_be_in_viewport()
    expect(card(page, "Metadata").get_by_text(re.compile(r"\d+ annotations"))).to_be_visible()


def test_a_phone_shows_the_problems_and_the_servers_address_on_its_first_screen(page):
    page.set_viewport_size({"width": 390, "height": 700})
    expect(card(page, "Problems").locator("strong").first).to_be_in_viewport()
    assert page.locator(".server").evaluate("each => each.textContent && each.scrollWidth <= each.clientWidth")


def test_a_full_node_reads_100_percent(page):
    def respond(intercepted):
        data = intercepted.fetch().json()
        data["usage"].update(samples=[[1_800_000_000, 2.02, 1]], cores=2, error=None)
        intercepted.fulfill(json=data)

    page.route("**/data/overview*", respond)
    expect(card(page, "CPU")).to_contain_text("2.02 of 2 cores (100%)")
    page.unroute_all(behavior="wait")


@pytest.mark.parametrize("has_clipboard_api", [True, False])
def test_each_command_of_a_hint_can_be_copied(page, has_clipboard_api):
    patch = """knarr patch pv a -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'"""
    hints = {
        "knarr why pod/a -n shop; failed pods stay": ["knarr why pod/a -n shop"],
        "on a master of knarr: sudo knarr ingress enable (docs/guides/ingress.md)": ["sudo knarr ingress enable"],
        "`knarr volume list` shows it; use `knarr volume restore`": ["knarr volume list", "knarr volume restore"],
        "run knarr uncordon to-do, or add a node": ["knarr uncordon to-do"],
        "run knarr status on a master": ["knarr status"],
        f"keep it: {patch}": [patch],
        "remove the cause; knarr tries again by itself": [],
    }
    show_problems(page, [{"hint": hint} for hint in hints])
    if not has_clipboard_api:
        page.add_init_script("delete Navigator.prototype.clipboard")
    page.reload()
    commands = [command for each in hints.values() for command in each]
    expect(page.locator(".command code")).to_have_text(commands)
    button = page.locator(".command button").last
    button.click()
    expect(button).to_have_text("Copied")
    page.get_by_label("All namespaces").focus()
    page.keyboard.press("Control+V")
    expect(page.get_by_label("All namespaces")).to_have_value(patch)


def test_many_nodes_become_a_map_and_a_single_sample_has_a_time_axis(page):
    def respond(intercepted):
        data = intercepted.fetch().json()
        node = {"names": "node-1", "states": "Ready", "cpu": 1, "memory": 1, "pods": 1}
        data["nodes"].update({key: [each] * 50 for key, each in node.items()})
        data["usage"]["samples"] = [[1_800_000_000, 1, 1]]
        intercepted.fulfill(json=data)

    page.route("**/data/overview*", respond)
    page.add_init_script("drawn = []; CanvasRenderingContext2D.prototype.fillText = text => drawn.push(text)")
    page.reload()
    eventually(lambda: len({text for text in page.evaluate("drawn") if ":" in text}) > 1)
    page.get_by_label("Map of the nodes").hover(position={"x": 5, "y": 5})
    expect(card(page, "Nodes")).to_contain_text(re.compile(r"node-1 · \w+ · CPU \d+% · memory \d+%"))
    page.get_by_label("Map of the nodes").click(position={"x": 5, "y": 5})
    expect(page.locator("h1")).to_contain_text("Nodes / node-1")
    page.unroute_all(behavior="wait")


def test_a_table_of_a_custom_kind_is_live_and_can_be_scrolled_sorted_and_filtered(page, client):
    for number in range(WIDGETS):
        client.create(widget(f"w{number:03}", WIDGETS - number))
    page.get_by_role("link", name="Widgets").click()
    expect(page.locator("output")).to_have_text(f"{WIDGETS} objects")
    expect(first_cells(page).first).to_have_text("w000")
    assert first_cells(page).count() < 20
    card(page, "Rows").evaluate("rows => rows.scrollTo(0, rows.scrollHeight)")
    expect(first_cells(page).last).to_have_text("w399")
    page.get_by_role("button", name="Size").click()
    expect(first_cells(page).first).to_have_text("w399")
    page.get_by_label("Filter").fill("w01 !w010 !w011 !w012 !w013 !w014 !w015 !w016 !w017")
    expect(first_cells(page)).to_have_text(["w019", "w018"])
    client.create(widget("w01x", 0))
    client.delete(widget("w019", 0))
    client.patch("widget/w018", {"spec": {"size": -1}}, namespace="shop")
    expect(first_cells(page)).to_have_text(["w018", "w01x"])


def test_an_object_has_owners_yaml_events_and_logs(page, real, pod):
    page.goto(f"#/pods?namespace=shop&name={pod}")
    expect(card(page, "Health")).to_contain_text("healthy")
    expect(card(page, "Metadata")).to_contain_text(MARKUP)
    open_tab(page, "YAML")
    expect(page.locator("pre")).to_contain_text(f"note: {MARKUP}")
    open_tab(page, "Events")
    expect(card(page, "Rows")).to_contain_text("Scheduled")
    open_tab(page, "Logs")
    expect(card(page, "Log lines")).to_contain_text(MARKUP)
    page.get_by_label("Follow").check()
    expect(page.locator("output")).to_have_text("2 lines; following")
    real.ok("exec", "-n", "shop", pod, "--", "sh", "-c", "printf '\\033[31mred\\033[0m bell\\007\\n' >> /tmp/log")
    expect(page.locator(".line span").last).to_have_text("red bell\\x07")
    open_tab(page, "Summary")
    card(page, "Metadata").get_by_role("link", name="Deployment web").click()
    expect(page.locator("h1")).to_contain_text("Deployments / web")
    open_tab(page, "Pods")
    expect(first_cells(page)).to_have_text([pod])


def test_the_log_search_finds_lines_and_reports_a_wrong_pattern(page, pod):
    page.goto("#/logs?namespace=shop&follow=true")
    expect(card(page, "Log lines")).to_contain_text("listening")
    search = page.get_by_role("searchbox")
    search.fill("on.rror")
    search.press("Enter")
    expect(page.locator(".line span")).to_have_text([MARKUP])
    expect(page.locator(".line a")).to_have_text(f"{pod}/web")
    search.fill("(")
    search.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("invalid pattern")


def test_a_name_with_markup_stays_text(page):
    page.goto("#/clusterroles.rbac.authorization.k8s.io?filter=onerror")
    page.get_by_role("link", name=MARKUP).click()
    expect(page.locator("h1")).to_contain_text(MARKUP)
    expect(card(page, "Metadata")).to_be_visible()
    assert page.locator("main img").count() == 0


def test_the_values_of_a_secret_are_hidden_until_asked_for(page):
    page.goto("#/secrets?namespace=shop&name=db&reveal=true")
    expect(card(page, "Data")).to_contain_text("(hidden)")
    expect(card(page, "Metadata")).to_contain_text("last-applied-configuration: (hidden)")
    page.get_by_role("button", name="Show values").click()
    expect(card(page, "Data")).to_contain_text("hunter2")
    open_tab(page, "YAML")
    expect(page.locator("pre")).to_contain_text("password: aHVudGVyMg==")
    page.reload()
    expect(page.locator("pre")).to_contain_text("password: (hidden)")
    assert not re.search("hunter2|aHVudGVyMg", page.content())


def test_a_link_has_no_token_and_opens_the_same_view_for_whoever_has_one(browser, page, url):
    page.get_by_role("link", name="Pods", exact=True).click()
    page.get_by_label("Filter").fill("pending")
    expect(first_cells(page)).to_have_text(["huge"])
    assert page.url == url.partition("#")[0] + "#/pods?filter=pending"
    with new_page(browser, url) as other:
        other.goto(page.url)
        other.get_by_label("URL or token").fill("wrong")
        other.keyboard.press("Enter")
        expect(other.get_by_text("The token is not valid")).to_be_visible()
        other.get_by_label("URL or token").fill(url)
        other.keyboard.press("Enter")
        expect(first_cells(other)).to_have_text(["huge"])


def test_the_keyboard_leads_to_an_object_and_changes_the_theme(page, pod):
    expect(page.locator("h1")).to_have_text("Overview")
    page.keyboard.press("g")
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.keyboard.type("po\n")
    expect(first_cells(page)).to_have_text(["huge", pod])
    page.keyboard.press("/")
    page.keyboard.press("Enter")
    page.keyboard.press("j")
    expect(page.locator("tr.selected")).to_contain_text(pod)
    page.keyboard.press("Enter")
    expect(page.get_by_label("Tabs")).to_be_visible()
    page.keyboard.press("2")
    expect(page.locator("pre.yaml")).to_contain_text(f"name: {pod}")
    page.keyboard.press("?")
    expect(page.get_by_role("dialog")).to_be_visible()
    page.keyboard.press("Escape")

    root = page.locator("html")
    page.emulate_media(color_scheme="dark")
    expect(root).to_have_css("color-scheme", "dark")
    page.keyboard.press("t")
    expect(root).to_have_css("color-scheme", "light")
    page.reload()
    expect(root).to_have_css("color-scheme", "light")


def test_a_user_without_rights_sees_what_is_missing_and_then_what_is_granted(browser, real, pod, tmp_path):
    config = real.json("config", "view", "--raw", "--flatten")
    config["users"][0]["user"] = {"token": real.ok("create", "token", "guest", "-n", "shop").strip()}
    config["contexts"][0]["context"]["namespace"] = "shop"
    (tmp_path / "guest").write_text(json.dumps(config))
    with dashboard(tmp_path / "guest") as (url, _), new_page(browser, url) as page:
        page.goto(url)
        for title in ("Masters", "Nodes", "Pods", "CPU"):
            expect(card(page, title)).to_contain_text("No access")
        expect(card(page, "Problems")).to_contain_text("Not checked: the masters")
        for link, right in (("secrets?namespace=shop&name=db", '"secrets"'), ("logs", "pods/log"), ("pods", '"pods"')):
            page.goto(f"#/{link}")
            expect(page.locator(".message")).to_contain_text(re.compile(f"No access.*shop:guest.*{right}"))
        real.ok("create", "rolebinding", "guest", "-n", "shop", "--clusterrole=view", "--serviceaccount=shop:guest")
        page.get_by_role("link", name="Try namespace shop").click()
        expect(first_cells(page)).to_have_text(["huge", pod])


@pytest.mark.parametrize(
    ("route", "link", "response"),
    [
        ("overview", "", {"status": 500}),
        ("table", "pods", {"status": 500}),
        ("kinds", "pods", {"status": 500}),
        ("object", "nodes?name=node-1", {"json": {}}),
    ],
)
def test_an_internal_error_takes_the_place_of_loading(browser, url, route, link, response):
    """A real response that is made to look incomplete comes first, where there is such a thing."""
    requests = []

    def respond(intercepted):
        requests.append(intercepted)
        if len(requests) > 1 or route not in ("overview", "table"):
            return intercepted.fulfill(**response)
        data = intercepted.fetch().json()
        data.get("nodes", data).update(complete=False, names=[], rows=[], matching=0)
        intercepted.fulfill(json=data)

    with new_page(browser, url) as page:
        page.route(f"**/data/{route}*", respond)
        page.goto(url)
        page.goto(f"#/{link}")
        expect(page.get_by_role("alert")).to_contain_text("failed")
        expect(page.locator("main")).not_to_contain_text("loading", ignore_case=True)


@pytest.fixture(scope="class")
def unready_pod(real, client):
    real.ok("apply", "-f", str(Path(__file__).with_name("views.yaml")))
    broken = widget("api", 3, "store") | {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
    client.create(broken | {"spec": {"size": 3, "tls": {"secretName": "site"}}})
    eventually(lambda: "Running" in real.ok("get", "pods", "-n", "store"))
    yield next(iter(client.list("pods", namespace="store"))).metadata.name
    real.ok("delete", "namespace", "store")


@pytest.mark.usefixtures("unready_pod")
class TestViews:
    def test_every_view_fits_a_phone_a_tablet_and_a_laptop(self, page, unready_pod, tmp_path):
        """Leaves a screenshot of each view at each width in the test's temporary directory."""
        api, site = "?namespace=store&name=api", "?namespace=store&name=site"
        pod = f"pods?namespace=store&name={unready_pod}"
        views = {
            "pods": "Memory",
            "events?filter=warning": "Warning",
            "logs": "waiting for the database",
            "deployments.apps": "Problem",
            "services": "Problem",
            "nodes": "Memory",
            "persistentvolumeclaims": "Pending",
            "kinds": "ConfigMaps",
            pod: "Running, not ready",
            f"{pod}&tab=yaml": "apiVersion",
            f"{pod}&tab=logs": "waiting for the database",
            f"{pod}&tab=events": "Scheduled",
            f"deployments.apps{api}": "knarr.dev/busybox:1",
            f"services{api}": "80/TCP",
            f"ingresses.networking.k8s.io{api}": "store.example.com",
            f"persistentvolumeclaims{api}": "1Gi",
            f"widgets.example.com{api}": "tls.secretName",
            f"configmaps{site}": "listen 8080",
            f"secrets{site}": "(hidden)",
            "cronjobs.batch?namespace=store&name=report": "0 3 * * *",
            "clusterroles.rbac.authorization.k8s.io?name=view": "get, list, watch",
            "nodes?name=node-1": "Allocatable",
            "namespaces?name=shop": "Active",
            "": "Affects",
        }
        cut = []
        for number, (view, text) in enumerate(views.items()):
            page.goto(f"#/{view}")
            expect(page.locator("main")).to_contain_text(text)
            for width in (390, 800, 1280):
                page.set_viewport_size({"width": width, "height": 1000})
                page.evaluate("new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
                expect(page.get_by_label("Pages").locator("[aria-current]")).to_be_in_viewport()
                page.screenshot(path=tmp_path / f"{number:02}-{width}.png")
                cut += [(view, width, each) for each in page.evaluate(UNREADABLE)]
        assert not cut

    def test_a_running_pod_that_is_not_ready_is_red(self, page):
        page.goto("#/pods?namespace=store&labels=app=api")
        expect(page.locator("tr.bad .badge.bad")).to_have_text(["0/1", "Running"])

    def test_an_event_links_to_its_object_whose_namespace_does_not_narrow_later_lists(self, page, unready_pod):
        page.goto("#/events?filter=scheduled")
        page.get_by_role("link", name=f"pod/{unready_pod}").first.click()
        card(page, "Volumes").get_by_role("link", name="ConfigMap site").click()
        expect(card(page, "Data")).to_contain_text("production")
        expect(card(page, "Health")).to_have_count(0)
        expect(page.locator("h1 a")).to_have_attribute("href", "#/configmaps")
        expect(page.get_by_role("link", name="Pods", exact=True)).to_have_attribute("href", "#/pods")

    def test_a_line_of_a_deleted_pod_leads_to_its_stored_log(self, page, real, unready_pod):
        real.ok("delete", "pod", unready_pod, "-n", "store")
        page.goto("#/logs?follow=true")
        page.get_by_role("link", name=f"{unready_pod}/server").click()
        expect(page.locator("main")).to_contain_text("does not exist any more")
        expect(page.locator(".line span")).to_have_text(["waiting for the database to accept connections"])
        assert page.locator(".line span").bounding_box()["x"] - page.locator(".line").bounding_box()["x"] < 170


def test_the_page_reports_an_outage_of_the_master_and_continues_after_its_restart(page, real, client):
    client.create(widget("before", 1, "default"))
    page.goto("#/widgets.example.com?namespace=default")
    expect(first_cells(page)).to_have_text(["before"])
    server = real.pid("server")
    supervisor = json.loads((real.data_dir / "run" / "state.json").read_text())["supervisor"]["pid"]
    os.kill(supervisor, signal.SIGSTOP)  # so that the outage lasts until the page has shown it
    try:
        os.kill(server, signal.SIGKILL)
        expect(page.get_by_role("alert")).to_contain_text("No connection")
        expect(first_cells(page)).to_have_text(["before"])
    finally:
        os.kill(supervisor, signal.SIGCONT)
    eventually(lambda: real.ok("apply", "-f", "-", stdin=json.dumps(widget("later", 1, "default"))))
    expect(first_cells(page)).to_have_text(["before", "later"])
    expect(page.get_by_role("alert")).to_have_count(0)
    page.get_by_role("link", name="Overview").click()
    expect(card(page, "Masters")).to_contain_text("leader")
    expect(card(page, "Nodes")).to_contain_text("1 of 1 ready")
