"""A Docker Engine on a Unix socket that keeps containers and images as records, and runs nothing."""

import asyncio
import json
import re
import struct
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

CREATED = "2026-01-01T00:00:00Z"
CREATED_NS = 1_767_225_600 * 10**9
NEVER = "0001-01-01T00:00:00Z"


class Refusal(Exception):
    """Its arguments are the status and the body of the response."""


def refusal(code, message):
    return Refusal(code, json.dumps({"message": message}).encode())


def frame(kind, data):
    return struct.pack(">BxxxI", kind, len(data)) + data


class FakeDocker:
    def __init__(self, root):
        self.root = root
        self.version = {"Version": "28.0", "ApiVersion": "1.48", "MinAPIVersion": "1.24"}
        self.info = {"CgroupDriver": "cgroupfs", "DockerRootDir": str(root)}
        self.containers = {}
        self.images = {}
        self.registry = {}  # the id of each image that can be pulled
        self.requests = []
        self.scripted = {}  # by "METHOD /path": a body or a Refusal
        self.output = b""  # of a command, which then echoes its input if it has one
        self.exec_states = [{"Running": False, "ExitCode": 0, "Pid": 0}]  # The last one stays.

    def changes(self):
        return [each.name for each in self.requests if not each.name.startswith("GET")]

    def last(self, name):
        return next(each for each in reversed(self.requests) if each.name == name)

    def add_image(self, image_id, *tags, **more):
        self.images.setdefault(image_id, {"Id": image_id, "RepoTags": [], "Size": 5, **more})["RepoTags"] += tags

    def add_container(self, name, document):
        if taken := next((each for each in self.containers.values() if each["Name"] == name), None):
            raise refusal(409, f'The container name "/{name}" is already in use by container "{taken["Id"]}"')
        identity = f"id{len(self.requests)}"
        state = {"Status": "created", "Running": False, "Pid": 0, "ExitCode": 0, "Error": "", "OOMKilled": False}
        self.containers[identity] = {
            "Id": identity,
            "Name": name,
            "Created": CREATED,
            "Image": document["Image"],
            "Config": document,
            "State": {**state, "StartedAt": NEVER, "FinishedAt": NEVER},
            "ResolvConfPath": str(self.root / "resolv.conf"),
            "LogPath": "",
        }
        return identity

    async def serve(self, reader, writer):
        with closing(writer):
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            method, target, _ = head.split(None, 2)
            headers = dict(line.split(": ", 1) for line in head.strip().split("\r\n")[1:])
            body = json.loads(await reader.readexactly(int(headers.get("Content-Length", 0))) or "null")
            url = urlsplit(target)
            prefix, path = re.fullmatch(r"(/v[\d.]+|)(/.*)", url.path).groups()
            query = dict(parse_qsl(url.query))
            request = SimpleNamespace(name=f"{method} {path}", prefix=prefix, query=query, body=body, headers=headers)
            self.requests.append(request)
            try:
                result = self.scripted[request.name] if request.name in self.scripted else self._respond(request)
                if isinstance(result, Refusal):
                    raise result
            except Refusal as error:
                code, data = error.args
            else:
                if "Upgrade" in headers:
                    return await self._attach(request, reader, writer)
                code = 200
                data = result if isinstance(result, bytes) else json.dumps(result).encode()
            writer.write(f"HTTP/1.1 {code} X\r\nContent-Length: {len(data)}\r\n\r\n".encode() + data)

    async def _attach(self, request, reader, writer):
        writer.write(b"HTTP/1.1 101 UPGRADED\r\n\r\n" + self.output)
        created = next((each.body for each in reversed(self.requests) if each.name.endswith("/exec")), {})
        if request.query.get("stdin") or created.get("AttachStdin"):
            data = await reader.read()
            writer.write(data if created.get("Tty") else frame(1, data))

    def _respond(self, request):
        match request.name.replace(" ", "").split("/"):
            case ["GET", "version"]:
                return self.version
            case ["GET", "info"]:
                return self.info
            case ["GET", "containers", "json"]:
                return self._list(json.loads(request.query["filters"])["label"])
            case ["POST", "containers", "create"]:
                return {"Id": self.add_container(request.query["name"], request.body)}
            case [_, "containers", name, *action]:
                return self._of_container(name, "".join(action))
            case ["GET", "exec", _, "json"]:
                return self.exec_states.pop(0) if self.exec_states[1:] else self.exec_states[0]
            case ["POST", "exec", _, _]:
                return b""
            case ["GET", "images", "json"]:
                return list(self.images.values())
            case ["POST", "images", "create"]:
                if (name := request.query["fromImage"]) not in self.registry:
                    return {"error": f"{name} is unknown"}
                self.add_image(self.registry[name], *([] if self._find_image(name) else [name]))
                return {"status": "Downloaded"}
            case ["DELETE", "images", *name]:
                return self._of_image("/".join(name), "delete", request.query)
            case [_, "images", *name, action]:
                return self._of_image("/".join(name), action, request.query)
        raise refusal(404, "page not found")

    def _list(self, wanted):
        return [
            {"Id": key, "Labels": labels, "State": each["State"]["Status"], "Created": 7, "ImageID": "i", "SizeRw": 9}
            for key, each in self.containers.items()
            if (labels := each["Config"]["Labels"]) and {f"{k}={v}" for k, v in labels.items()}.issuperset(wanted)
        ]

    def _of_container(self, name, action):
        container = next((each for each in self.containers.values() if name in (each["Id"], each["Name"])), None)
        if container is None:
            raise refusal(404, f"No such container: {name}")
        state = container["State"]
        if action == "start":
            state.update(Status="running", Running=True, Pid=4242, StartedAt=CREATED)
            container["LogPath"] = f"/docker/{name}.log"
        elif action == "kill" and not state["Running"]:
            raise refusal(409, f"container {name} is not running")
        elif action in ("stop", "kill"):
            state.update(Status="exited", Running=False, Pid=0, FinishedAt=CREATED)
        elif not action:
            del self.containers[name]
        return {"json": container, "exec": {"Id": "e"}}.get(action, b"")

    def _find_image(self, name):
        return next((each for each in self.images.values() if name in (each["Id"], *each["RepoTags"])), None)

    def _of_image(self, name, action, query):
        if (image := self._find_image(name)) is None:
            raise refusal(404, f"No such image: {name}")
        if action == "tag":
            image["RepoTags"].append(f"{query['repo']}:{query['tag']}")
        elif action == "delete":
            image["RepoTags"] = [tag for tag in image["RepoTags"] if tag != name]
            if not image["RepoTags"]:
                del self.images[image["Id"]]
        return image


@asynccontextmanager
async def serving(root):
    docker = FakeDocker(root)
    async with await asyncio.start_unix_server(docker.serve, root / "docker.sock"):
        yield docker
