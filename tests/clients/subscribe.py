"""Follows services as Consul's agents do since 1.10: with a subscription over gRPC on the servers' port 8300.

After each change, the events must have led to what the HTTP API returns. CONSUL_HTTP_ADDR is the server's HTTP API, and
SERVER its port 8300.
"""

import json
import os
import socket
import threading
import time
import urllib.request

import grpc
from google.protobuf import json_format

messages, services = grpc.protos_and_services("subscribe.proto")
HTTP = os.environ["CONSUL_HTTP_ADDR"]
HOST, PORT = os.environ["SERVER"].rsplit(":", 1)


def until(what, look):
    """Waits for the first true result of look, at most 20 s."""
    end = time.monotonic() + 20
    while not (seen := look()):
        assert time.monotonic() < end, f"waited for {what}"
        time.sleep(0.02)
    return seen


def api(method, path, body=None, token=""):
    data = body if isinstance(body, (bytes, type(None))) else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{HTTP}/v1/{path}", data, {"X-Consul-Token": token}, method=method)
    with urllib.request.urlopen(request, timeout=20) as answer:
        body = answer.read()
        return json.loads(body) if answer.headers["Content-Type"] == "application/json" and body else body


class Way:
    """The way to the server. Each connection begins with the byte for gRPC, which Python's client cannot send itself."""

    def __init__(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.open = []
        self.connections = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            near, _ = self.listener.accept()
            far = socket.create_connection((HOST, int(PORT)))
            far.sendall(b"\x08")
            self.open += [near, far]
            self.connections += 1
            for ends in (near, far), (far, near):
                threading.Thread(target=self.copy, args=ends, daemon=True).start()

    @staticmethod
    def copy(source, target):
        try:
            while data := source.recv(65536):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
        except OSError:
            pass

    def cut(self):
        """Breaks all connections."""
        while self.open:
            end = self.open.pop()
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
            end.close()


class View:
    """Follows a service, with the rules of Consul's agents for events and errors."""

    def __init__(self, way, name, token="", topic=1, old=False, datacenter="dc1"):
        options = [("grpc.initial_reconnect_backoff_ms", 50), ("grpc.min_reconnect_backoff_ms", 50)]
        self.stub = services.StateChangeSubscriptionStub(grpc.insecure_channel(way.address, options))
        self.request = messages.SubscribeRequest(Topic=topic, Token=token, Datacenter=datacenter)
        if old:
            self.request.Key = name
        else:
            self.request.Subject.Key = name
        self.path, self.token = f"health/{'connect' if topic == 2 else 'service'}/{name}?dc={datacenter}", token
        self.index, self.instances, self.ends = 0, {}, []
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        while True:
            self.request.Index = self.index
            # Events of a snapshot are only shown together.
            self.pending = {} if self.index == 0 else None
            try:
                for event in self.stub.Subscribe(self.request):
                    self.take(event)
                raise AssertionError("a subscription never ends without an error")
            except grpc.RpcError as error:
                self.ends.append((error.code(), error.details()))
                if error.code() == grpc.StatusCode.ABORTED:
                    self.index, self.instances = 0, {}
                time.sleep(0.02)

    def take(self, event):
        kind = event.WhichOneof("Payload")
        if kind == "NewSnapshotToFollow":
            assert self.index > 0 and self.pending is None
            self.index, self.instances, self.pending = 0, {}, {}
        elif kind == "EndOfSnapshot":
            assert event.Index > 0
            self.index, self.instances, self.pending = event.Index, self.pending, None
        elif self.pending is not None:
            self.update(self.pending, event)
        else:
            assert kind == "Batch" and event.Index > self.index, (event, self.index)
            instances = dict(self.instances)
            for one in event.Batch.Events:
                self.update(instances, one)
            self.index, self.instances = event.Index, instances

    @staticmethod
    def update(instances, event):
        health = event.ServiceHealth
        # Agents read these messages without looking whether they are there.
        assert health.Instance.Service.HasField("Enterprise"), event
        key = (health.Instance.Node.Node, health.Instance.Service.ID)
        if health.Op == 1:
            del instances[key]
        else:
            instances[key] = health.Instance

    def agrees(self):
        """Waits until the events have led to what a read returns."""
        def look():
            read = api("GET", self.path, token=self.token)
            seen = {key: plain(value) for key, value in self.instances.items()}
            return seen == {(one["Node"]["Node"], one["Service"]["ID"]): like(one, seen) for one in read}
        until(f"{self.path} to agree with {self.instances}; {self.ends}", look)
        return len(self.instances)


def plain(message):
    """A message as the HTTP API shows it."""
    shown = json_format.MessageToDict(
        message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
    )

    def clean(value):
        if isinstance(value, list):
            return [clean(one) for one in value]
        if not isinstance(value, dict):
            return value
        if list(value) == ["Value"]:
            return value["Value"]
        value = {name: clean(one) for name, one in value.items() if name != "Enterprise"}
        value.update({name: int(index) for name, index in value.pop("Raft", {}).items()})
        return value

    return clean(shown)


def like(instance, seen):
    """The fields of an instance from the HTTP API that the message has too. Empty ones may be missing there."""
    def part(value, shape):
        if isinstance(shape, dict):
            return {name: part((value or {}).get(name), one) for name, one in shape.items()}
        if isinstance(shape, list) and len(shape) == len(value or []):
            return [part(*both) for both in zip(value or [], shape)]
        return type(shape)() if value is None else value

    return part(instance, seen.get((instance["Node"]["Node"], instance["Service"]["ID"]), {}))


def register(node, service, status="passing", datacenter="dc1", **more):
    check = {"CheckID": f"c-{service}", "Name": "a check", "Status": status, "ServiceID": service, "Output": status}
    definition = {"HTTP": "http://127.0.0.1/", "Interval": "10s", "Header": {"X-A": ["1", "2"]}}
    body = {"Node": node, "Address": "127.0.0.9", "NodeMeta": {"rack": "7"}, "Check": {**check, "Definition": definition}}
    body = {**body, "Datacenter": datacenter, "Service": {"Service": "web", "ID": service, **more}}
    api("PUT", "catalog/register", body, MASTER)


def changes(way):
    views = [View(way, "web"), View(way, "web", old=True), View(way, "WEB"), View(way, "db"), View(way, "web", topic=2)]

    def all_agree():
        return [view.agrees() for view in views]

    assert all_agree() == [0] * 5
    register("n1", "web-1", Port=80, Tags=["eu", ""], Meta={"v": "1"}, Weights={"Passing": 3, "Warning": 2})
    assert all_agree() == [1, 1, 1, 0, 0]
    register("n1", "web-2", Address="::1", TaggedAddresses={"wan": {"Address": "127.0.0.8", "Port": 8}})
    register("n2", "web-1")
    assert all_agree() == [3, 3, 3, 0, 0]
    for status in "warning", "critical", "passing":
        register("n2", "web-1", status)
        all_agree()
    config = {"limit": 1.5, "list": [None, True, "a", {"deep": {}}]}
    upstreams = [{"DestinationType": "service", "DestinationName": "db", "LocalBindPort": 9, "Config": {"x": 1}}]
    proxy = {"DestinationServiceName": "web", "DestinationServiceID": "web-1", "Config": config, "Upstreams": upstreams}
    register("n1", "proxy", Service="web-proxy", Kind="connect-proxy", Proxy=proxy, Port=21000)
    assert all_agree() == [3, 3, 3, 0, 1]
    # A change of the node changes all of its instances.
    api("PUT", "catalog/register", {"Node": "n1", "Address": "127.0.0.7"}, MASTER)
    all_agree()
    api("PUT", "catalog/deregister", {"Node": "n1", "CheckID": "c-web-1"}, MASTER)
    all_agree()
    api("PUT", "catalog/deregister", {"Node": "n1", "ServiceID": "web-1"}, MASTER)
    assert all_agree() == [2, 2, 2, 0, 1]
    api("PUT", "catalog/deregister", {"Node": "n1"}, MASTER)
    assert all_agree() == [1, 1, 1, 0, 0]
    for number in range(200):
        register(f"m{number % 20}", f"web-{number % 3}", ("passing", "critical")[number % 2])
    assert all_agree() == [61, 61, 61, 0, 0]
    assert not any(view.ends for view in views), [view.ends for view in views]
    return views


def lost_connections(way, views):
    for number in range(5):
        way.cut()
        register(f"m{number}", "web-0", "warning")
        api("PUT", "catalog/deregister", {"Node": f"m{19 - number}"}, MASTER)
        assert [view.agrees() for view in views[:3]] == [58 - 3 * number] * 3
    codes = {code for view in views for code, _ in view.ends}
    assert codes <= {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED, grpc.StatusCode.UNKNOWN}, codes


def rights(way):
    def rules(web):
        return {"Name": "reader", "Rules": f'service "web" {{ policy = "{web}" }}'}

    policy = api("PUT", "acl/policy", rules("deny"), MASTER)["ID"]
    token = api("PUT", "acl/token", {"Policies": [{"ID": policy}]}, MASTER)
    view = View(way, "web", token["SecretID"])
    until("an empty snapshot", lambda: view.index)
    assert view.agrees() == 0
    # Others' tokens do not concern it.
    api("PUT", "acl/token", {}, MASTER)
    assert not view.ends
    api("PUT", f"acl/policy/{policy}", {**rules("read"), "ID": policy}, MASTER)
    assert view.agrees() == 46
    assert [code for code, _ in view.ends] == [grpc.StatusCode.ABORTED], view.ends
    api("PUT", f"acl/policy/{policy}", {**rules("deny"), "ID": policy}, MASTER)
    assert view.agrees() == 0
    api("DELETE", f"acl/token/{token['AccessorID']}", token=MASTER)
    register("m1", "web-1", "warning")
    until("the refusal", lambda: (grpc.StatusCode.PERMISSION_DENIED, "ACL not found") in view.ends)
    assert view.instances == {}


def restore(way):
    view = View(way, "web", MASTER)
    before = view.agrees()
    archive = api("GET", "snapshot", token=MASTER)
    register("late", "web-9")
    assert view.agrees() == before + 1
    api("PUT", "snapshot", archive, MASTER)
    assert view.agrees() == before
    assert [code for code, _ in view.ends] == [grpc.StatusCode.ABORTED], view.ends


def other_datacenter(way):
    """The server passes the subscription on to another datacenter, where the service has other instances."""
    view, proxies = View(way, "web", datacenter="dc2"), View(way, "web", topic=2, datacenter="dc2")
    assert (view.agrees(), proxies.agrees()) == (0, 0)
    for number in range(3):
        register("far", f"web-{number}", datacenter="dc2")
        assert view.agrees() == number + 1
    register("far", "web-1", "critical", datacenter="dc2")
    register("far", "proxy", datacenter="dc2", Service="web-proxy", Port=21000, Kind="connect-proxy", Proxy={"DestinationServiceName": "web"})
    assert (view.agrees(), proxies.agrees()) == (3, 1)
    assert not view.ends and not proxies.ends, (view.ends, proxies.ends)
    way.cut()
    api("PUT", "catalog/deregister", {"Datacenter": "dc2", "Node": "far", "ServiceID": "web-0"}, MASTER)
    assert (view.agrees(), proxies.agrees()) == (2, 1)
    api("PUT", "catalog/deregister", {"Datacenter": "dc2", "Node": "far"}, MASTER)
    assert (view.agrees(), proxies.agrees()) == (0, 0)


def refusals(way):
    stub = services.StateChangeSubscriptionStub(grpc.insecure_channel(way.address))
    for topic, code in ((7, grpc.StatusCode.UNIMPLEMENTED), (1, grpc.StatusCode.INVALID_ARGUMENT)):
        try:
            next(stub.Subscribe(messages.SubscribeRequest(Topic=topic), timeout=20))
            raise AssertionError("an answer")
        except grpc.RpcError as error:
            assert error.code() == code, error
            assert topic != 7 or "ServiceList" in error.details(), error


MASTER = api("PUT", "acl/bootstrap")["SecretID"]
way = Way()
lost_connections(way, changes(way))
rights(way)
restore(way)
other_datacenter(way)
refusals(way)
