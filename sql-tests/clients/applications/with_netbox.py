"""A network inventory on Django: trees in ltree that triggers maintain, natural sorting, networks and ranges."""

import os
import sys

from common import free_port, run, serving

USE = """
from django.test import Client
from users.models import User

client = Client()
client.force_login(User.objects.create_superuser(f"editor{ROUND}"))

def api(method, path, **body):
    answer = getattr(client, method)(f"/api/{path}", body, content_type="application/json")
    assert answer.status_code < 300, (path, answer.content)
    return answer.data

def add(path, name, **body):
    return api("post", f"{path}/", name=f"{name}-{ROUND}", slug=f"{name}-{ROUND}", **body)["id"]

def listed(path, field="name"):
    return [it[field] for it in api("get", path)["results"]]

old, new = add("dcim/regions", "old"), add("dcim/regions", "new")
moved = add("dcim/regions", "moved", parent=old)
zone = add("dcim/regions", "zone", parent=moved)
site, _ = (add("dcim/sites", it, region=zone) for it in ("harbour10", "harbour9"))
api("patch", f"dcim/regions/{moved}/", parent=new)
assert listed(f"dcim/regions/?ancestor_id={new}", "id") == [moved, zone]
assert listed(f"dcim/sites/?region_id={old}") == []
assert listed("dcim/sites/?region=new-1") == ["harbour9-1", "harbour10-1"]
api("delete", f"dcim/regions/{old}/")

model = add("dcim/device-types", "switch", model="switch", manufacturer=add("dcim/manufacturers", "maker"))
role = add("dcim/device-roles", "access")
add("extras/config-contexts", "clock", regions=[new], data={"ntp": "10.0.0.1"})
devices = [add("dcim/devices", it, device_type=model, role=role, site=site) for it in "ab"]
assert api("get", f"dcim/devices/{devices[0]}/")["config_context"] == {"ntp": "10.0.0.1"}
ports = [add("dcim/interfaces", "eth", device=it, type="1000base-t") for it in devices]
a, b = ([{"object_type": "dcim.interface", "object_id": it}] for it in ports)
api("post", "dcim/cables/", a_terminations=a, b_terminations=b)
assert api("get", f"dcim/interfaces/{ports[0]}/")["connected_endpoints"][0]["id"] == ports[1]

prefixes = [api("post", "ipam/prefixes/", prefix=f"10.{ROUND}.0.0/{it}")["id"] for it in (24, 16)]
assert api("post", f"ipam/prefixes/{prefixes[0]}/available-ips/", status="active")["address"] == f"10.{ROUND}.0.1/24"
assert listed("ipam/prefixes/?within=10.0.0.0/8", "_depth") == [0, 1] * ROUND
add("ipam/vlan-groups", "vlans", vid_ranges=[[10, 19], [30, 39]])
assert [len(listed(f"ipam/vlan-groups/?contains_vid={it}")) for it in (19, 20)] == [ROUND, 0]

for path in ["/search/?q=harbour", "/dcim/regions/", f"/dcim/sites/{site}/", "/ipam/prefixes/", "/core/changelog/", "/core/system/"]:
    assert client.get(path).status_code == 200, path
"""


def netbox(site, *arguments):
    port = free_port()
    settings = {
        "ALLOWED_HOSTS": ["*"],
        "DATABASES": {"default": {"NAME": site.database}},
        "REDIS": {it: {"HOST": "127.0.0.1", "PORT": port, "DATABASE": at} for at, it in enumerate(["tasks", "caching"])},
        "SECRET_KEY": "s" * 50,
        "API_TOKEN_PEPPERS": {1: "p" * 50},
        "ISOLATED_DEPLOYMENT": True,
    }
    (site.directory / "conf").mkdir(exist_ok=True)
    (site.directory / "conf/configuration.py").write_text("".join(f"{key} = {it!r}\n" for key, it in settings.items()))
    with serving(site, port, "redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""):
        run(sys.executable, "-B", "-m", "netbox", *arguments, env=os.environ | {"NETBOX_ROOT": str(site.directory)})


def install(site):
    netbox(site, "migrate")


def use(site):
    netbox(site, "shell", "--no-imports", "--command", f"ROUND = {site.round}{USE}")
